//! The statistics and the progress of every sender. All times are in milliseconds.

mod delivery;
mod limit;
mod outage;
mod progress;
#[cfg(test)]
mod progress_tests;
mod sender;
mod series;
mod servers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use varve_model::TenantId;
use varve_service::{LabelOrigin, Progress};
use varve_wire::v1;

use self::outage::PollTimes;
use self::sender::Counters;
pub(crate) use self::sender::{Sender, SenderId};
pub(crate) use self::servers::Replica;
use crate::Options;
use crate::rpc::Poll;
use crate::saved::SavedState;

/// Time without samples after which a sender is no longer tracked.
const FORGET_AFTER_MS: i64 = 7 * 86_400_000;
/// Time for which the counters of a distributor are kept after its last report.
const COUNTER_RETENTION_MS: i64 = 3_600_000;
/// Time without a poll after which this process may have missed an outage.
const MAX_POLL_GAP_MS: i64 = 15_000;

/// The durations that follow from the settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// The delay with which a healthy sender delivers a sample at most: 30 s by default.
    pub(crate) normal_delay: i64,
    pub(crate) down_after: i64,
    pub(crate) max_wait: i64,
    pub(crate) query_offset: i64,
}

impl Timing {
    /// Returns the lag from which a sender delays rules.
    fn max_lag(self) -> i64 {
        self.query_offset.max(self.normal_delay)
    }
}

impl From<&Options> for Timing {
    fn from(options: &Options) -> Self {
        let (down_after, max_wait) = (options.down_after.as_ms(), options.max_wait.as_ms());
        let query_offset = options.query_offset.as_ms();
        Self { normal_delay: down_after / 10, down_after, max_wait, query_offset }
    }
}

type Entry<'a> = (&'a SenderId, &'a mut Sender);

/// The senders of all tenants.
pub(crate) struct SenderTable {
    timing: Timing,
    /// Time of the last poll to which all distributors responded. Silence is known up to this time.
    observed_ms: i64,
    /// Time of the last poll, which may precede the start of this process.
    pub(crate) polled_ms: i64,
    /// Whether this process has polled.
    has_polled: bool,
    senders: BTreeMap<SenderId, Sender>,
    /// Senders that were forgotten on request, with the time of the request. Distributors keep
    /// reporting these senders until they restart.
    forgotten: BTreeMap<SenderId, i64>,
    /// The time and the counters of each distributor's last report, by distributor address.
    counters: HashMap<String, (i64, HashMap<SenderId, Counters>)>,
}

impl SenderTable {
    /// Creates the table that the owner has saved.
    pub(crate) fn new(saved: SavedState, timing: Timing) -> Self {
        let observed_ms = saved.observed_ms.unwrap_or(saved.saved_ms);
        let mut senders: BTreeMap<SenderId, Sender> = saved.senders.into_iter().collect();
        // Release 0.2.0 saves no progress.
        for sender in senders.values_mut().filter(|sender| sender.advanced_ms == 0) {
            (sender.advanced_ms, sender.delivery.missing_ms) = (sender.seen_ms, sender.newest_ms);
            sender.delivery.reached_ms = sender.newest_ms.saturating_add(2 * timing.normal_delay);
        }
        Self {
            timing,
            observed_ms,
            polled_ms: saved.polled_ms.unwrap_or(observed_ms),
            has_polled: false,
            senders,
            forgotten: saved.forgotten.into_iter().collect(),
            counters: HashMap::new(),
        }
    }

    /// Returns the table in its saved form, without alerts.
    pub(crate) fn to_saved(&self) -> SavedState {
        SavedState {
            observed_ms: Some(self.observed_ms),
            polled_ms: Some(self.polled_ms),
            senders: self.senders.clone().into_iter().collect(),
            forgotten: self.forgotten.clone().into_iter().collect(),
            ..SavedState::default()
        }
    }

