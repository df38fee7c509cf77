//! The state of one running request: its cost, its outcome and its cancellation.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use varve_model::{Error, ErrorKind, TenantId};
use varve_query::{Cost, CostSink};
use varve_wire::v1::{QueryCost, QueryRecord};

use super::Activity;

/// The properties of a request that do not change while it runs.
pub(crate) struct Description {
    /// The request's record, without its ID, outcome and cost.
    pub(crate) record: QueryRecord,
    /// The normalized text, by which the load is grouped.
    pub(crate) normalized: String,
    /// Whether the request names a tenant that does not exist.
    pub(crate) has_unknown_tenant: bool,
}

/// The state that a request shares with the list of running requests.
pub(super) struct RequestState {
    pub(super) description: Description,
    pub(super) canceled: watch::Sender<bool>,
    started: Instant,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    cost: Cost,
    /// The start times of the computations whose CPU time is not yet in `cost`.
    computing_since: Vec<Instant>,
    queued: Duration,
    /// The time at which the request entered the queue, while it is waiting there.
    queued_since: Option<Instant>,
    /// `None` if the request is running, or if its client disconnected.
    outcome: Option<&'static str>,
}

impl RequestState {
    pub(super) fn new(description: Description) -> Self {
        let (canceled, progress) = (watch::Sender::new(false), Mutex::default());
        Self { description, canceled, started: Instant::now(), progress }
    }

    /// Returns the request's record with its cost so far.
    pub(super) fn record(&self) -> QueryRecord {
        let progress = self.progress.lock();
        let Progress { cost, queued, queued_since, .. } = *progress;
        let computing: Duration = progress.computing_since.iter().map(Instant::elapsed).sum();
        let queued = queued + queued_since.map_or(Duration::ZERO, |since| since.elapsed());
        let cost = QueryCost {
            seconds: self.started.elapsed().as_secs_f64(),
            queue_seconds: queued.as_secs_f64(),
            cpu_seconds: (cost.cpu + computing).as_secs_f64(),
            bytes_read: cost.bytes,
            series_read: cost.series,
        };
        QueryRecord { cost: Some(cost), ..self.description.record.clone() }
    }
}

/// The handle of a running request. The request ends when the handle is dropped.
///
/// The threads and tasks of a request hold the handle through their meters. The final cost
/// therefore includes the work that they do after a timeout or a cancellation.
pub(crate) struct TrackedRequest {
    pub(super) activity: Arc<Activity>,
    pub(super) number: u64,
    pub(super) tenants: Vec<TenantId>,
    pub(super) state: Arc<RequestState>,
}

impl TrackedRequest {
    /// Counts the time until the guard is dropped as time in the queue.
    pub(crate) fn enter_queue(&self) -> QueueGuard<'_> {
        self.state.progress.lock().queued_since = Some(Instant::now());
        QueueGuard(&self.state.progress)
    }

    /// Counts the time until the guard is dropped as provisional CPU time. A meter reports the
    /// measured time only after a computation, which can last as long as the request.
    pub(crate) fn begin_computation(&self) -> ComputationGuard<'_> {
        let start = Instant::now();
        self.state.progress.lock().computing_since.push(start);
        ComputationGuard(&self.state.progress, start)
    }

    /// Records the outcome of the request, which is `ok` or an error kind.
    pub(crate) fn set_outcome(&self, outcome: &'static str) {
        self.state.progress.lock().outcome = Some(outcome);
    }

    /// Fails if an operator has canceled the request.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if *self.state.canceled.borrow() { Err(canceled_error()) } else { Ok(()) }
    }

    /// Waits until an operator cancels the request, and returns the error for its client.
    pub(crate) async fn canceled(&self) -> Error {
        // `wait_for` cannot fail, because `self` owns the sender.
        let _ = self.state.canceled.subscribe().wait_for(|canceled| *canceled).await;
        canceled_error()
    }
}

fn canceled_error() -> Error {
    Error::new(ErrorKind::Canceled, "query was canceled through /api/v1/admin/queries/cancel")
}

impl CostSink for TrackedRequest {
    fn add(&self, cost: Cost) {
        self.state.progress.lock().cost += cost;
    }
}

impl Drop for TrackedRequest {
    fn drop(&mut self) {
        let Progress { cost, outcome, .. } = *self.state.progress.lock();
        let outcome = outcome.unwrap_or(ErrorKind::Canceled.as_str()).to_owned();
        let record = QueryRecord { outcome, ..self.state.record() };
        self.activity.finish(self.number, record, &self.state.description);
        let Some(observer) = self.activity.observer.get() else { return };
        let count = u32::try_from(self.tenants.len()).unwrap_or(u32::MAX).max(1);
        let (bytes, series) = (cost.bytes / u64::from(count), cost.series / u64::from(count));
        let share = Cost { cpu: cost.cpu / count, bytes, series };
        self.tenants.iter().for_each(|tenant| observer(tenant, &share));
    }
}

/// A guard that ends a request's time in the queue on drop.
pub(crate) struct QueueGuard<'a>(&'a Mutex<Progress>);

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        let mut progress = self.0.lock();
        let waited = progress.queued_since.take().map(|since| since.elapsed());
        progress.queued += waited.unwrap_or_default();
    }
}

/// A guard that removes the provisional CPU time of a computation on drop.
pub(crate) struct ComputationGuard<'a>(&'a Mutex<Progress>, Instant);

impl Drop for ComputationGuard<'_> {
    fn drop(&mut self) {
        let starts = &mut self.0.lock().computing_since;
        if let Some(index) = starts.iter().position(|start| *start == self.1) {
            starts.swap_remove(index);
        }
    }
}

/// A cost sink for a session that several requests use in turn. It charges the current request.
#[derive(Default)]
pub(crate) struct CurrentRequest(Mutex<Weak<TrackedRequest>>);

impl CurrentRequest {
    pub(crate) fn set(&self, request: Option<&Arc<TrackedRequest>>) {
        *self.0.lock() = request.map(Arc::downgrade).unwrap_or_default();
    }
}

impl CostSink for CurrentRequest {
    fn add(&self, cost: Cost) {
        let request = self.0.lock().upgrade();
        if let Some(request) = request {
            request.add(cost);
        }
    }
}
