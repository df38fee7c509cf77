//! Finds the periods that a sender has not delivered.
//!
//! Prometheus writes five series about each scrape, even if the scrape fails, and ends them with stale
//! markers. A hole in one of them is therefore a loss. The series of different targets use different
//! queues, so the holes also show the loss of one queue. The sender table determines up to which time
//! the stored series are searched. `docs/design/ha-pairs.md` gives the
//! reasons.

mod holes;
mod list;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::timeout;
use varve_cluster::{MajorityView, Pool};
use varve_model::date::CivilTime;
use varve_model::{
    DAY_MS, Deletion, Error, ErrorKind, METRIC_NAME, SCRAPE_REPORTS, Series, TimeRange,
};
use varve_wire::v1;

use self::holes::{Hole, Span};
pub(crate) use self::list::GapList;
use self::list::{Gap, State};
use crate::monitor::OWNERSHIP_KEY;
use crate::server_checks::{ServerState, take_turn};
use crate::stored_series::{StoredSeries, any_of};
use crate::table::{Replica, SenderId};
use crate::{Options, SenderMonitor, rpc};

/// The time around a hole that is read to learn the scrape interval. Successive searches overlap by this
/// time, so they also find the holes of a queue that lags.
const CONTEXT_MS: i64 = 10 * 60_000;
/// Maximum number of open gaps of one server that are checked in one check interval.
const MAX_OPEN_CHECKS: usize = 4;
/// Time for which gaps are reported if the tenant accepts no out-of-order samples. An import can still
/// fill them.
const IMPORT_WINDOW_MS: i64 = DAY_MS;
/// Length of a range from which only `up` is read, which makes the read five times smaller.
const LONG_RANGE_MS: i64 = 2 * 3_600_000;
/// Number of check intervals between two reads of the deletions for the open gaps.
const CHECKS_PER_DELETION_READ: i64 = 10;
/// Timeout for reading the deletions. Gaps must be reported even if the bucket is unavailable.
const DELETIONS_TIMEOUT: Duration = Duration::from_secs(2);

/// The periods in which the cluster may have lost stored samples of a server.
#[derive(Default)]
struct Losses {
    periods: Vec<TimeRange>,
    /// The time of the server's first write request, if it is known.
    first_write_ms: Option<i64>,
}

impl Losses {
    /// Returns the earliest time that a search reads to find the gaps that end after `oldest_ms`.
    fn earliest_ms(&self, oldest_ms: i64) -> i64 {
        let starts = self.periods.iter().map(|loss| loss.start).filter(|ms| *ms > i64::MIN);
        starts.fold(oldest_ms, i64::min).saturating_sub(CONTEXT_MS)
    }
}

/// The result of reading the series of a server in one range.
#[derive(Default)]
struct Search {
    /// The holes, sorted by time.
    holes: Vec<Hole>,
    /// The start of the next search, or `None` if there is no series.
    resume_ms: Option<i64>,
    spans: Vec<Span>,
    /// The deleted periods of all series.
    deleted: BTreeSet<TimeRange>,
}

impl Search {
    /// Adds a series that was read up to `end_ms`. A deleted period is not a hole.
    fn add(&mut self, series: &Series, end_ms: i64, deleted: &[Deletion]) {
        let Some(newest_ms) = series.floats.times.last() else { return };
        let ((found, resume_ms), recent_ms) = (holes::find(series), end_ms - CONTEXT_MS);
        let resume_ms = resume_ms.filter(|_| *newest_ms > recent_ms).unwrap_or(recent_ms);
        self.resume_ms = Some(resume_ms.min(self.resume_ms.unwrap_or(recent_ms)));
        let deleted = deleted.iter().filter(|at| at.matches(&series.labels));
        let deleted: Vec<_> = deleted.map(|at| at.range).collect();
        for hole in found {
            if !deleted.iter().any(|range| range.overlaps(&hole.range)) {
                holes::insert(&mut self.holes, hole);
            }
        }
        self.spans.extend(Span::of(series));
        self.deleted.extend(deleted);
    }

    /// Adds the lost periods of `range` that no series crosses. A loss also removes stale markers and
    /// first samples, so the targets may have changed in it, or the server may have started.
    fn add_losses(&mut self, losses: &Losses, range: TimeRange) {
        let mut spans = std::mem::take(&mut self.spans);
        let is_first =
            |ms: &i64| range.contains(*ms) && spans.iter().all(|at| at.range.start > *ms);
        if let Some(ms) = losses.first_write_ms.filter(is_first) {
            spans.push(Span { range: TimeRange::new(ms, ms), interval_ms: None });
        }
        for hole in holes::between(spans) {
            let overlaps = |period: &TimeRange| period.overlaps(&hole.range);
            if losses.periods.iter().any(overlaps) && !self.deleted.iter().any(overlaps) {
                holes::insert(&mut self.holes, hole);
            }
        }
    }

