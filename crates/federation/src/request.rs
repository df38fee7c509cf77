//! A request across several clusters, which tracks the clusters missing from its result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use varve_model::date::CivilTime;
use varve_model::rollup::Resolution;
use varve_model::{AccessMatchers, Error, ErrorKind, TimeRange};

use crate::client::{Failure, ListResponse};
use crate::cluster::Cluster;
use crate::{ExecuteReport, Federation, Origin};

/// One query or list request across all clusters.
///
/// A cluster is *missing* from the result if it is unreachable, interrupts its response or times
/// out. The result contains no data from a missing cluster; see [`Request::needs_restart`].
pub struct Request {
    pub(crate) federation: Arc<Federation>,
    pub(crate) origin: Origin,
    /// The user's matchers on the labels of remote series, including their replica labels.
    pub(crate) access: AccessMatchers,
    allow_partial: bool,
    pub(crate) replica_labels: Vec<String>,
    pub(crate) local_history: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Time range and cause for each missing cluster, by index in the configuration.
    missing: BTreeMap<usize, (TimeRange, String)>,
    /// Clusters whose data has been used.
    used: BTreeSet<usize>,
    /// The reports of the Varve clusters that have evaluated parts.
    reports: Vec<ExecuteReport>,
    /// Warnings from clusters whose own responses were incomplete.
    notes: BTreeSet<String>,
    /// Whether any cluster reported that its response is incomplete.
    has_incomplete_response: bool,
    /// The coarsest resolution of each cluster that returned downsampled data.
    downsampled: BTreeMap<usize, Resolution>,
}

impl Request {
    pub(crate) fn new(
        federation: Arc<Federation>,
        origin: Origin,
        access: AccessMatchers,
        allow_partial: bool,
        replica_labels: Vec<String>,
        local_history: bool,
    ) -> Self {
        Self {
            federation,
            origin,
            access,
            allow_partial,
            replica_labels,
            local_history,
            state: Mutex::default(),
        }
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
            let name = self.name(*at);
            let time = |ms: i64| match ms {
                i64::MIN => "the beginning".to_owned(),
                i64::MAX => "now".to_owned(),
                ms => format!("{}Z", CivilTime::from_unix(ms.div_euclid(1000))),
            };
            let (from, to) = (time(range.start), time(range.end));
            format!("{name} is missing from this result, at least from {from} to {to}: {cause}")
        };
        state.missing.iter().map(warning).chain(state.notes.iter().cloned()).collect()
    }

    /// Returns an info annotation for each cluster that contributed downsampled data.
    pub fn infos(&self) -> Vec<String> {
        let state = self.state.lock();
        let info = |(at, resolution): (&usize, &Resolution)| {
            let name = self.name(*at);
            format!(
                "{name} has only downsampled data for part of this time range: the result is \
                 estimated from windows of up to {resolution}"
            )
        };
        state
            .downsampled
            .iter()
            .filter(|(at, _)| !state.missing.contains_key(at))
            .map(info)
            .collect()
    }

    /// Records that a cluster returned downsampled data.
    pub(crate) fn record_downsampled(&self, at: usize, resolution: Resolution) {
        let mut state = self.state.lock();
        let coarsest = state.downsampled.entry(at).or_default();
        *coarsest = resolution.max(*coarsest);
    }

    /// Records the warnings of a cluster's list response, and returns the list.
    pub(crate) fn accept_list<T>(&self, at: usize, response: ListResponse<T>) -> T {
        let ListResponse { list, warnings, is_complete } = response;
        self.accept_warnings(at, warnings, is_complete);
        list
    }

    fn accept_warnings(&self, at: usize, warnings: Vec<String>, is_complete: bool) {
        for warning in warnings {
            if is_complete {
                let text = format!("{} returned a warning: {warning}", self.name(at));
                self.state.lock().notes.insert(text);
            } else {
                self.note(at, &warning);
            }
        }
    }

    /// Returns the names of the missing clusters: their label values, or else their URLs.
    pub fn missing(&self) -> Vec<String> {
        let state = self.state.lock();
        let clusters = state.missing.keys().map(|at| &self.federation.clusters[*at]);
        clusters.map(|cluster| cluster.config.name().to_owned()).collect()
    }

    /// Returns whether any cluster reported that its response is incomplete.
    pub fn has_incomplete_response(&self) -> bool {
        self.state.lock().has_incomplete_response
    }

    /// Returns the reports of the Varve clusters that have evaluated parts.
    pub fn reports(&self) -> Vec<ExecuteReport> {
        self.state.lock().reports.clone()
    }

    /// Records the report of a Varve cluster that has evaluated parts.
    pub(crate) fn accept_report(&self, at: usize, mut report: ExecuteReport) {
        self.accept_warnings(at, std::mem::take(&mut report.warnings), report.is_complete);
        self.state.lock().reports.push(report);
    }

    /// Records a cluster's warning that its response is incomplete.
    pub(crate) fn note(&self, at: usize, detail: &str) {
        let name = self.name(at);
        let text = format!("{name} returned incomplete data: {detail}");
        self.state.lock().notes.insert(text);
        self.state.lock().has_incomplete_response = true;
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
            *missed = span(*missed, range);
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
                if self.allow_partial {
                    let mut state = self.state.lock();
                    let (missed, _) = state.missing.entry(at).or_insert((range, cause));
                    *missed = span(*missed, range);
                    return Ok(None);
                }
                let text = format!("failed to read from {}: {cause}", self.name(at));
                Err(Error::new(ErrorKind::Unavailable, text))
            }
        }
    }
}

/// Returns the smallest range that contains both ranges.
fn span(a: TimeRange, b: TimeRange) -> TimeRange {
    TimeRange::new(a.start.min(b.start), a.end.max(b.end))
}
