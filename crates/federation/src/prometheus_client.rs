//! Client for a Prometheus server, whose series appear with their external labels in every call.
//!
//! Prometheus itself adds the external labels only to remote read responses, and only after it has
//! applied the matchers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::try_join;
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::Instant;
use varve_model::promql::selector;
use varve_model::rollup::RollupNeeds;
use varve_model::{Error, ErrorKind, Exemplar, Labels, Matcher, Metadata, Omissions, TimeRange};
use varve_promql::engine::Query;
use varve_promql::source::{MemoryBudget, ReadStats, unlimited_budget};

use crate::client::{
    ClusterClient, Failure, ListResponse, ReadResult, is_promql_annotation, missing_data,
};
use crate::external_labels::ExternalLabels;
use crate::http::HttpClient;
use crate::lists::{ListQuery, ListResult};
use crate::selector::{narrow, non_empty};
use crate::standard::{Assumptions, Dialect, QueryCall, RemoteEngine, RemoteOutput};
use crate::{ClusterConfig, ConfigError, Origin};

/// How long the external labels are cached. A configuration reload can change them.
const EXTERNAL_LABELS_TTL: Duration = Duration::from_secs(5);

/// A client for one Prometheus server.
pub(crate) struct PrometheusClient {
    pub(crate) http: HttpClient,
    /// The result of [`Self::fetch_external_labels`], and the time at which it expires.
    cache: Mutex<Option<(Option<ExternalLabels>, Instant)>>,
    /// Whether the configuration that was fetched last has a `remote_read` section.
    has_remote_read: AtomicBool,
}

#[derive(Deserialize)]
struct ConfigResponse {
    #[serde(default)]
    yaml: String,
}

impl PrometheusClient {
    /// Creates a client without connecting.
    pub(crate) fn new(config: &ClusterConfig) -> Result<Self, ConfigError> {
        Ok(Self {
            http: HttpClient::new(config)?,
            cache: Mutex::default(),
            has_remote_read: AtomicBool::default(),
        })
    }

    /// Returns the server's external labels. A server without the endpoint is assumed to have none,
    /// unless that could reveal hidden series.
    pub(crate) async fn external_labels(&self, origin: &Origin) -> Result<ExternalLabels, Failure> {
        match self.fetch_external_labels(origin).await? {
            None if origin.needs_all_labels => Err(Failure::Refused(Error::new(
                ErrorKind::Forbidden,
                "failed to enforce the user's matchers: /api/v1/status/config does not return the \
                 external labels; allow that path in the proxy",
            ))),
            labels => Ok(labels.unwrap_or_default()),
        }
    }

    async fn fetch_external_labels(
        &self,
        origin: &Origin,
    ) -> Result<Option<ExternalLabels>, Failure> {
        let mut cache = self.cache.lock().await;
        if let Some((labels, _)) = cache.as_ref().filter(|(_, expiry)| Instant::now() < *expiry) {
            return Ok(labels.clone());
        }
        let budget = unlimited_budget();
        let response = self.http.get(origin, "status/config", Vec::new(), TimeRange::ALL, &budget);
        let labels = match response.await {
            Ok(ListResponse { list: (ConfigResponse { yaml }, _), .. }) => {
                let has_remote_read = yaml.lines().any(|line| line.starts_with("remote_read:"));
                self.has_remote_read.store(has_remote_read, Ordering::Relaxed);
                ExternalLabels::from_config(&yaml).map(Some)
            }
            Err(Failure::Unsupported(_)) => Ok(None),
            Err(Failure::Unavailable(cause)) => Err(cause),
            Err(Failure::Refused(error)) => Err(error.message),
        };
        let labels = labels.map_err(|cause| {
            Failure::Unavailable(format!(
                "failed to read external labels from /api/v1/status/config: {cause}"
            ))
        })?;
        *cache = Some((labels.clone(), Instant::now() + EXTERNAL_LABELS_TTL));
        Ok(labels)
    }
}

#[async_trait]
impl ClusterClient for PrometheusClient {
    async fn check_health(&self, timeout: Duration) -> Result<(), String> {
        self.http.check_endpoint("status/buildinfo", timeout).await
    }

