//! A request across several clusters, which tracks the data that its result lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use varve_model::date::CivilTime;
use varve_model::rollup::Resolution;
use varve_model::{
    AccessMatchers, Error, ErrorKind, Matcher, Omission, Omissions, Severity, TimeRange, TimeRanges,
};

use crate::client::{Failure, ListResponse};
use crate::cluster::Cluster;
use crate::restricted::remote_matchers;
use crate::{ExecuteReport, Federation, Origin, Stores, Strategy};

/// The parameters of a [`Request`]. `None` selects the configured value.
#[derive(Clone, Debug, Default)]
pub struct RequestOptions {
    /// Whether the result may omit unreachable clusters.
    pub allow_partial: Option<bool>,
    /// The labels that distinguish the servers of an HA pair.
    pub replica_labels: Option<Vec<String>>,
    /// Whether the local cluster is the only store of its member, and has no time bounds.
    pub local_history: bool,
    /// The stores to read.
    pub stores: Stores,
}

/// One query or list request across all clusters.
///
/// A cluster is *missing* from the result if it is unreachable, interrupts its response or times
/// out. The result contains no data from a missing cluster; see [`Request::needs_restart`].
pub struct Request {
    pub(crate) federation: Arc<Federation>,
    pub(crate) origin: Origin,
    /// The user's matchers on the labels of remote series, including their replica labels.
    pub(crate) access: AccessMatchers,
    pub(crate) replica_labels: Vec<String>,
    pub(crate) options: RequestOptions,
    state: Mutex<State>,
}

/// The outcome of the calls so far. Clusters are identified by their index in the configuration.
#[derive(Default)]
struct State {
    /// Time range and cause for each missing cluster.
    missing: BTreeMap<usize, (TimeRange, String)>,
    /// Clusters whose data has been used.
    used: BTreeSet<usize>,
    /// The reports of the Varve clusters that have evaluated parts.
    reports: Vec<ExecuteReport>,
    /// The times that a cluster was queried for, but reads only from its own federated sources.
    external: BTreeMap<usize, TimeRange>,
    /// The coarsest resolution of each cluster that returned downsampled data.
    downsampled: BTreeMap<usize, Resolution>,
    /// The omissions whose messages do not accumulate.
    omissions: Omissions,
}

impl Federation {
    /// Starts a request, which reads only the remote series that `access` allows. The caller must also
    /// add those matchers to each selector.
    pub fn request(
        self: &Arc<Self>,
        mut origin: Origin,
        access: &AccessMatchers,
        mut options: RequestOptions,
    ) -> Arc<Request> {
        let replica_labels = options.replica_labels.take();
        let mut replica_labels =
            replica_labels.unwrap_or_else(|| self.config.replica_labels.clone());
        let access = remote_matchers(access, &self.config, &mut replica_labels);
        origin.needs_all_labels = access.as_slice().iter().any(Matcher::matches_empty);
        let (federation, state) = (Arc::clone(self), Mutex::default());
        Arc::new(Request { federation, origin, access, replica_labels, options, state })
    }
}

impl Request {
    /// Returns whether a cluster failed after some of its data was used. The caller must then run
    /// the request again. The new run skips that cluster from the start.
    pub fn needs_restart(&self) -> bool {
        let mut state = self.state.lock();
        let used = std::mem::take(&mut state.used);
        used.iter().any(|cluster| state.missing.contains_key(cluster))
    }

    /// Returns the data that the result lacks from the remote clusters.
    pub fn omissions(&self) -> Omissions {
        let state = self.state.lock();
        let mut all = state.omissions.clone();
        for (at, (range, cause)) in &state.missing {
            let (name, period) = (self.name(*at), describe(*range));
            let kind =
                Omission::UnreachableCluster(self.federation.clusters[*at].config.name().into());
            all.add(
                kind,
                format!("{name} is missing from this result, at least {period}: {cause}"),
            );
        }
        let is_used = |at: &usize| !state.missing.contains_key(at);
        for (at, range) in state.external.iter().filter(|(at, _)| is_used(at)) {
            let text = format!(
                "samples of {} are missing {}: that cluster reads this period from a source with a \
                 time bound; add the source to federation.clusters with the same label_value",
                self.name(*at),
                describe(*range)
            );
            all.add(Omission::IncompleteCluster, text);
        }
        for (at, resolution) in state.downsampled.iter().filter(|(at, _)| is_used(at)) {
            let text = format!(
                "{} has only downsampled data for part of this time range: the result is estimated \
                 from windows of up to {resolution}",
                self.name(*at)
            );
            all.add(Omission::ExactValues, text);
        }
        all
    }