    /// Records a poll, and returns the progress of the senders.
    ///
    /// Silence counts only if all distributors have responded, and only for the time in which at
    /// least one of them was running and reachable.
    pub(crate) fn record_poll(&mut self, Poll { reports, failures }: Poll, now: i64) -> Progress {
        let polled_since = reports.iter().map(|(_, report)| report.polled_since_ms).min();
        let previous = self.polled_ms;
        let follows_gap = !self.has_polled || now - previous > MAX_POLL_GAP_MS;
        let follows_outage = polled_since.is_none_or(|since_ms| follows_gap && since_ms > previous);
        self.record_reports(reports, now);
        (self.polled_ms, self.has_polled) = (now, true);
        if let Some(since_ms) = polled_since.filter(|_| failures.is_empty()) {
            for sender in self.senders.values_mut() {
                sender.discount_outage(self.observed_ms..since_ms, self.timing);
            }
            self.observed_ms = now;
        }
        self.progress(PollTimes { previous, now, follows_outage })
    }

    fn record_reports(&mut self, reports: Vec<(String, v1::SendersResponse)>, now: i64) {
        // The reports of each sender, and the number of its new samples.
        let mut by_sender = HashMap::<SenderId, (Vec<v1::Sender>, u64)>::new();
        for (distributor, response) in reports {
            let (_, mut before) = self.counters.remove(&distributor).unwrap_or_default();
            let mut counters = HashMap::new();
            for report in response.senders {
                let id = SenderId::new(&report);
                let refused = report.refused.clone().into_iter().collect();
                counters.insert(id.clone(), (report.samples, refused));
                if !self.is_forgotten(&id, report.seen_ms) {
                    let sender = self.senders.entry(id.clone());
                    let sender = sender.or_insert_with(|| Sender::new(report.seen_ms));
                    let new = sender.count(&report, before.remove(&id), now);
                    let (reports, samples) = by_sender.entry(id).or_default();
                    reports.push(report);
                    *samples += new;
                }
            }
            self.counters.insert(distributor, (now, counters));
        }
        let elapsed_ms = if self.has_polled { now - self.polled_ms } else { 0 };
        for (id, sender) in &mut self.senders {
            let (reports, samples) = by_sender.remove(id).unwrap_or_default();
            let has_ended =
                sender.is_short_lived_job(id) && sender.is_down(self.observed_ms, self.timing);
            // A distributor still reports the last series of a sender that was replaced.
            if !sender.delivery.is_replaced || reports.iter().any(|at| at.seen_ms > sender.seen_ms)
            {
                sender.observe(&reports, now, self.timing);
            }
            // Each run of a job is short-lived on its own.
            if has_ended && sender.advanced_ms == now {
                sender.first_ms = sender.seen_ms;
            }
            sender.history.record(now, samples, elapsed_ms.max(1) as f64 / 1_000.0);
        }
        self.counters.retain(|_, (at, _)| now - *at < COUNTER_RETENTION_MS);
        self.forgotten.retain(|_, at| now - *at < FORGET_AFTER_MS);
        self.senders.retain(|_, sender| now - sender.seen_ms < FORGET_AFTER_MS);
    }

    fn progress(&mut self, poll: PollTimes) -> Progress {
        let mut tenants = BTreeMap::new();
        let mut entries: Vec<Entry<'_>> = self.senders.iter_mut().collect();
        for entries in entries.chunk_by_mut(|(a, _), (b, _)| a.tenant == b.tenant) {
            let Ok(tenant) = TenantId::new(&entries[0].0.tenant) else { continue };
            tenants.insert(tenant, progress::update(entries, poll, self.observed_ms, self.timing));
        }
        let tracked: BTreeSet<_> =
            self.senders().map(|(id, _)| (&id.tenant, &id.cluster)).collect();
        for (id, at) in self.forgotten.iter().filter(|(id, _)| !id.cluster.is_empty()) {
            if !tracked.contains(&(&id.tenant, &id.cluster))
                && let Ok(tenant) = TenantId::new(&id.tenant)
            {
                let clusters = &mut tenants.entry(tenant).or_default().forgotten;
                let latest = clusters.entry(id.cluster.clone()).or_default();
                *latest = *at.max(latest);
            }
        }
        Progress { valid_until_ms: poll.now + MAX_POLL_GAP_MS, tenants }
    }

    /// Returns the entries that represent senders.
    pub(crate) fn senders(&self) -> impl Iterator<Item = (&SenderId, &Sender)> {
        self.senders.iter().filter(|(_, sender)| sender.is_sender())
    }

