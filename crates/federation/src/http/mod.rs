//! Client for clusters that serve the Prometheus HTTP API: Varve and Prometheus.

mod execute;
mod frames;
mod lists;
mod query;
mod read;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use reqwest::header::HeaderMap;
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::Instant;
use varve_model::rollup::RollupNeeds;
use varve_model::{
    Error, ErrorKind, Exemplar, Labels, Matcher, Metadata, Omission, TenantId, TimeRange,
    TimeRanges,
};
use varve_promql::engine::Query;
use varve_promql::source::{MemoryBudget, ReadStats, Reservation, unlimited_budget};
use varve_runtime::trace::{self, Span};
use varve_runtime::watch_files;
use varve_tls::redirect_policy;
use varve_wire::federation::{EXTERNAL_PERIODS_HEADER, OWN_DATA_HEADER, read_periods};

pub(crate) use self::read::FrameReader;
use crate::client::{
    CONNECT_TIMEOUT, ClusterClient, Failure, ListResponse, ReadResult, is_promql_annotation,
    root_cause, unavailable,
};
use crate::lists::{ListQuery, ListResult};
use crate::origin::TENANT_HEADER;
use crate::{ClusterConfig, ConfigError, Evaluator, Origin};

const COVERAGE_HEADER: &str = "x-varve-coverage";

/// Maximum number of bytes read from an error response.
const MAX_ERROR_BODY: usize = 1024;
/// The warning for a list that reached the requested limit, which is not missing data.
const TRUNCATED: &str = "results truncated due to limit";
/// Memory overhead of a list entry in addition to its text, in bytes.
const ENTRY_OVERHEAD: usize = 64;

/// An HTTP client for one cluster.
#[derive(Debug)]
pub(crate) struct HttpClient {
    /// Replaced when a certificate file changes.
    client: watch::Receiver<Arc<Client>>,
    name: String,
    base: String,
    /// The configured headers.
    headers: HeaderMap,
    tenant: Option<TenantId>,
    /// The time at which the cluster last declined to evaluate parts.
    declined_at: Mutex<Option<Instant>>,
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
///
/// An `execution` error never becomes a PromQL error. Reads and lists evaluate nothing, `/execute`
/// returns PromQL errors in its body, and a failed standard query is evaluated again locally.
fn request_error_kind(name: &str) -> Option<ErrorKind> {
    match name {
        "bad_data" => Some(ErrorKind::Invalid),
        "execution" => Some(ErrorKind::ExecutionLimit),
        "cost_limit" => Some(ErrorKind::CostLimit),
        _ => None,
    }
}

/// Classifies an error response by its status and `errorType`.
fn failure(status: StatusCode, body: &[u8]) -> Failure {
    if let Ok(ApiError { kind, error }) = serde_json::from_slice(body)
        && let Some(kind) = request_error_kind(&kind)
    {
        return Failure::Refused(Error::new(kind, error));
    }
    let text = format!("server returned {status}: {}", String::from_utf8_lossy(body).trim());
    match status.as_u16() {
        // Remote read reports limits and blocked queries as plain text.
        422 => Failure::Refused(Error::new(ErrorKind::ExecutionLimit, text)),
        404 | 501 => Failure::Unsupported(text),
        _ => Failure::Unavailable(text),
    }
}

/// Returns the tenant that `config` sets directly or as a header. Removes that header, because each
/// request adds its own.
fn take_tenant(
    config: &ClusterConfig,
    headers: &mut HeaderMap,
) -> Result<Option<TenantId>, ConfigError> {
    let Some(value) = headers.remove(TENANT_HEADER) else { return config.tenant() };
    let tenant = TenantId::new(&String::from_utf8_lossy(value.as_bytes()));
    let tenant = tenant.map_err(|e| config.error("X-Scope-OrgID header", &e))?;
    if config.tenant()?.is_some_and(|other| other != tenant) {
        return Err(config.error("tenant", &"the X-Scope-OrgID header names another tenant"));
    }
    Ok(Some(tenant))
}

/// The envelope of a successful API response.
#[derive(Deserialize)]
struct Data<T> {
    data: T,
    #[serde(default)]
    warnings: Vec<String>,
}

impl HttpClient {
    /// Creates a client without connecting.
    pub(crate) fn new(config: &ClusterConfig) -> Result<Self, ConfigError> {
        let (mut headers, cluster) = (config.header_map()?, config.clone());
        let tenant = take_tenant(config, &mut headers)?;
        let has_headers = !headers.is_empty();
        let client = watch_files("certificates", move |files| {
            let builder = cluster.read_tls(files)?.http_client();
            let builder = builder.redirect(redirect_policy(has_headers));
            builder.connect_timeout(CONNECT_TIMEOUT).build().map_err(|e| e.to_string())
        });
        let client = client.map_err(|e| config.error("TLS settings", &e))?;
        let base = config.url.trim_end_matches('/').to_owned();
        Ok(Self {
            client,
            name: config.name().to_owned(),
            base,
            headers,
            tenant,
            declined_at: Mutex::default(),
        })
    }

