//! The read requests of this process: the running requests, the slowest recent requests, the recent
//! load, and the slow-query log (docs/design/isolation.md).

mod load;
mod request;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use varve_model::TenantId;
use varve_query::Cost;
use varve_runtime::{Clock, random_bytes};
use varve_service::OTHER_TENANTS;
use varve_wire::v1::{QueryActivity, QueryRecord};

use self::load::Load;
use self::request::RequestState;
pub(crate) use self::request::{CurrentRequest, Description, TrackedRequest};
use crate::metrics::Metrics;

/// Maximum number of past minutes for which the load is kept.
pub const MAX_LOAD_MINUTES: u32 = 15;
/// Maximum number of finished requests that are kept.
const MAX_SLOWEST: usize = 20;
/// Time for which a finished request is kept, in milliseconds.
const SLOWEST_RETENTION_MS: i64 = 3_600_000;
/// Maximum number of rows per table in the load of the cluster.
const MAX_CLUSTER_ROWS: usize = 50;
/// Maximum number of rows per table in the load of a node. It exceeds [`MAX_CLUSTER_ROWS`], because
/// a row can be heavy in the cluster without being among the heaviest on each node.
const MAX_NODE_ROWS: usize = 200;
/// Maximum number of tenants with their own counter of blocked requests.
const MAX_BLOCKED_TENANTS: usize = 1000;
const MINUTE_MS: i64 = 60_000;

type CostObserver = Box<dyn Fn(&TenantId, &Cost) + Send + Sync>;

/// The registry of running and recently finished requests.
pub(crate) struct Activity {
    pub(crate) observer: OnceLock<CostObserver>,
    clock: Arc<dyn Clock>,
    slow_threshold: Duration,
    metrics: Metrics,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_number: u64,
    running: BTreeMap<u64, Arc<RequestState>>,
    /// The slowest finished requests with their numbers, in descending order of duration.
    slowest: Vec<(u64, QueryRecord)>,
    /// The load by the minute in which requests ended. Snapshots share these values, so that they
    /// do not hold the lock while they sum them.
    minutes: BTreeMap<i64, Arc<Load>>,
    blocked_tenants: HashSet<TenantId>,
}

impl State {
    /// Adds a finished request. The requests of tenants that do not exist share their rows.
    fn add_load(&mut self, now_ms: i64, record: &QueryRecord, description: &Description) {
        let shared = || QueryRecord { tenant: OTHER_TENANTS.to_owned(), ..record.clone() };
        let shared = description.has_unknown_tenant.then(shared);
        let (record, normalized) = (shared.as_ref().unwrap_or(record), &description.normalized);
        let now = now_ms / MINUTE_MS;
        self.minutes.retain(|minute, _| (now - minute).abs() <= i64::from(MAX_LOAD_MINUTES));
        Arc::make_mut(self.minutes.entry(now).or_default()).add_request(record, normalized);
    }
}

impl Activity {
    pub(crate) fn new(clock: Arc<dyn Clock>, slow_threshold: Duration, metrics: Metrics) -> Self {
        // A random start prevents an ID from before a restart from canceling another query.
        let last_number = u64::from(u32::from_le_bytes(random_bytes()));
        let state = Mutex::new(State { last_number, ..State::default() });
        Self { observer: OnceLock::new(), clock, slow_threshold, metrics, state }
    }

    /// Lists a request as running until the returned handle is dropped. Its cost is charged to
    /// `tenants`.
    pub(crate) fn begin(
        self: &Arc<Self>,
        tenants: &[TenantId],
        mut description: Description,
    ) -> TrackedRequest {
        description.record.started_at_ms = self.clock.now_ms();
        let request = Arc::new(RequestState::new(description));
        let mut state = self.state.lock();
        state.last_number += 1;
        let number = state.last_number;
        state.running.insert(number, Arc::clone(&request));
        TrackedRequest {
            activity: Arc::clone(self),
            number,
            tenants: tenants.to_vec(),
            state: request,
        }
    }

    fn finish(&self, number: u64, record: QueryRecord, description: &Description) {
        if !self.slow_threshold.is_zero() && seconds(&record) >= self.slow_threshold.as_secs_f64() {
            self.metrics.slow.inc();
            log_slow_query(&record);
        }
        let now_ms = self.clock.now_ms();
        let mut state = self.state.lock();
        state.running.remove(&number);
        state.add_load(now_ms, &record, description);
        state.slowest.retain(|(_, old)| old.started_at_ms > now_ms - SLOWEST_RETENTION_MS);
        let index = state.slowest.partition_point(|(_, other)| seconds(other) >= seconds(&record));
        state.slowest.insert(index, (number, record));
        state.slowest.truncate(MAX_SLOWEST);
    }

