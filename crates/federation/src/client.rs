//! The protocol-independent client interface for remote clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use varve_model::{Error, Exemplar, Labels, Matcher, Metadata, TenantId, TimeRange};
use varve_promql::source::{MemoryBudget, OverBudget, ReadStats, Reservation, Subexpr};
use varve_wire::v1::ExecuteResponse;

use crate::batches::EncodedSeries;
use crate::http::HttpClient;
use crate::lists::{ListQuery, ListResult};
use crate::prometheus_client::PrometheusClient;
use crate::thanos::StoreClient;
use crate::{Config, ConfigError, Execution, Kind};

/// Timeout for connecting to a cluster.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason a call to a cluster failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The cluster is unreachable, or its response was incomplete or invalid.
    Unavailable(String),
    /// The cluster is reachable but does not support this call.
    Unsupported(String),
    /// The request was rejected for a reason that would apply on any cluster.
    Refused(Error),
}

impl From<OverBudget> for Failure {
    fn from(error: OverBudget) -> Self {
        Self::Refused(error.into())
    }
}

/// Converts a transport or decoding error to a [`Failure::Unavailable`].
pub(crate) fn unavailable(error: impl std::error::Error) -> Failure {
    // Use the root cause, such as "connection refused", because it is the most informative.
    let (mut text, mut source) = (error.to_string(), error.source());
    while let Some(inner) = source {
        text = inner.to_string();
        source = inner.source();
    }
    Failure::Unavailable(text)
}

/// The result of reading series from a cluster.
pub(crate) struct ReadResult {
    /// The series, in any order. Each server of an HA pair contributes its own series.
    pub(crate) series: Vec<EncodedSeries>,
    pub(crate) reserved: Reservation,
    /// The cluster's warnings about missing data.
    pub(crate) notes: Vec<String>,
}

/// The result of the part of a query that a cluster evaluated.
pub(crate) struct ExecuteResult {
    pub(crate) response: ExecuteResponse,
    /// Whether the cluster had all data. If not, the warnings in `response` name the missing data.
    pub(crate) is_complete: bool,
}

/// A client for one cluster. Calls have no timeout of their own.
#[async_trait]
pub(crate) trait ClusterClient: Send + Sync {
    /// Returns whether the cluster is reachable.
    async fn is_reachable(&self) -> bool;

    /// Reads the matching series, with the chunks that overlap `range`.
    async fn read(
        &self,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
        accounting: (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure>;

    /// Lists the label sets of matching series.
    async fn series(
        &self,
        tenant: &TenantId,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<Labels>, Failure>;

    /// Lists the values of label `of`, or all label names if `of` is `None`.
    async fn strings(
        &self,
        tenant: &TenantId,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<String>, Failure>;

    /// Returns the exemplars of matching series.
    async fn exemplars(
        &self,
        tenant: &TenantId,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<(Labels, Vec<Exemplar>)>, Failure>;

    /// Returns the metadata of `metric`, or of all metric families.
    async fn metadata(
        &self,
        tenant: &TenantId,
        metric: Option<&str>,
    ) -> Result<BTreeMap<String, BTreeSet<Metadata>>, Failure>;

    /// Evaluates a part of a query on the cluster, with `label` added to all of its series.
    async fn execute(
        &self,
        _tenant: &TenantId,
        _execution: &Execution,
        _part: Subexpr,
        _label: (&str, &str),
        _deadline: Duration,
    ) -> Result<ExecuteResult, Failure> {
        Err(Failure::Unsupported("the cluster does not support remote evaluation".to_owned()))
    }
}

/// Creates the client for the cluster at index `at` in the configuration. Does not connect yet.
pub(crate) fn client(config: &Config, at: usize) -> Result<Arc<dyn ClusterClient>, ConfigError> {
    Ok(match config.clusters[at].kind {
        Kind::Varve => Arc::new(HttpClient::new(&config.clusters[at])?),
        Kind::Prometheus => Arc::new(PrometheusClient::new(&config.clusters[at])?),
        Kind::Thanos => Arc::new(StoreClient::new(config, at)?),
    })
}