    fn client(&self) -> Arc<Client> {
        Arc::clone(&self.client.borrow())
    }

    /// Sends a request, and returns the response with any status.
    async fn send_unchecked(
        &self,
        request: RequestBuilder,
        origin: &Origin,
    ) -> Result<Response, Failure> {
        let tenant = self.tenant.as_ref().map_or(&*origin.tenants, TenantId::as_str);
        let request = request.headers(origin.headers(&self.headers));
        let request = request.header(TENANT_HEADER, tenant).header(OWN_DATA_HEADER, "true");
        let span = Span::start_call("federated request");
        span.set_text("varve.cluster", &self.name);
        let mut headers = Vec::new();
        span.in_scope(|| trace::inject(|name, value| headers.push((name, value))));
        let request =
            headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let response = request.send().await;
        let response = response.inspect_err(|_| span.fail("no response")).map_err(unavailable)?;
        span.set_number("http.response.status_code", response.status().as_u16());
        if response.status().is_success() {
            let periods = response.headers().get(EXTERNAL_PERIODS_HEADER);
            let periods = periods.and_then(|value| value.to_str().ok()).unwrap_or_default();
            origin.external_periods.lock().insert(self.base.clone(), read_periods(periods));
        }
        Ok(response)
    }

    /// Sends a request. Any status other than 2xx is returned as an error.
    async fn send(&self, request: RequestBuilder, origin: &Origin) -> Result<Response, Failure> {
        let mut response = self.send_unchecked(request, origin).await?;
        let status = response.status();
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
        Err(failure(status, &text))
    }

    /// Calls an API endpoint, such as `labels`, for a time range and returns its `data` field and
    /// its warnings.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        origin: &Origin,
        path: &str,
        mut params: Vec<(&str, String)>,
        range: TimeRange,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<(T, Reservation)>, Failure> {
        if range.start > i64::MIN {
            params.push(("start", seconds(range.start + 1)));
        }
        if range.end < i64::MAX {
            params.push(("end", seconds(range.end)));
        }
        let request = self.client().get(format!("{}/api/v1/{path}", self.base)).query(&params);
        let mut response = self.send(request, origin).await?;
        let coverage = Coverage::of(&response);
        let (mut body, mut reserved) = (Vec::new(), Reservation::new(budget, 0)?);
        while let Some(fragment) = response.chunk().await.map_err(unavailable)? {
            // Reserve twice the size, because the body is held both as text and as parsed values.
            reserved.grow(2 * fragment.len() + ENTRY_OVERHEAD)?;
            body.extend_from_slice(&fragment);
        }
        let Data { data, mut warnings } = serde_json::from_slice(&body).map_err(unavailable)?;
        warnings.retain(|warning| warning != TRUNCATED && !is_promql_annotation(warning));
        // Varve reports missing data in a header. Any other server has only its warnings.
        let kind = match &coverage {
            Some(coverage) if coverage.complete => Omission::CatalogChanges,
            _ => Omission::IncompleteCluster,
        };
        if warnings.is_empty() {
            warnings.extend(coverage.and_then(Coverage::into_warning));
        }
        let omissions = warnings.into_iter().map(|text| (kind.clone(), text)).collect();
        Ok(ListResponse { list: (data, reserved), omissions })
    }