    /// Counts a request that `blocked_queries` has rejected. `tenant` is `None` if it does not exist.
    pub(crate) fn record_blocked(&self, tenant: Option<&TenantId>, description: &Description) {
        let mut state = self.state.lock();
        state.add_load(self.clock.now_ms(), &description.record, description);
        if state.blocked_tenants.len() < MAX_BLOCKED_TENANTS {
            state.blocked_tenants.extend(tenant.cloned());
        }
        let tenant = tenant.filter(|tenant| state.blocked_tenants.contains(*tenant));
        self.metrics.blocked.with_label_values(&[tenant.map_or("", TenantId::as_str)]).inc();
    }

    /// Implements [`Service::activity`](crate::Service::activity).
    pub(crate) fn snapshot(&self, node: u64, tenant: &str, minutes: u32) -> QueryActivity {
        let now_ms = self.clock.now_ms();
        let (running, slowest, recent) = {
            let state = self.state.lock();
            let recent = state.minutes.range(now_ms / MINUTE_MS - i64::from(minutes)..);
            let recent: Vec<_> = recent.map(|(_, load)| Arc::clone(load)).collect();
            (state.running.clone(), state.slowest.clone(), recent)
        };
        let identified = |(number, record): (u64, QueryRecord)| QueryRecord {
            id: format!("{node}-{number:x}"),
            node,
            ..record
        };
        let (mut load, mut of_running, mut records) =
            (Load::default(), Load::default(), Vec::new());
        for (number, request) in running {
            if is_visible(tenant, &request.description.record.tenant) {
                let record = request.record();
                of_running.add_request(&record, &request.description.normalized);
                records.push(identified((number, record)));
            }
        }
        for part in recent.iter().map(|minute| &**minute).chain([&of_running]) {
            load.add_load(part, |owner| is_visible(tenant, owner));
        }
        let slowest = slowest.into_iter().filter(|(_, record)| {
            is_visible(tenant, &record.tenant)
                && record.started_at_ms > now_ms - SLOWEST_RETENTION_MS
        });
        QueryActivity {
            running: records,
            slowest: slowest.map(identified).collect(),
            minutes,
            ..load.into_response(MAX_NODE_ROWS)
        }
    }

    /// Implements [`Service::cancel`](crate::Service::cancel).
    pub(crate) fn cancel(&self, tenant: &str, number: u64) -> bool {
        let request = self.state.lock().running.get(&number).cloned();
        let request =
            request.filter(|request| is_visible(tenant, &request.description.record.tenant));
        request.map(|request| request.canceled.send_replace(true)).is_some()
    }
}

/// Returns whether a request of `owner` belongs to `tenant`, where an empty tenant matches all
/// requests. A multi-tenant request belongs to none of its individual tenants.
fn is_visible(tenant: &str, owner: &str) -> bool {
    tenant.is_empty() || tenant == owner
}

fn seconds(record: &QueryRecord) -> f64 {
    record.cost.map_or(0.0, |cost| cost.seconds)
}

fn log_slow_query(record: &QueryRecord) {
    /// Omits an empty field from the log line.
    fn known(value: &str) -> Option<&str> {
        (!value.is_empty()).then_some(value)
    }
    let cost = record.cost.unwrap_or_default();
    let rounded = |seconds: f64| (seconds * 1e6).round() / 1e6;
    tracing::info!(
        tenant = record.tenant.as_str(),
        call = record.call.as_str(),
        query = record.query.as_str(),
        start_ms = record.start_ms,
        end_ms = record.end_ms,
        step_ms = record.step_ms,
        outcome = record.outcome.as_str(),
        seconds = rounded(cost.seconds),
        queue_seconds = rounded(cost.queue_seconds),
        cpu_seconds = rounded(cost.cpu_seconds),
        bytes_read = cost.bytes_read,
        series_read = cost.series_read,
        dashboard = known(&record.dashboard),
        panel = known(&record.panel),
        user = known(&record.user),
        address = known(&record.address),
        agent = known(&record.agent),
        trace_id = known(&record.trace_id),
        "slow query"
    );
}

/// Splits the ID of a query into the ID of its node and its number on that node.
pub fn parse_query_id(id: &str) -> Option<(u64, u64)> {
    let (node, number) = id.split_once('-')?;
    Some((node.parse().ok()?, u64::from_str_radix(number, 16).ok()?))
}

/// Combines the activity of several nodes.
pub fn merge_activity(nodes: impl IntoIterator<Item = QueryActivity>) -> QueryActivity {
    let (mut load, mut running, mut slowest) = (Load::default(), Vec::new(), Vec::new());
    for mut node in nodes {
        load.add_response(&mut node);
        running.append(&mut node.running);
        slowest.append(&mut node.slowest);
    }
    for records in [&mut running, &mut slowest] {
        records.sort_by(|a, b| seconds(b).total_cmp(&seconds(a)));
    }
    slowest.truncate(MAX_SLOWEST);
    QueryActivity { running, slowest, ..load.into_response(MAX_CLUSTER_ROWS) }
}
