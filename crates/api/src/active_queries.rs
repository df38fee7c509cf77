//! Tracks the running queries of this process and the slowest queries of the last hour. Running
//! queries can be canceled.

use std::collections::BTreeMap;

use http::HeaderMap;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::oneshot;
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::Clock;
use varve_service::{Query, RangeQuery};

use crate::request::caller::truncated_header;

/// Maximum number of finished queries that are retained.
const MAX_FINISHED: usize = 20;
/// Time for which a finished query is retained, in milliseconds.
const RETENTION_MS: i64 = 3_600_000;
/// Length at which the query text is truncated, in bytes.
const MAX_TEXT_BYTES: usize = 4096;

/// A running or finished query. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    id: u64,
    tenant: String,
    query: String,
    start_ms: i64,
    end_ms: i64,
    /// Step width, or 0 for an instant query.
    step_ms: i64,
    started_at_ms: i64,
    /// Total duration, or elapsed time if the query is still running.
    seconds: f64,
    /// IP address of the client.
    address: String,
    agent: String,
    /// The Grafana user. Like `dashboard` and `panel`, it comes from a header that Grafana sends.
    user: String,
    dashboard: String,
    panel: String,
}

impl Entry {
    /// Returns whether the query belongs to `tenant`. `None` matches every tenant.
    fn belongs_to(&self, tenant: Option<&TenantId>) -> bool {
        tenant.is_none_or(|tenant| tenant.as_str() == self.tenant)
    }
}

/// The response data of `/admin/queries`.
#[derive(Serialize)]
pub(crate) struct Snapshot {
    running: Vec<Entry>,
    slowest: Vec<Entry>,
}

/// The registry of running and recently finished queries.
#[derive(Default)]
pub(crate) struct ActiveQueries(Mutex<State>);

#[derive(Default)]
struct State {
    last_id: u64,
    running: BTreeMap<u64, (Entry, oneshot::Sender<()>)>,
    /// The slowest finished queries, in descending order of duration.
    finished: Vec<Entry>,
}

/// A guard that moves a query from the running to the finished list on drop.
struct QueryGuard<'a> {
    queries: &'a ActiveQueries,
    clock: &'a dyn Clock,
    id: u64,
}

impl Drop for QueryGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.queries.0.lock();
        let Some((mut entry, _)) = state.running.remove(&self.id) else { return };
        let now = self.clock.now_ms();
        entry.seconds = (now - entry.started_at_ms) as f64 / 1e3;
        state.finished.retain(|finished| finished.started_at_ms > now - RETENTION_MS);
        state.finished.push(entry);
        state.finished.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
        state.finished.truncate(MAX_FINISHED);
    }
}

impl ActiveQueries {
    /// Runs `work` while listing it as a running query that can be canceled.
    ///
    /// # Errors
    /// Returns `Canceled` if the query is canceled, or the error of `work`.
    pub(crate) async fn run<T>(
        &self,
        (tenant, headers, clock): (&TenantId, &HeaderMap, &dyn Clock),
        query: &RangeQuery,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let Query { text, caller, .. } = &query.query;
        let (cancel, canceled) = oneshot::channel();
        let id = {
            let mut state = self.0.lock();
            state.last_id += 1;
            let entry = Entry {
                id: state.last_id,
                tenant: tenant.to_string(),
                query: text[..text.floor_char_boundary(MAX_TEXT_BYTES)].to_owned(),
                start_ms: query.start,
                end_ms: query.end,
                step_ms: query.step,
                started_at_ms: clock.now_ms(),
                seconds: 0.0,
                address: caller.address.clone(),
                agent: caller.agent.clone(),
                user: truncated_header(headers, "X-Grafana-User"),
                dashboard: truncated_header(headers, "X-Dashboard-Uid"),
                panel: truncated_header(headers, "X-Panel-Id"),
            };
            let id = entry.id;
            state.running.insert(id, (entry, cancel));
            id
        };
        let _guard = QueryGuard { queries: self, clock, id };
        tokio::select! {
            result = work => result,
            Ok(()) = canceled => {
                Err(Error::new(ErrorKind::Canceled, "query was canceled through /api/v1/admin/queries/cancel"))
            }
        }
    }

    /// Returns the running and the slowest recent queries of `tenant`, or of all tenants.
    pub(crate) fn snapshot(&self, tenant: Option<&TenantId>, now: i64) -> Snapshot {
        let state = self.0.lock();
        let running = state.running.values().map(|(entry, _)| Entry {
            seconds: (now - entry.started_at_ms) as f64 / 1e3,
            ..entry.clone()
        });
        let recent = state.finished.iter().filter(|entry| entry.started_at_ms > now - RETENTION_MS);
        Snapshot {
            running: running.filter(|entry| entry.belongs_to(tenant)).collect(),
            slowest: recent.filter(|entry| entry.belongs_to(tenant)).cloned().collect(),
        }
    }

    /// Cancels a running query. If `tenant` is given, the query must belong to that tenant.
    ///
    /// # Errors
    /// Returns `NotFound` if no such query is running.
    pub(crate) fn cancel(&self, tenant: Option<&TenantId>, id: u64) -> Result<(), Error> {
        let mut state = self.0.lock();
        let query = state.running.get_mut(&id).filter(|(entry, _)| entry.belongs_to(tenant));
        let Some((_, cancel)) = query else {
            let text = format!("query {id} is not running in this process; it may have finished");
            return Err(Error::new(ErrorKind::NotFound, text));
        };
        // `send` consumes the sender. Swap in a dummy sender, because the entry must stay in the
        // list until the query has stopped.
        let _ = std::mem::replace(cancel, oneshot::channel().0).send(());
        Ok(())
    }
}