    async fn read(
        &self,
        origin: &Origin,
        matchers: &[Matcher],
        (range, _): (TimeRange, RollupNeeds),
        accounting: (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        let widened = self.external_labels(origin).await?.widen(matchers);
        let mut result = self.http.read_chunks(origin, &widened, (range, None), accounting).await?;
        let mut slice = varve_runtime::TimeSlice::default();
        for one in std::mem::take(&mut result.series) {
            if slice.run(Matcher::all_in_steps(matchers, |name| one.labels.get(name))).await {
                result.series.push(one);
            }
        }
        // A series that stores an external label equals the same series without that label. Sorting
        // makes the two adjacent, so that they are merged.
        result.series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(result)
    }

    /// Prometheus drops the warnings of its own `remote_read` stores from a remote read response. A query
    /// with two steps selects the same series from these stores, and returns their warnings.
    /// A hanging store makes that query fail, so its failure also makes the result incomplete.
    async fn unreported_omissions(
        &self,
        origin: &Origin,
        (matchers, range): (&[Matcher], TimeRange),
        timeout: Duration,
    ) -> Result<Omissions, Failure> {
        let external = self.external_labels(origin).await?;
        if !self.has_remote_read.load(Ordering::Relaxed) {
            return Ok(Omissions::default());
        }
        let text = format!("absent({})", selector(external.widen(matchers)));
        let first = range.start.saturating_add(1).min(range.end);
        let query = Query::range(text, first, range.end, range.end.saturating_sub(first));
        let (query, budget) = (&Query { lookback_ms: Some(1), ..query }, &unlimited_budget());
        // The query must end before the timeout of the whole read.
        let timeout = timeout - timeout / 10;
        let call = self.http.query(QueryCall { origin, query, timeout, budget });
        let cause = match tokio::time::timeout(timeout, call).await {
            Ok(Ok(RemoteOutput { annotations: mut warnings, .. })) => {
                warnings.retain(|text| !is_promql_annotation(text));
                return Ok(missing_data(warnings));
            }
            Ok(Err(Failure::Refused(error))) => error.message,
            Ok(Err(Failure::Unavailable(cause) | Failure::Unsupported(cause))) => cause,
            Err(_) => format!("no response within {timeout:?}"),
        };
        let text = format!("failed to check whether its remote_read stores are available: {cause}");
        Ok(missing_data(vec![text]))
    }

    async fn series(
        &self,
        origin: &Origin,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<Labels>>, Failure> {
        let external = self.external_labels(origin).await?;
        let query = ListQuery { selectors: external.expand(&query.selectors), ..query.clone() };
        let mut response = self.http.series(origin, &query, budget).await?;
        response.list.items.iter_mut().for_each(|labels| *labels = external.add(labels));
        Ok(response)
    }

    async fn strings(
        &self,
        origin: &Origin,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<String>>, Failure> {
        let external = self.external_labels(origin).await?;
        let query = ListQuery { selectors: external.expand(&query.selectors), ..query.clone() };
        let mut response = self.http.strings(origin, of, &query, budget).await?;
        let (external, list) = (external.labels(), &mut response.list);
        match of {
            None if !list.items.is_empty() => {
                list.items.extend(external.iter().map(|(name, _)| name.to_owned()));
            }
            Some(name) if !external.get(name).is_empty() => {
                // The external value occurs if a matching series has no value of its own.
                let selectors = narrow(&query.selectors, &[Matcher::equal(name, "")]);
                let selectors = selectors.into_iter().map(non_empty).collect();
                let query = ListQuery { selectors, limit: 1, range: query.range };
                if !self.http.strings(origin, None, &query, budget).await?.list.items.is_empty() {
                    list.items.push(external.get(name).to_owned());
                }
            }
            _ => {}
        }
        Ok(response)
    }

    async fn exemplars(
        &self,
        origin: &Origin,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<ListResponse<Vec<(Labels, Vec<Exemplar>)>>, Failure> {
        let external = self.external_labels(origin).await?;
        let mut all = self.http.exemplars(origin, &external.expand(selectors), range).await?;
        all.list.iter_mut().for_each(|(labels, _)| *labels = external.add(labels));
        Ok(all)
    }

    async fn metadata(
        &self,
        origin: &Origin,
        metric: Option<&str>,
    ) -> Result<ListResponse<BTreeMap<String, BTreeSet<Metadata>>>, Failure> {
        self.http.metadata(origin, metric).await
    }
}

#[async_trait]
impl RemoteEngine for PrometheusClient {
    async fn describe(&self, origin: &Origin) -> Result<Dialect, Failure> {
        let (dialect, external) =
            try_join(self.http.describe(origin), self.fetch_external_labels(origin)).await?;
        Ok(Dialect {
            may_have_replicas: true,
            external_labels: external.unwrap_or_default().labels().clone(),
            ..dialect
        })
    }

    async fn query(&self, call: QueryCall<'_>) -> Result<RemoteOutput, Failure> {
        self.http.query(call).await
    }

    async fn check(
        &self,
        call: QueryCall<'_>,
        assumptions: &Assumptions<'_>,
    ) -> Result<(), Failure> {
        self.external_labels(call.origin).await?;
        self.http.check(call, assumptions).await
    }
}