    /// Checks health with an API endpoint that returns 503 until the server is ready for queries.
    /// Other error statuses come from a running server, or from a proxy that hides the endpoint.
    pub(crate) async fn check_endpoint(&self, path: &str, timeout: Duration) -> Result<(), String> {
        let tenant = self.tenant.clone().unwrap_or_else(TenantId::anonymous);
        let request = self.client().get(format!("{}/api/v1/{path}", self.base));
        let request = request.headers(self.headers.clone()).header(TENANT_HEADER, tenant.as_str());
        let mut response = request.timeout(timeout).send().await.map_err(|e| root_cause(&e))?;
        let status = response.status();
        // Read the body, so that the connection can be reused.
        while let Ok(Some(_)) = response.chunk().await {}
        match status.as_u16() {
            502..=504 => Err(format!("server returned {status}")),
            _ => Ok(()),
        }
    }
}

/// The `X-Varve-Coverage` header of a remote Varve cluster.
#[derive(Deserialize)]
struct Coverage {
    complete: bool,
    #[serde(default)]
    resolutions: Vec<String>,
    #[serde(skip)]
    text: String,
}

impl Coverage {
    fn of(response: &Response) -> Option<Self> {
        let text = response.headers().get(COVERAGE_HEADER)?.to_str().ok()?;
        Some(Self { text: text.to_owned(), ..serde_json::from_str(text).ok()? })
    }

    /// Returns the header if it reports missing data.
    fn into_warning(self) -> Option<String> {
        (!self.complete).then_some(self.text)
    }
}

/// Formats milliseconds as the decimal seconds that the API expects.
pub(crate) fn seconds(ms: i64) -> String {
    let sign = if ms < 0 { "-" } else { "" };
    let ms = ms.unsigned_abs();
    format!("{sign}{}.{:03}", ms / 1000, ms % 1000)
}

#[async_trait]
impl ClusterClient for HttpClient {
    async fn check_health(&self, timeout: Duration) -> Result<(), String> {
        // Unlike the build information, this endpoint needs a running querier.
        self.check_endpoint("features", timeout).await
    }

    async fn read(
        &self,
        origin: &Origin,
        matchers: &[Matcher],
        (range, needs): (TimeRange, RollupNeeds),
        accounting: (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        self.read_chunks(origin, matchers, (range, Some(needs)), accounting).await
    }

    async fn series(
        &self,
        origin: &Origin,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<Labels>>, Failure> {
        self.list_series(origin, query, budget).await
    }

    async fn strings(
        &self,
        origin: &Origin,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<String>>, Failure> {
        self.list_strings(origin, of, query, budget).await
    }

    async fn exemplars(
        &self,
        origin: &Origin,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<ListResponse<Vec<(Labels, Vec<Exemplar>)>>, Failure> {
        self.list_exemplars(origin, selectors, range).await
    }

    async fn metadata(
        &self,
        origin: &Origin,
        metric: Option<&str>,
    ) -> Result<ListResponse<BTreeMap<String, BTreeSet<Metadata>>>, Failure> {
        self.list_metadata(origin, metric).await
    }

    fn external_periods(&self, origin: &Origin) -> TimeRanges {
        origin.external_periods.lock().get(&self.base).cloned().unwrap_or_default()
    }

    async fn progress(&self, origin: &Origin) -> Result<serde_json::Value, Failure> {
        let budget = unlimited_budget();
        let response = self.get(origin, "senders/progress", Vec::new(), TimeRange::ALL, &budget);
        Ok(response.await?.list.0)
    }

    fn may_execute(&self) -> bool {
        self.declined_at.lock().is_none_or(|at| at.elapsed() >= execute::DECLINED_RETRY_INTERVAL)
    }

    async fn execute(
        &self,
        origin: &Origin,
        parts: &[Query],
        evaluator: &Evaluator,
        timeout: Duration,
    ) -> Result<Option<(Vec<u8>, Reservation)>, Failure> {
        self.execute_parts(origin, parts, evaluator, timeout).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_is_a_limit_regardless_of_its_wording() {
        for body in [r#"{"errorType": "execution", "error": "too large"}"#, "too large"] {
            let failure = failure(StatusCode::UNPROCESSABLE_ENTITY, body.as_bytes());
            let Failure::Refused(error) = failure else { panic!("{body}: {failure:?}") };
            assert_eq!(error.kind, ErrorKind::ExecutionLimit, "{body}");
        }
    }
}