    /// Searches the scrape reports, or some other metrics of a sender that has none. Also returns whether
    /// all samples were available.
    async fn run(
        stored: &StoredSeries,
        range: TimeRange,
        deleted: &[Deletion],
        losses: &Losses,
    ) -> Result<(Self, bool), Error> {
        let is_read = |name: &&str| *name == "up" || range.end - range.start < LONG_RANGE_MS;
        let (mut search, reports) =
            (Self::default(), any_of(METRIC_NAME, SCRAPE_REPORTS.into_iter().filter(is_read))?);
        let mut is_complete = stored
            .read(vec![reports], range, |series| search.add(series, range.end, deleted))
            .await?;
        if search.resume_ms.is_none() {
            let names = stored.label_values(METRIC_NAME, range, SCRAPE_REPORTS.len()).await?;
            let others = any_of(METRIC_NAME, names.iter().map(String::as_str))?;
            is_complete &= names.is_empty()
                || stored
                    .read(vec![others], range, |series| search.add(series, range.end, deleted))
                    .await?;
        }
        search.add_losses(losses, range);
        Ok((search, is_complete))
    }
}

impl SenderMonitor {
    /// Searches for new gaps and checks the known gaps, as far as these steps are due. Returns whether the
    /// search was due.
    pub(crate) async fn check_gaps(
        &self,
        id: &SenderId,
        replicas: &[Replica],
        stored: &StoredSeries,
    ) -> Result<bool, Error> {
        let (now, interval_ms) = (self.deps.clock.now_ms(), self.check_interval_ms());
        let window_ms = self.deps.tenant_settings.out_of_order_window_ms(&stored.tenant);
        let oldest_ms =
            now.saturating_sub(if window_ms == 0 { IMPORT_WINDOW_MS } else { window_ms });
        let mut periods = self.deps.tenant_settings.lost_periods(&stored.tenant);
        periods.retain(|loss| loss.end > oldest_ms);
        let first_write_ms = replicas.iter().map(|replica| replica.first_ms).min();
        let losses = Losses { periods, first_write_ms };
        let plan = |server: &mut ServerState| {
            server.gaps.expire(oldest_ms);
            let is_due = take_turn(&mut server.scanned_ms, interval_ms, now);
            let range =
                is_due.then(|| server.gaps.search_range(replicas, &losses.periods, now)).flatten();
            let suspected = server.gaps.due(State::Suspected, now - interval_ms / 3, usize::MAX);
            let open = server.gaps.due(State::Open, now, if is_due { MAX_OPEN_CHECKS } else { 0 });
            (is_due, range, suspected, open)
        };
        let (is_due, range, suspected, open) = self.with_server(id, plan).unwrap_or_default();
        // A failing search must not keep the known gaps from closing, and the reverse.
        let checked = self.check_known_gaps(id, stored, (suspected, open), &losses).await;
        if let Some(TimeRange { start, end }) =
            range.filter(|range| range.end > range.start.max(oldest_ms))
        {
            let range = TimeRange::new(start.max(losses.earliest_ms(oldest_ms)), end);
            let (Search { mut holes, resume_ms, .. }, _) =
                Search::run(stored, range, &[], &losses).await?;
            holes.retain(|hole| hole.range.end > oldest_ms);
            if let Some(resume_ms) = resume_ms {
                let rest = TimeRange::new(resume_ms, end);
                self.with_server(id, |server| {
                    server.gaps.record_search(replicas, rest, holes, now);
                    server.gaps.record_losses(&losses.periods, end);
                });
            }
        }
        checked?;
        let sent_until =
            replicas.iter().filter(|at| !at.is_down).map(|at| (at.sent_until_ms, &at.name));
        match sent_until.clone().min().zip(sent_until.max()) {
            Some(((slowest_ms, name), (fastest_ms, _)))
                if is_due && fastest_ms.min(now) - slowest_ms > self.options.max_wait.as_ms() =>
            {
                Err(Error::new(
                    ErrorKind::Unavailable,
                    format!("replica {name:?} is far behind the other replicas"),
                ))
            }
            _ => Ok(is_due),
        }
    }

    async fn check_known_gaps(
        &self,
        id: &SenderId,
        stored: &StoredSeries,
        (suspected, open): (Vec<Gap>, Vec<Gap>),
        losses: &Losses,
    ) -> Result<(), Error> {
        let (now, interval_ms) =
            (self.deps.clock.now_ms(), CHECKS_PER_DELETION_READ * self.check_interval_ms());
        let is_due =
            |server: &mut ServerState| take_turn(&mut server.deletions_read_ms, interval_ms, now);
        if !suspected.is_empty() || (!open.is_empty() && self.with_server(id, is_due) == Some(true))
        {
            let read = self.deps.tenant_settings.past_deletions(&stored.tenant);
            if let Ok(Ok(deletions)) = timeout(DELETIONS_TIMEOUT, read).await {
                self.with_server(id, |server| server.deletions = deletions.into());
            }
        }
        let deleted =
            self.with_server(id, |server| Arc::clone(&server.deletions)).unwrap_or_default();
        for gap in suspected.into_iter().chain(open) {
            let range =
                TimeRange::new(gap.range().start - CONTEXT_MS, gap.range().end + CONTEXT_MS);
            let (search, is_complete) = Search::run(stored, range, &deleted, losses).await?;
            let (holes, now) = (is_complete.then_some(search.holes), self.deps.clock.now_ms());
            self.with_server(id, |server| server.gaps.record_check(gap, holes, now));
        }
        Ok(())
    }