    pub(crate) fn senders_of(&self, tenant: &str) -> impl Iterator<Item = (&SenderId, &Sender)> {
        let first = SenderId { tenant: tenant.to_owned(), ..SenderId::default() };
        self.senders.range(first..).take_while(move |(id, _)| id.tenant == tenant)
    }

    /// Returns the tenants that have at least one sender.
    pub(crate) fn tenants(&self) -> BTreeSet<TenantId> {
        let names: BTreeSet<&String> = self.senders.keys().map(|id| &id.tenant).collect();
        names.into_iter().filter_map(|name| TenantId::new(name).ok()).collect()
    }

    pub(crate) fn is_down(&self, sender: &Sender) -> bool {
        sender.is_down(self.observed_ms, self.timing)
    }

    /// Returns the senders of all tenants, and the forgotten senders.
    pub(crate) fn status(&self) -> v1::SendersResponse {
        let senders =
            self.senders().map(|(id, at)| at.status(id, self.is_down(at), self.polled_ms));
        let forgotten = self.forgotten.iter();
        let forgotten = forgotten.map(|(id, at)| v1::Sender { seen_ms: *at, ..id.to_proto() });
        v1::SendersResponse {
            senders: senders.collect(),
            forgotten: forgotten.collect(),
            polled_since_ms: 0,
        }
    }

    /// Returns the facts about the entries that decide which of them are awaited after a crash: the
    /// number of expected series, and whether the sender is on time.
    pub(crate) fn summary(&self) -> Vec<(Option<u32>, bool)> {
        let on_time_ms = self.polled_ms - self.timing.normal_delay;
        let summarize = |sender: &Sender| {
            let series = sender.sample.expected(self.timing).count();
            (series.checked_ilog2(), sender.delivery.reached_ms >= on_time_ms)
        };
        self.senders.values().map(summarize).collect()
    }

    /// Returns the entries whose `cluster` label must be checked, each with the timestamp of its
    /// newest sample. Entries that were never checked come first.
    pub(crate) fn due_origin_checks(&self, now: i64) -> Vec<(SenderId, i64)> {
        let all = self.senders.iter().filter(|(id, _)| !id.cluster.is_empty());
        let mut due: Vec<_> = all.filter(|(_, sender)| sender.is_origin_check_due(now)).collect();
        due.sort_by_key(|(_, sender)| sender.origin_checked_ms.map(|(_, last)| last));
        due.into_iter().map(|(id, sender)| (id.clone(), sender.newest_ms)).collect()
    }

    /// Records the result of an origin check. `None` keeps the previous origin.
    pub(crate) fn set_origin(&mut self, id: &SenderId, origin: Option<LabelOrigin>, now: i64) {
        let Some(sender) = self.senders.get_mut(id) else { return };
        sender.origin_checked_ms = Some((sender.origin_checked_ms.map_or(now, |(at, _)| at), now));
        sender.origin = origin.or(sender.origin);
    }

    /// Returns whether a sender was forgotten and has not written since.
    fn is_forgotten(&self, id: &SenderId, seen_ms: i64) -> bool {
        self.forgotten.get(id).is_some_and(|at| seen_ms <= *at)
    }

    /// Stops tracking the matching senders until they write again. Returns whether there was one.
    pub(crate) fn forget(&mut self, matches: impl Fn(&SenderId) -> bool, now: i64) -> bool {
        let ids: Vec<_> = self.senders.extract_if(.., |id, _| matches(id)).collect();
        let has_matched = !ids.is_empty();
        self.forgotten.extend(ids.into_iter().map(|(id, _)| (id, now)));
        has_matched
    }

    /// Stops tracking the senders that the owner has forgotten, each at the given time.
    pub(crate) fn adopt_forgotten(&mut self, forgotten: Vec<(SenderId, i64)>) {
        for (id, at) in forgotten {
            if self.senders.get(&id).is_some_and(|sender| sender.seen_ms <= at) {
                self.senders.remove(&id);
            }
            let latest = self.forgotten.entry(id).or_default();
            *latest = at.max(*latest);
        }
    }
}
