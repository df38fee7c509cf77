//! Client for clusters that serve the Prometheus HTTP API: Varve and Prometheus.

mod frames;
mod lists;
mod read;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use prost::Message;
use reqwest::{Client, RequestBuilder, Response};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use varve_model::{Error, ErrorKind, Exemplar, Labels, Matcher, Metadata, TenantId, TimeRange};
use varve_promql::source::{MemoryBudget, ReadStats, Reservation, Subexpr};
use varve_runtime::trace::{self, Span};
use varve_runtime::watch_files;
use varve_wire::OWN_DATA_HEADER;
use varve_wire::v1::ExecuteResponse;

use crate::client::{
    CONNECT_TIMEOUT, ClusterClient, ExecuteResult, Failure, ReadResult, unavailable,
};
use crate::lists::{ListQuery, ListResult};
use crate::{ClusterConfig, ConfigError, Execution};

/// Maximum number of bytes read from an error response.
const MAX_ERROR_BODY: usize = 1024;
/// Memory overhead of a list entry in addition to its text, in bytes.
const ENTRY_OVERHEAD: usize = 64;

/// An HTTP client for one cluster.
#[derive(Debug)]
pub(crate) struct HttpClient {
    /// Replaced when a certificate file changes.
    client: watch::Receiver<Arc<Client>>,
    name: String,
    base: String,
    tenant: Option<TenantId>,
}

/// The body of a Prometheus API error response.
#[derive(Deserialize)]
struct ApiError {
    #[serde(rename = "errorType")]
    kind: String,
    error: String,
}

/// Returns the error kind for an API `errorType` that is caused by the request. Returns `None` if
/// the error is caused by the cluster.
fn request_error_kind(name: &str) -> Option<ErrorKind> {
    match name {
        "bad_data" => Some(ErrorKind::Invalid),
        "execution" => Some(ErrorKind::Execution),
        "cost_limit" => Some(ErrorKind::CostLimit),
        _ => None,
    }
}

/// The envelope of a successful API response.
#[derive(Deserialize)]
struct Data<T> {
    data: T,
}

impl HttpClient {
    /// Creates a client without connecting.
    pub(crate) fn new(config: &ClusterConfig) -> Result<Self, ConfigError> {
        let (headers, cluster) = (config.header_map()?, config.clone());
        let client = watch_files("certificates", move |files| {
            let builder = cluster.read_tls(files)?.http_client().default_headers(headers.clone());
            builder.connect_timeout(CONNECT_TIMEOUT).build().map_err(|e| e.to_string())
        });
        let client = client.map_err(|e| config.error("TLS settings", &e))?;
        let base = config.url.trim_end_matches('/').to_owned();
        Ok(Self { client, name: config.label_value.clone(), base, tenant: config.tenant()? })
    }

    fn client(&self) -> Arc<Client> {
        Arc::clone(&self.client.borrow())
    }

    /// Sends a request. Any status other than 2xx is returned as an error.
    async fn send(&self, request: RequestBuilder, tenant: &TenantId) -> Result<Response, Failure> {
        let tenant = self.tenant.as_ref().unwrap_or(tenant);
        let request =
            request.header("X-Scope-OrgID", tenant.as_str()).header(OWN_DATA_HEADER, "true");
        let span = Span::start_call("federated request");
        span.set_text("varve.cluster", &self.name);
        let mut headers = Vec::new();
        span.in_scope(|| trace::inject(|name, value| headers.push((name, value))));
        let request =
            headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let response = request.send().await;
        let mut response =
            response.inspect_err(|_| span.fail("no response")).map_err(unavailable)?;
        let status = response.status();
        span.set_number("http.response.status_code", status.as_u16());
        if status.is_success() {
            return Ok(response);
        }
        let mut text = Vec::new();
        while text.len() < MAX_ERROR_BODY
            && let Ok(Some(fragment)) = response.chunk().await
        {
            text.extend_from_slice(&fragment);
        }
        text.truncate(MAX_ERROR_BODY);
        if let Ok(ApiError { kind, error }) = serde_json::from_slice(&text)
            && let Some(kind) = request_error_kind(&kind)
        {
            return Err(Failure::Refused(Error::new(kind, error)));
        }
        let text = format!("server returned {status}: {}", String::from_utf8_lossy(&text).trim());
        Err(match status.as_u16() {
            404 | 501 => Failure::Unsupported(text),
            _ => Failure::Unavailable(text),
        })
    }

