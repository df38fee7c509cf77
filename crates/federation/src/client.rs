//! The protocol-independent client interface for remote clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use varve_model::rollup::RollupNeeds;
use varve_model::{
    Error, Exemplar, Labels, Matcher, Metadata, Omission, Omissions, TimeRange, TimeRanges,
};
use varve_promql::engine::Query;
use varve_promql::source::{MemoryBudget, OverBudget, ReadStats, Reservation};

use crate::batches::EncodedSeries;
use crate::http::HttpClient;
use crate::lists::{ListQuery, ListResult};
use crate::prometheus_client::PrometheusClient;
use crate::standard::RemoteEngine;
use crate::thanos::StoreClient;
use crate::{Config, ConfigError, Evaluator, Kind, Origin};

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
    Failure::Unavailable(root_cause(&error))
}

/// Returns the innermost error, such as "connection refused", which is the most informative.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    let (mut text, mut source) = (error.to_string(), error.source());
    while let Some(inner) = source {
        text = inner.to_string();
        source = inner.source();
    }
    text
}

/// The result of reading series from a cluster.
pub(crate) struct ReadResult {
    /// The series, in any order. Each server of an HA pair contributes its own series.
    pub(crate) series: Vec<EncodedSeries>,
    pub(crate) reserved: Reservation,
    pub(crate) omissions: Omissions,
}

/// A cluster's response to a request for series, labels, exemplars or metadata.
#[derive(Default)]
pub(crate) struct ListResponse<T> {
    pub(crate) list: T,
    pub(crate) omissions: Omissions,
}

/// Converts the warnings of a server that returns warnings only for missing data.
pub(crate) fn missing_data(warnings: Vec<String>) -> Omissions {
    warnings.into_iter().map(|text| (Omission::IncompleteCluster, text)).collect()
}

/// Returns whether a warning or an info comes from the evaluation of PromQL. A Prometheus-compatible
/// server reports missing data with any other warning.
pub(crate) fn is_promql_annotation(text: &str) -> bool {
    text.starts_with("PromQL warning: ")
        || text.starts_with("PromQL info: ")
        || text.ends_with(" annotations omitted")
}

impl<T> ListResponse<T> {
    /// Creates the response of a cluster that returns warnings only for missing data.
    pub(crate) fn new(list: T, warnings: Vec<String>) -> Self {
        Self { list, omissions: missing_data(warnings) }
    }

    /// Converts the list and keeps the omissions.
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> ListResponse<U> {
        ListResponse { list: convert(self.list), omissions: self.omissions }
    }
}

/// A client for one cluster. Only health checks have a timeout of their own.
#[async_trait]
pub(crate) trait ClusterClient: RemoteEngine {
    /// Checks that the cluster is ready for queries, with a request that no query or tenant limit
    /// affects. Returns the cause if the check fails or exceeds `timeout`.
    async fn check_health(&self, timeout: Duration) -> Result<(), String>;

    /// Reads the matching series, with the chunks that overlap `range`. Where a Varve cluster has no raw
    /// samples, it returns the rollup columns `needs`.
    async fn read(
        &self,
        origin: &Origin,
        matchers: &[Matcher],
        range: (TimeRange, RollupNeeds),
        accounting: (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure>;

    /// Returns the data that [`Self::read`] lacks, but that its protocol cannot report.
    async fn unreported_omissions(
        &self,
        _origin: &Origin,
        _read: (&[Matcher], TimeRange),
        _timeout: Duration,
    ) -> Result<Omissions, Failure> {
        Ok(Omissions::default())
    }

    /// Lists the label sets of matching series.
    async fn series(
        &self,
        origin: &Origin,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<Labels>>, Failure>;

    /// Lists the values of label `of`, or all label names if `of` is `None`.
    async fn strings(
        &self,
        origin: &Origin,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<String>>, Failure>;

    /// Returns the exemplars of matching series.
    async fn exemplars(
        &self,
        origin: &Origin,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<ListResponse<Vec<(Labels, Vec<Exemplar>)>>, Failure>;

    /// Returns the metadata of `metric`, or of all metric families.
    async fn metadata(
        &self,
        origin: &Origin,
        metric: Option<&str>,
    ) -> Result<ListResponse<BTreeMap<String, BTreeSet<Metadata>>>, Failure>;

    /// Returns the periods that the cluster reads only from its own federated sources, as of its latest
    /// response to the request.
    fn external_periods(&self, _origin: &Origin) -> TimeRanges {
        TimeRanges::EMPTY
    }

    /// Returns the progress of the tenant's senders, as the JSON of `/api/v1/senders/progress`.
    async fn progress(&self, _origin: &Origin) -> Result<serde_json::Value, Failure> {
        Err(Failure::Unsupported("the cluster reports no progress".to_owned()))
    }

    /// Returns whether the cluster may have the same engine, so that [`Self::execute`] may succeed.
    fn may_execute(&self) -> bool {
        false
    }

    /// Has the cluster evaluate `parts` within `timeout`. Returns the body of its response, or `None`
    /// if the cluster does not have the same engine.
    async fn execute(
        &self,
        _origin: &Origin,
        _parts: &[Query],
        _evaluator: &Evaluator,
        _timeout: Duration,
    ) -> Result<Option<(Vec<u8>, Reservation)>, Failure> {
        Ok(None)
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
