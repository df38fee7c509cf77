//! One entry of the sender table: a Prometheus server, one replica of an HA pair, or one shard.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use varve_service::LabelOrigin;
use varve_wire::v1;

use super::Timing;
use super::delivery::Delivery;
use super::series::SeriesSample;
use crate::rate_history::RateHistory;

/// Time for which a sender must have written to count as long-lived.
const LONG_LIVED_MS: i64 = 3_600_000;
/// Maximum interval between checks of the origin of a sender's `cluster` label.
const ORIGIN_CHECK_INTERVAL_MS: i64 = 5 * 60_000;
/// Time for which a refusal counts as recent.
const RECENT_REFUSAL_MS: i64 = 5 * 60_000;

/// The tenant and external labels that identify a sender.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct SenderId {
    pub(crate) tenant: String,
    pub(crate) cluster: String,
    pub(crate) prometheus: String,
    pub(crate) replica: String,
}

impl SenderId {
    pub(crate) fn new(sender: &v1::Sender) -> Self {
        let owned = [&sender.tenant, &sender.cluster, &sender.prometheus, &sender.replica];
        let [tenant, cluster, prometheus, replica] = owned.map(String::clone);
        Self { tenant, cluster, prometheus, replica }
    }

    /// Returns the labels that the replicas and shards of one Prometheus share.
    pub(crate) fn server(&self) -> (&str, &str) {
        (&self.cluster, &self.prometheus)
    }

    /// Returns the ID that the replicas and shards of one Prometheus share.
    pub(crate) fn without_replica(&self) -> Self {
        Self { replica: String::new(), ..self.clone() }
    }

    /// Returns whether the sender has a `cluster` or `prometheus` label. Any other sender may be a
    /// one-off test.
    pub(crate) fn is_identified(&self) -> bool {
        self.server() != ("", "")
    }

    pub(crate) fn to_proto(&self) -> v1::Sender {
        let Self { tenant, cluster, prometheus, replica } = self.clone();
        v1::Sender { tenant, cluster, prometheus, replica, ..v1::Sender::default() }
    }

    /// Returns the name for an operator, such as `Prometheus "k8s" in cluster "eu"`.
    pub(crate) fn describe_server(&self) -> String {
        match self.server() {
            ("", "") => "a sender without external labels".to_owned(),
            (cluster, "") => format!("cluster {cluster:?}"),
            ("", prometheus) => format!("Prometheus {prometheus:?}"),
            (cluster, prometheus) => format!("Prometheus {prometheus:?} in cluster {cluster:?}"),
        }
    }

    /// Returns the name like [`Self::describe_server`], including the replica or shard.
    pub(crate) fn describe(&self) -> String {
        match self.replica.as_str() {
            "" => self.describe_server(),
            replica => format!("{} (replica {replica:?})", self.describe_server()),
        }
    }
}

/// The statistics and the progress of a sender, accumulated over all distributors.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sender {
    /// Timestamp of the newest sample.
    pub(crate) newest_ms: i64,
    /// Time of the first reported write request, or 0 if release 0.1.0 has saved the sender.
    pub(super) first_ms: i64,
    /// Time of the last write request.
    pub(crate) seen_ms: i64,
    /// The time since `seen_ms` in which the sender could not have been observed.
    unmonitored_ms: i64,
    /// Time of the last write that failed because Varve was unavailable.
    pub(super) failed_ms: i64,
    /// Time of the last poll that showed new samples.
    pub(super) advanced_ms: i64,
    samples: u64,
    /// Number of refused samples by reason.
    refused: BTreeMap<String, u64>,
    last_refusal: String,
    /// Time of the last poll that reported newly refused samples.
    #[serde(skip)]
    refused_ms: Option<i64>,
    #[serde(skip)]
    pub(super) history: RateHistory,
    /// The origin of the `cluster` label, or `None` if it is not known yet.
    pub(super) origin: Option<LabelOrigin>,
    /// The times of this process's first and last check of `origin`.
    #[serde(skip)]
    pub(super) origin_checked_ms: Option<(i64, i64)>,
    pub(super) properties: Properties,
    pub(super) sample: SeriesSample,
    pub(crate) delivery: Delivery,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Properties {
    /// Whether the series arrive repeatedly and in requests of their own, unlike the series of an
    /// exporter.
    pub(super) is_independent: bool,
    /// Whether a request has had series of this and of another sender.
    shares_requests: bool,
    /// Whether all series have ended with stale markers.
    pub(super) has_ended: bool,
}

/// The sample counter and the refusal counters of a sender at one distributor.
pub(super) type Counters = (u64, BTreeMap<String, u64>);

impl Sender {
    pub(super) fn new(first_ms: i64) -> Self {
        Self { first_ms, ..Self::default() }
    }

    /// Returns whether the entry represents a sender. Distributors also report one entry for each
    /// `cluster` label that an exporter has set, and for targets that were removed on purpose.
    pub(crate) fn is_sender(&self) -> bool {
        let Properties { is_independent, has_ended, .. } = self.properties;
        (self.origin != Some(LabelOrigin::Exporter) || is_independent) && !has_ended
    }

    pub(super) fn expects_samples(&self) -> bool {
        !self.properties.has_ended && !self.delivery.is_replaced
    }

    /// Returns whether new samples have arrived within the sender's shortest interval.
    pub(super) fn is_delivering(&self, now: i64, timing: Timing) -> bool {
        now - self.advanced_ms <= timing.normal_delay + self.sample.intervals().min().unwrap_or(0)
    }

