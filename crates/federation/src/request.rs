//! A request across several clusters, which tracks the clusters missing from its result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use varve_model::date::CivilTime;
use varve_model::{Error, ErrorKind, TenantId, TimeRange};
use varve_promql::source::SeriesSource;

use crate::client::Failure;
use crate::cluster::Cluster;
use crate::remote_source::RemoteSource;
use crate::rule_results::{FederatedLists, FederatedSource};
use crate::{Execution, Federation, ListSource, ListUnion};

/// One query or list request across all clusters.
///
/// A cluster is *missing* from the result if it is unreachable, interrupts its response or times
/// out. The result contains no data from a missing cluster; see [`Request::needs_restart`].
pub struct Request {
    pub(crate) federation: Arc<Federation>,
    pub(crate) tenant: TenantId,
    allow_partial: bool,
    pub(crate) replica_labels: Vec<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Time range and cause for each missing cluster, by index in the configuration.
    missing: BTreeMap<usize, (TimeRange, String)>,
    /// Clusters whose data has been used.
    used: BTreeSet<usize>,
    /// Warnings from clusters whose own responses were incomplete.
    notes: BTreeSet<String>,
    /// Whether any cluster reported that its response is incomplete.
    has_incomplete_response: bool,
}

impl Request {
    pub(crate) fn new(
        federation: Arc<Federation>,
        tenant: TenantId,
        allow_partial: bool,
        replica_labels: Vec<String>,
    ) -> Self {
        Self { federation, tenant, allow_partial, replica_labels, state: Mutex::default() }
    }

    /// Returns a source for the series of all clusters. `own` provides the local cluster's series.
    /// If `query` is given, parts of it may be delegated to remote clusters.
    pub fn source(
        self: &Arc<Self>,
        own: Arc<dyn SeriesSource>,
        query: Option<&Execution>,
    ) -> Arc<dyn SeriesSource> {
        let selections = query.map(|query| query.selections.clone()).unwrap_or_default();
        let union = |own| Federation::union(self, own, query);
        Arc::new(FederatedSource::new(&self.federation.local_selectors, &own, union, selections))
    }

    /// Returns a source for the series and label lists of all clusters. `own` provides the local
    /// cluster's lists.
    pub fn lists(self: &Arc<Self>, own: Arc<dyn ListSource>) -> Arc<dyn ListSource> {
        let union = |own| self.list_union(own);
        Arc::new(FederatedLists::new(&self.federation.local_selectors, &own, union))
    }

    fn list_union(self: &Arc<Self>, own: Arc<dyn ListSource>) -> ListUnion {
        let federation = &self.federation;
        let mut all = vec![(federation.label(&federation.config.label_value), own)];
        for (at, cluster) in federation.clusters.iter().enumerate() {
            let source = Arc::new(RemoteSource::new(Arc::clone(self), at));
            all.push((federation.label(&cluster.config.label_value), source));
        }
        ListUnion::new(all)
    }

    /// Returns whether a cluster failed after some of its data was used. The caller must then run
    /// the request again. The new run skips that cluster from the start.
    pub fn needs_restart(&self) -> bool {
        let mut state = self.state.lock();
        let used = std::mem::take(&mut state.used);
        used.iter().any(|cluster| state.missing.contains_key(cluster))
    }

    /// Returns a warning for each missing cluster and each incomplete response.
    pub fn warnings(&self) -> Vec<String> {
        let state = self.state.lock();
        let warning = |(at, (range, cause)): (&usize, &(TimeRange, String))| {
            let name = self.name(&self.federation.clusters[*at]);
            let time = |ms: i64| match ms {
                i64::MIN => "the beginning".to_owned(),
                i64::MAX => "now".to_owned(),
                ms => format!("{}Z", CivilTime::from_unix(ms.div_euclid(1000))),
            };
            let (from, to) = (time(range.start), time(range.end));
            format!("{name} is missing from this result, from {from} to {to}: {cause}")
        };
        state.missing.iter().map(warning).chain(state.notes.iter().cloned()).collect()
    }

    /// Returns the label values of the missing clusters.
    pub fn missing(&self) -> Vec<String> {
        let state = self.state.lock();
        let clusters = state.missing.keys().map(|at| &self.federation.clusters[*at]);
        clusters.map(|cluster| cluster.config.label_value.clone()).collect()
    }

    /// Returns whether any cluster reported that its response is incomplete.
    pub fn has_incomplete_response(&self) -> bool {
        self.state.lock().has_incomplete_response
    }

    /// Records that a cluster's response is incomplete, without adding a warning.
    pub(crate) fn mark_incomplete(&self) {
        self.state.lock().has_incomplete_response = true;
    }

    /// Records a cluster's warning that its response is incomplete.
    pub(crate) fn note(&self, at: usize, detail: &str) {
        let name = self.name(&self.federation.clusters[at]);
        let text = format!("{name} returned incomplete data: {detail}");
        self.state.lock().notes.insert(text);
        self.mark_incomplete();
    }

    fn name(&self, cluster: &Cluster) -> String {
        let (label, value) = (&self.federation.config.label, &cluster.config.label_value);
        format!("cluster {label}={value:?} ({})", cluster.config.url)
    }

    /// Calls the cluster at index `at`. Returns `None` if it is missing and partial results are
    /// allowed.
    ///
    /// # Errors
    /// Fails if the cluster rejects the request, or if it is missing and partial results are not
    /// allowed.
    pub(crate) async fn call<'a, T, F>(
        &'a self,
        at: usize,
        range: TimeRange,
        work: impl FnOnce(&'a Cluster) -> F,
    ) -> Result<Option<T>, Error>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        if self.state.lock().missing.contains_key(&at) {
            return Ok(None);
        }
        let cluster = &self.federation.clusters[at];
        let result = cluster.call(work(cluster)).await;
        let count = |outcome| self.federation.count(cluster, outcome);
        match result {
            Ok(result) => {
                count("ok");
                self.state.lock().used.insert(at);
                Ok(Some(result))
            }
            Err(Failure::Refused(error)) => {
                count("refused");
                Err(error)
            }
            Err(Failure::Unavailable(cause) | Failure::Unsupported(cause)) => {
                count("missing");
                if self.allow_partial {
                    self.state.lock().missing.insert(at, (range, cause));
                    return Ok(None);
                }
                let text = format!("failed to read from {}: {cause}", self.name(cluster));
                Err(Error::new(ErrorKind::Unavailable, text))
            }
        }
    }
}
