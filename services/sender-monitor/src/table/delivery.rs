//! Determines how far each sender has delivered its series, whichever replica has sent them.
//!
//! The replicas of an HA pair have the same series, so each replica covers the other. Shards have
//! different series, so a lost shard stays behind.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::series::Series;
use super::{Entry, Sender, Timing};

/// One in this number of series may lack a sample while their sender is not behind.
const LATE_SERIES_RATIO: usize = 8;

/// The progress of a sender as of the last poll.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Delivery {
    /// The timestamp from which more than an eighth of the series lack a sample.
    pub(crate) missing_ms: i64,
    /// `missing_ms` without the samples of other senders.
    pub(super) own_missing_ms: i64,
    /// The timestamp from which seven eighths of the series lack a sample.
    pub(super) reached_ms: i64,
    /// The timestamps that were overdue from all senders, and that this sender has yet to deliver.
    backlog: Range<i64>,
    /// Whether other senders deliver the series in place of this sender.
    pub(crate) is_replaced: bool,
    /// Whether the sender is a short-lived job in a cluster that has, or has had, other senders.
    pub(super) is_auxiliary: bool,
    /// The time since which the sender has delayed rules without being down or recovering.
    pub(crate) behind_since_ms: Option<i64>,
    /// The end of the outage of Varve from which the sender is recovering.
    pub(super) outage_ms: Option<i64>,
    /// The last poll at which the sender was behind together with its whole cluster.
    pub(super) stalled_ms: i64,
    /// The recent overdue values of `missing_ms`, each with the time of its replacement.
    #[serde(skip)]
    recent: VecDeque<(i64, i64)>,
}

impl Delivery {
    /// Returns `missing_ms` as it was at `since_ms`, if the sender had a backlog then.
    pub(super) fn missing_since(&self, since_ms: i64) -> i64 {
        let recent = self.recent.iter().filter(|(_, replaced_ms)| *replaced_ms > since_ms);
        recent.map(|(missing_ms, _)| *missing_ms).fold(self.missing_ms, i64::min)
    }

    /// Returns the timestamp from which rules look for gaps. This sender may still fill a gap that
    /// another replica has left, or may have returned without its backlog after `since_ms`.
    pub(super) fn backlog_since(&self, since_ms: i64) -> i64 {
        self.backlog.clone().next().unwrap_or(i64::MAX).min(self.missing_since(since_ms))
    }

    /// Records a poll.
    fn set(
        &mut self,
        [own_missing_ms, missing_ms, reached_ms]: [i64; 3],
        now: i64,
        timing: Timing,
    ) {
        let since_ms = now - timing.normal_delay;
        // A replica that was far behind its partner before has no backlog to wait for.
        let was_current = own_missing_ms >= missing_ms - timing.down_after;
        if missing_ms < since_ms && was_current {
            self.backlog = self.backlog.clone().next().unwrap_or(missing_ms)..now;
        }
        // The other replica delivers current samples meanwhile, and their pages must not wait long.
        let has_expired = now - self.backlog.end > timing.down_after;
        self.backlog.start = self.backlog.start.max(if has_expired { now } else { own_missing_ms });
        // After the longer time, a group with the default interval sees two samples after a gap.
        let far_behind = 1..since_ms - timing.query_offset;
        let kept_since_ms = match far_behind.contains(&missing_ms) {
            true => since_ms,
            false => far_behind.end - 2 * timing.normal_delay,
        };
        self.recent.retain(|(_, replaced_ms)| *replaced_ms > kept_since_ms);
        if far_behind.contains(&self.missing_ms) {
            self.recent.push_back((self.missing_ms, now));
        }
        (self.missing_ms, self.reached_ms) = (missing_ms, reached_ms);
        self.own_missing_ms = own_missing_ms;
    }
}

/// The samples of one series from all senders.
#[derive(Clone, Copy)]
struct MergedSeries {
    newest: Series,
    /// Whether a sender that is not down delivers the series.
    has_sender: bool,
}

/// Updates the senders that share their tenant, `cluster` and `prometheus` labels. Silence is known up
/// to `observed_ms`.
pub(super) fn update(server: &mut [Entry<'_>], (now, observed_ms): (i64, i64), timing: Timing) {
    let is_down = |sender: &Sender| sender.is_down(observed_ms, timing);
    let mut merged: HashMap<u64, MergedSeries> = HashMap::new();
    for (_, sender) in &*server {
        let is_up = !is_down(sender);
        for (id, series) in &sender.sample.series {
            let entry =
                merged.entry(*id).or_insert(MergedSeries { newest: *series, has_sender: false });
            entry.has_sender |= is_up && !series.has_marker;
            if series.newest_ms > entry.newest.newest_ms {
                entry.newest = *series;
            }
        }
    }
    let running = || server.iter().map(|(_, sender)| &**sender).filter(|sender| !is_down(sender));
    let (is_any_up, level) = (running().next().is_some(), running().map(|s| s.sample.level).max());
    let newest_ms = server.iter().map(|(_, sender)| sender.newest_ms).max().unwrap_or(0);
    // Until a sender's interval is known, use that of its peers, and at least one minute by default.
    let known = server.iter().flat_map(|(_, sender)| sender.sample.intervals()).min();
    let assumed_interval_ms = known.unwrap_or(0).max(2 * timing.normal_delay);

    for (_, sender) in server {
        let mut own: Vec<(u64, &Series)> = sender.sample.expected(timing).collect();
        // Compare only the series that the other senders sample too, if enough of them remain.
        own.sort_by_key(|(id, _)| std::cmp::Reverse(id.trailing_zeros()));
        let shared = own.partition_point(|(id, _)| Some(id.trailing_zeros()) >= level);
        own.truncate(shared.max(LATE_SERIES_RATIO));
        let own: Vec<_> = own.iter().map(|(id, series)| (merged[id], **series)).collect();

        let continued = own.iter().filter(|(at, _)| at.has_sender || at.newest.has_marker).count();
        let is_replaced = is_down(sender) && is_any_up && 2 * continued >= own.len();
        sender.delivery.is_replaced =
            is_replaced || (sender.delivery.is_replaced && is_down(sender));
        if is_replaced {
            // These series would otherwise become late one by one, as the other sender ends them.
            sender.sample.series.retain(|_, series| series.interval_ms == 0);
        }
        let live = own.iter().filter(|(at, _)| !at.newest.has_marker && !is_replaced);
        let (mut own_due, mut due): (Vec<i64>, Vec<i64>) = live
            .map(|(at, own)| (own.due_ms(), at.newest.newest_ms.saturating_add(own.interval_ms)))
            .unzip();
        own_due.sort_unstable();
        due.sort_unstable();
        let quantiles = match (due.len(), due.len() / LATE_SERIES_RATIO) {
            (0, _) => [sender.newest_ms, newest_ms, newest_ms]
                .map(|ms| ms.saturating_add(assumed_interval_ms)),
            (count, eighth) => [own_due[eighth], due[eighth], due[count - 1 - eighth]],
        };
        sender.delivery.set(quantiles, now, timing);
    }
}