    /// Calls an API endpoint, such as `labels`, for a time range and returns its `data` field.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        path: &str,
        mut params: Vec<(&str, String)>,
        range: TimeRange,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<(T, Reservation), Failure> {
        if range.start > i64::MIN {
            params.push(("start", seconds(range.start + 1)));
        }
        if range.end < i64::MAX {
            params.push(("end", seconds(range.end)));
        }
        let request = self.client().get(format!("{}/api/v1/{path}", self.base)).query(&params);
        let mut response = self.send(request, tenant).await?;
        let (mut body, mut reserved) = (Vec::new(), Reservation::new(budget, 0)?);
        while let Some(fragment) = response.chunk().await.map_err(unavailable)? {
            // Reserve twice the size, because the body is held both as text and as parsed values.
            reserved.grow(2 * fragment.len() + ENTRY_OVERHEAD)?;
            body.extend_from_slice(&fragment);
        }
        let Data { data } = serde_json::from_slice(&body).map_err(unavailable)?;
        Ok((data, reserved))
    }
}

/// Returns the `X-Varve-Coverage` header of a remote Varve cluster, if it reports missing data.
fn incomplete_coverage(response: &Response) -> Option<&str> {
    #[derive(Deserialize)]
    struct Coverage {
        complete: bool,
    }
    let header = response.headers().get("x-varve-coverage")?.to_str().ok()?;
    let Coverage { complete } = serde_json::from_str(header).ok()?;
    (!complete).then_some(header)
}

/// Formats milliseconds as the decimal seconds that the API expects.
pub(crate) fn seconds(ms: i64) -> String {
    let sign = if ms < 0 { "-" } else { "" };
    let ms = ms.unsigned_abs();
    format!("{sign}{}.{:03}", ms / 1000, ms % 1000)
}

#[async_trait]
impl ClusterClient for HttpClient {
    async fn is_reachable(&self) -> bool {
        let url = format!("{}/api/v1/status/buildinfo", self.base);
        let response = self.client().get(url).timeout(CONNECT_TIMEOUT).send().await;
        response.is_ok_and(|response| !response.status().is_server_error())
    }

    async fn read(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
        accounting: (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        self.read_chunks(tenant, matchers, range, accounting).await
    }

    async fn series(
        &self,
        tenant: &TenantId,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<Labels>, Failure> {
        self.list_series(tenant, query, budget).await
    }

    async fn strings(
        &self,
        tenant: &TenantId,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<String>, Failure> {
        self.list_strings(tenant, of, query, budget).await
    }

    async fn exemplars(
        &self,
        tenant: &TenantId,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<(Labels, Vec<Exemplar>)>, Failure> {
        self.list_exemplars(tenant, selectors, range).await
    }

    async fn metadata(
        &self,
        tenant: &TenantId,
        metric: Option<&str>,
    ) -> Result<BTreeMap<String, BTreeSet<Metadata>>, Failure> {
        self.list_metadata(tenant, metric).await
    }

    async fn execute(
        &self,
        tenant: &TenantId,
        execution: &Execution,
        part: Subexpr,
        (label, value): (&str, &str),
        deadline: Duration,
    ) -> Result<ExecuteResult, Failure> {
        let mut form = execution.form.clone();
        form.extend([
            ("part", format!("{}-{}", part.span.start, part.span.end)),
            ("label", label.to_owned()),
            ("value", value.to_owned()),
            ("timeout", format!("{}ms", deadline.as_millis())),
        ]);
        form.extend(part.aggregation.map(|op| ("aggregation", op.as_str().to_owned())));
        let request = self.client().post(format!("{}/api/v1/execute", self.base)).form(&form);
        let starts = execution.start_timestamps.to_string();
        let request = request.header("X-Prometheus-Use-Start-Timestamps", starts);
        let response = self.send(request, tenant).await?;
        let is_complete = incomplete_coverage(&response).is_none();
        let body = response.bytes().await.map_err(unavailable)?;
        Ok(ExecuteResult {
            response: ExecuteResponse::decode(body).map_err(unavailable)?,
            is_complete,
        })
    }
}