    /// Records that a cluster returned downsampled data.
    pub(crate) fn record_downsampled(&self, at: usize, resolution: Resolution) {
        let mut state = self.state.lock();
        let coarsest = state.downsampled.entry(at).or_default();
        *coarsest = resolution.max(*coarsest);
    }

    /// Records that only some samples of a rollup window belong in the result.
    pub(crate) fn record_divided_window(&self) {
        let text = "the result is approximated: a time bound or the end of a cluster's data divides \
                    a rollup window";
        self.state.lock().omissions.add(Omission::ExactValues, text);
    }

    /// Records that a cluster has responded for the times `read`. The result lacks the times that the
    /// cluster reads from its own federated sources, unless another store of its member serves them.
    pub(crate) fn record_read(&self, at: usize, read: impl FnOnce() -> TimeRanges) {
        let external = self.federation.clusters[at].client.external_periods(&self.origin);
        if external.is_empty() {
            return;
        }
        let (_, of_others) = self.federation.times_of(at, &self.origin);
        let lacking = external.without(&of_others).intersection(&read());
        for range in lacking.as_slice() {
            let mut state = self.state.lock();
            let all = state.external.entry(at).or_insert(*range);
            *all = all.hull(*range);
        }
    }

    /// Records the omissions that a cluster has reported.
    pub(crate) fn accept(&self, at: usize, omissions: &Omissions) {
        for (kind, text) in omissions.iter() {
            let summary = match kind.severity() {
                Severity::Missing => "returned incomplete data",
                Severity::Outdated => "returned a warning",
                Severity::Estimated => "returned estimates",
            };
            let text = format!("{} {summary}: {text}", self.name(at));
            self.state.lock().omissions.add(Omission::of_remote(kind.severity()), text);
        }
    }

    /// Records the omissions of a cluster's list response for the times `read`, and returns the list.
    pub(crate) fn accept_list<T: Default>(
        &self,
        at: usize,
        read: Option<TimeRange>,
        response: Option<ListResponse<T>>,
    ) -> T {
        let ListResponse { list, omissions } = response.unwrap_or_default();
        self.accept(at, &omissions);
        self.record_read(at, || read.into_iter().collect());
        list
    }

    /// Returns the reports of the Varve clusters that have evaluated parts.
    pub fn reports(&self) -> Vec<ExecuteReport> {
        self.state.lock().reports.clone()
    }

    /// Records the report of a Varve cluster that has evaluated parts.
    pub(crate) fn accept_report(&self, at: usize, mut report: ExecuteReport) {
        self.accept(at, &std::mem::take(&mut report.omissions));
        self.state.lock().reports.push(report);
    }

    /// Returns the description of a cluster in messages.
    pub(crate) fn name(&self, at: usize) -> String {
        self.federation.clusters[at].config.describe(&self.federation.config.label)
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
        if let Some((missed, _)) = self.state.lock().missing.get_mut(&at) {
            *missed = missed.hull(range);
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
                Err(Error::new(error.kind, format!("{}: {error}", self.name(at))))
            }
            Err(Failure::Unavailable(cause) | Failure::Unsupported(cause)) => {
                count("missing");
                let is_best_effort = self.federation.config.strategy == Strategy::BestEffort;
                if self.options.allow_partial.unwrap_or(is_best_effort) {
                    let mut state = self.state.lock();
                    let (missed, _) = state.missing.entry(at).or_insert((range, cause));
                    *missed = missed.hull(range);
                    return Ok(None);
                }
                let text = format!("failed to read from {}: {cause}", self.name(at));
                Err(Error::new(ErrorKind::Unavailable, text))
            }
        }
    }
}

/// Formats a time range for a message.
fn describe(range: TimeRange) -> String {
    let time = |ms: i64| match ms {
        i64::MIN => "the beginning".to_owned(),
        i64::MAX => "now".to_owned(),
        ms => format!("{}Z", CivilTime::from_unix(ms.div_euclid(1000))),
    };
    format!("from {} to {}", time(range.start), time(range.end))
}