    /// Returns the gaps of a sender from this node's state. Handles the `Gaps` RPC.
    pub fn local_gaps(&self, sender: &v1::Sender) -> v1::SenderGaps {
        let (owner, id) = (self.owner.lock(), SenderId::new(sender).without_replica());
        let server = owner.as_ref().and_then(|owner| owner.servers.get(&id));
        server.map(|server| server.gaps.repairable()).unwrap_or_default()
    }

    /// Dismisses the gaps that overlap a period of `sender.gaps`, acting as the owner, and saves the state.
    /// Handles the `DismissGaps` RPC.
    ///
    /// # Errors
    /// Returns `NotFound` if there is no such gap.
    pub fn dismiss_local_gaps<'a>(
        &'a self,
        sender: &'a v1::Sender,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.local_senders().await;
            self.take_over().await;
            let (id, mut has_matched) = (SenderId::new(sender).without_replica(), false);
            if let Some(server) = self.owner.lock().as_mut().and_then(|at| at.servers.get_mut(&id))
            {
                for period in &sender.gaps {
                    has_matched |=
                        server.gaps.dismiss(TimeRange::new(period.start_ms, period.end_ms));
                }
            }
            if !has_matched {
                return Err(Error::new(
                    ErrorKind::NotFound,
                    "the sender has no gap in this time range",
                ));
            }
            self.save(true);
            self.deps.store.flush().await;
            Ok(())
        })
    }
}

/// Returns the gaps of `sender` from the owner among the `rulers`. `local` is the monitor of this process,
/// if it has the ruler role.
///
/// # Errors
/// Returns `Unavailable` if there is no ruler, or if the owner does not respond.
pub async fn gaps_of(
    sender: v1::Sender,
    rulers: Option<MajorityView>,
    local: Option<&SenderMonitor>,
    pool: &Pool,
) -> Result<v1::SenderGaps, Error> {
    match (rulers.as_ref().and_then(|view| view.members.remote_owner(OWNERSHIP_KEY)), local) {
        (Some(owner), _) => rpc::gaps(pool, owner, sender).await,
        (None, Some(monitor)) => Ok(monitor.local_gaps(&sender)),
        (None, None) => Err(Error::new(
            ErrorKind::Unavailable,
            "failed to list gaps: no process with the ruler role is running",
        )),
    }
}

/// Returns the problems for the gaps of a server, and for a search that keeps failing.
pub(crate) fn problems(
    id: &SenderId,
    server: &ServerState,
    options: &Options,
) -> impl Iterator<Item = v1::ClusterProblem> {
    let (name, tenant) = (id.describe_server(), &id.tenant);
    let longest = server.gaps.reported().max_by_key(|gap| gap.end_ms - gap.start_ms);
    let gaps = longest.map(|v1::Gap { start_ms, end_ms }| {
        let [start, end] = [start_ms, end_ms].map(|ms| CivilTime::from_unix(ms.div_euclid(1_000)));
        let count = match server.gaps.reported().count() {
            1 => "a gap".to_owned(),
            count => format!("{count} gaps, the longest"),
        };
        // A restart of Prometheus leaves a gap that is too short for `SenderDown`.
        let is_notice = end_ms - start_ms < options.down_after.as_ms();
        v1::ClusterProblem {
            summary: format!("the samples of {name} have {count} from {start}Z to {end}Z"),
            impact: "queries and rule results lack samples in this period".to_owned(),
            remedy: format!("run `varve tools repair` beside the sender, or dismiss the gap if the sender was down (tenant {tenant})"),
            group: if is_notice { "senders have short gaps" } else { "senders have gaps" }.to_owned(),
            is_notice,
            ..v1::ClusterProblem::default()
        }
    });
    let failure = server
        .failure
        .as_ref()
        .filter(|(period, _)| period.end - period.start >= options.down_after.as_ms());
    gaps.into_iter().chain(failure.map(|(_, error)| v1::ClusterProblem {
        summary: format!("failed to search the samples of {name} for gaps: {error}"),
        impact: "new gaps are reported late".to_owned(),
        remedy: format!(
            "check the sender's lag on the Senders page, and that queries succeed (tenant {tenant})"
        ),
        group: "senders cannot be searched for gaps".to_owned(),
        ..v1::ClusterProblem::default()
    }))
}