    pub(super) fn is_long_lived(&self) -> bool {
        self.seen_ms - self.first_ms >= LONG_LIVED_MS
    }

    /// Returns whether the sender is a job, such as a load test, that is expected to end.
    pub(crate) fn is_short_lived_job(&self, id: &SenderId) -> bool {
        id.prometheus.is_empty()
            && self.origin.is_some_and(|origin| origin != LabelOrigin::Scraper)
            && !self.is_long_lived()
    }

    /// Returns whether an expected sample is missing, and no request has arrived for
    /// `sender_down_after`. Only monitored time up to `observed_ms` counts.
    pub(super) fn is_down(&self, observed_ms: i64, timing: Timing) -> bool {
        self.remaining_silence_ms(observed_ms, timing) < 0
    }

    fn remaining_silence_ms(&self, time_ms: i64, timing: Timing) -> i64 {
        let limit = timing.down_after.max(self.max_pause_ms(timing));
        limit - (time_ms - self.seen_ms - self.unmonitored_ms)
    }

    /// Returns the longest time between two requests of a healthy sender.
    fn max_pause_ms(&self, timing: Timing) -> i64 {
        self.sample.intervals().min().unwrap_or(0).saturating_add(2 * timing.normal_delay)
    }

    /// Excludes a period without polls from the sender's silence. A sender that was not down before
    /// also gets time for its retry backoff. It gets at least one interval, because a crash can lose
    /// the record of its last request.
    pub(super) fn discount_outage(&mut self, period: Range<i64>, timing: Timing) {
        let start_ms = period.start.max(self.seen_ms);
        if period.end > start_ms {
            let remaining_ms = self.remaining_silence_ms(start_ms, timing);
            let allowance_ms = self.max_pause_ms(timing).max(timing.down_after / 2);
            let backoff_ms = if remaining_ms < 0 { 0 } else { allowance_ms - remaining_ms };
            self.unmonitored_ms += period.end - start_ms + backoff_ms.max(0);
        }
    }

    /// Returns whether the origin is not final and new samples may have changed it. The interval
    /// between checks doubles, starting at one poll.
    pub(super) fn is_origin_check_due(&self, now: i64) -> bool {
        self.origin != Some(LabelOrigin::Scraper)
            && self.origin_checked_ms.is_none_or(|(first, last)| {
                let may_have_changed = self.seen_ms > last || first == last;
                may_have_changed && now - last >= ORIGIN_CHECK_INTERVAL_MS.min(last - first)
            })
    }

    /// Adds the increase of one distributor's counters since its previous report, and returns the
    /// number of samples that are known to be recent.
    pub(super) fn count(&mut self, report: &v1::Sender, before: Option<Counters>, now: i64) -> u64 {
        // A first report counts all samples and refusals since the distributor started.
        let is_recent = before.is_some();
        let (samples_before, refused_before) = before.unwrap_or_default();
        // A counter that has decreased was reset by a restart of the distributor.
        let increase = |now: u64, before: u64| if now < before { now } else { now - before };
        for (reason, count) in &report.refused {
            let new = increase(*count, refused_before.get(reason).copied().unwrap_or(0));
            if new > 0 {
                self.last_refusal.clone_from(&report.last_refusal);
                self.refused_ms =
                    (is_recent || self.seen_ms == 0).then_some(now).or(self.refused_ms);
            }
            *self.refused.entry(reason.clone()).or_default() += new;
        }
        let new = increase(report.samples, samples_before);
        self.samples += new;
        if is_recent { new } else { 0 }
    }

    /// Records the times and the series in the reports of all distributors that know the sender.
    pub(super) fn observe(&mut self, reports: &[v1::Sender], now: i64, timing: Timing) {
        let interval_ms = self.sample.intervals().min();
        let (reported, mut has_advanced) = self.sample.record(reports, now, timing);
        for report in reports {
            has_advanced |= report.newest_ms > self.newest_ms;
            self.newest_ms = self.newest_ms.max(report.newest_ms);
            if report.seen_ms > self.seen_ms {
                (self.seen_ms, self.unmonitored_ms) = (report.seen_ms, 0);
            }
            self.failed_ms =
                self.failed_ms.max(report.progress.as_ref().map_or(0, |p| p.failed_ms));
            self.properties.shares_requests |= !report.writes_alone;
        }
        if has_advanced {
            // The time in which the whole sender was silent ends no series.
            let longest = interval_ms.unwrap_or(0).saturating_add(timing.normal_delay);
            let elapsed_ms = (now - self.advanced_ms).clamp(0, longest);
            let is_on_time = self.delivery.reached_ms >= now - timing.normal_delay;
            self.sample.age(&reported, (now, elapsed_ms), is_on_time, timing);
            self.advanced_ms = now;
            let properties = &mut self.properties;
            properties.is_independent |= interval_ms.is_some();
            properties.is_independent &= !properties.shares_requests;
            properties.has_ended = self.sample.has_ended(timing);
        }
    }

    /// Returns the entry of the sender list.
    pub(super) fn status(&self, id: &SenderId, down: bool, now: i64) -> v1::Sender {
        v1::Sender {
            newest_ms: self.newest_ms,
            seen_ms: self.seen_ms,
            samples: self.samples,
            refused: self.refused.clone().into_iter().collect(),
            last_refusal: self.last_refusal.clone(),
            recently_refused: self.refused_ms.is_some_and(|at| now - at < RECENT_REFUSAL_MS),
            rate: self.history.recent_rate(),
            rate_history: self.history.rates(),
            down,
            ..id.to_proto()
        }
    }
}
