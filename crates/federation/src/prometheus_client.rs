//! Client for a Prometheus server, whose series appear with their external labels in every call.
//!
//! Prometheus itself adds the external labels only to remote read responses, and only after it has
//! applied the matchers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::Instant;
use varve_model::{Exemplar, Labels, Matcher, Metadata, TenantId, TimeRange};
use varve_promql::source::{MemoryBudget, ReadStats};

use crate::client::{ClusterClient, Failure, ReadResult};
use crate::external_labels::ExternalLabels;
use crate::http::HttpClient;
use crate::lists::{ListQuery, ListResult};
use crate::selector::{narrow, non_empty};
use crate::unlimited::UnlimitedBudget;
use crate::{ClusterConfig, ConfigError};

/// How long the external labels are cached. A configuration reload can change them.
const EXTERNAL_LABELS_TTL: Duration = Duration::from_secs(5);

/// A client for one Prometheus server.
pub(crate) struct PrometheusClient {
    http: HttpClient,
    /// The external labels and the time at which they expire.
    cache: Mutex<Option<(ExternalLabels, Instant)>>,
}

#[derive(Deserialize)]
struct ConfigResponse {
    #[serde(default)]
    yaml: String,
}

impl PrometheusClient {
    /// Creates a client without connecting.
    pub(crate) fn new(config: &ClusterConfig) -> Result<Self, ConfigError> {
        Ok(Self { http: HttpClient::new(config)?, cache: Mutex::default() })
    }

    /// Returns the server's external labels. A server without the endpoint has none.
    async fn external_labels(&self, tenant: &TenantId) -> Result<ExternalLabels, Failure> {
        let mut cache = self.cache.lock().await;
        if let Some((labels, _)) = cache.as_ref().filter(|(_, expiry)| Instant::now() < *expiry) {
            return Ok(labels.clone());
        }
        let budget: Arc<dyn MemoryBudget> = Arc::new(UnlimitedBudget);
        let response = self.http.get(tenant, "status/config", Vec::new(), TimeRange::ALL, &budget);
        let labels = match response.await {
            Ok((ConfigResponse { yaml }, _)) => ExternalLabels::from_config(&yaml),
            Err(Failure::Unsupported(_)) => Ok(ExternalLabels::default()),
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
    async fn is_reachable(&self) -> bool {
        self.http.is_reachable().await
    }

    async fn read(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
        accounting: (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        let widened = self.external_labels(tenant).await?.widen(matchers);
        let mut result = self.http.read(tenant, &widened, range, accounting).await?;
        result.series.retain(|one| matchers.iter().all(|m| m.matches(one.labels.get(m.name()))));
        // A series that stores an external label equals the same series without that label. Sorting
        // makes the two adjacent, so that they are merged.
        result.series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(result)
    }

    async fn series(
        &self,
        tenant: &TenantId,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<Labels>, Failure> {
        let external = self.external_labels(tenant).await?;
        let query = ListQuery { selectors: external.expand(&query.selectors), ..query.clone() };
        let mut list = self.http.series(tenant, &query, budget).await?;
        list.items.iter_mut().for_each(|labels| *labels = external.add(labels));
        Ok(list)
    }

    async fn strings(
        &self,
        tenant: &TenantId,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<String>, Failure> {
        let external = self.external_labels(tenant).await?;
        let query = ListQuery { selectors: external.expand(&query.selectors), ..query.clone() };
        let (external, mut list) =
            (external.labels(), self.http.strings(tenant, of, &query, budget).await?);
        match of {
            None if !list.items.is_empty() => {
                list.items.extend(external.iter().map(|(name, _)| name.to_owned()));
            }
            Some(name) if !external.get(name).is_empty() => {
                // The external value occurs if a matching series has no value of its own.
                let selectors = narrow(&query.selectors, &[Matcher::equal(name, "")]);
                let selectors = selectors.into_iter().map(non_empty).collect();
                let query = ListQuery { selectors, limit: 1, range: query.range };
                if !self.http.strings(tenant, None, &query, budget).await?.items.is_empty() {
                    list.items.push(external.get(name).to_owned());
                }
            }
            _ => {}
        }
        Ok(list)
    }

    async fn exemplars(
        &self,
        tenant: &TenantId,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<(Labels, Vec<Exemplar>)>, Failure> {
        let external = self.external_labels(tenant).await?;
        let mut all = self.http.exemplars(tenant, &external.expand(selectors), range).await?;
        all.iter_mut().for_each(|(labels, _)| *labels = external.add(labels));
        Ok(all)
    }

    async fn metadata(
        &self,
        tenant: &TenantId,
        metric: Option<&str>,
    ) -> Result<BTreeMap<String, BTreeSet<Metadata>>, Failure> {
        self.http.metadata(tenant, metric).await
    }
}
