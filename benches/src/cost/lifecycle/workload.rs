//! Defines the parts of the benchmark and their samples.

use std::ops::RangeInclusive;
use std::time::Duration;

use varve_model::WINDOW_MS;

use super::Params;
use crate::clock::{HOUR_MS, start_of_yesterday_ms};
use crate::load::backlog::Backlog;
use crate::load::cluster::{self, LoadPlan};
use crate::load::kube::{ClusterSpec, POD_SERIES};
use crate::load::pushed::{self, Format};

pub(super) const CONNECTIONS: usize = 10;
/// Factor by which the parts with expensive samples have fewer series.
pub(super) const SMALL_PART_DIVISOR: u32 = 5;
/// Scrape interval, in milliseconds.
pub(super) const INTERVAL_MS: i64 = 60_000;
/// Length of a *period*, the time range of the samples between two seals, in milliseconds.
const PERIOD_MS: i64 = 10 * INTERVAL_MS;
const MIN_SEAL_INTERVAL: Duration = Duration::from_millis(300);

/// A part of the benchmark that can run separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(super) enum Part {
    /// One replica.
    Single,
    /// Three replicas.
    Replicas,
    /// Two senders of the same series, which scrape a third of an interval apart.
    HaPair,
    /// Requests of 100 samples.
    SmallRequests,
    /// A restart after kill -9, just before the last seal of a two-hour window.
    Restart,
    /// OTLP instead of remote write.
    Otlp,
    /// One additional native histogram per float series.
    Histograms,
    /// Series that each have their own timestamps.
    Unshared,
}

impl Part {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Single => "One replica",
            Self::Replicas => "Three replicas",
            Self::HaPair => "HA pairs",
            Self::SmallRequests => "Requests of 100 samples",
            Self::Restart => "Restart before the last seal of a window",
            Self::Otlp => "OTLP",
            Self::Histograms => "Native histograms in half of the series",
            Self::Unshared => "Unshared timestamps",
        }
    }

    pub(super) fn is_compared_with_victoria(self) -> bool {
        matches!(self, Self::Single | Self::Replicas | Self::SmallRequests)
    }

    /// Returns the divisor of the series count, and a generous estimate of the time to ingest one
    /// period, in microseconds per float series.
    fn size(self) -> (u32, u64) {
        match self {
            Self::Single | Self::Restart => (1, 25),
            Self::Replicas | Self::HaPair => (1, 45),
            Self::Unshared => (SMALL_PART_DIVISOR, 40),
            Self::SmallRequests | Self::Otlp | Self::Histograms => (SMALL_PART_DIVISOR, 100),
        }
    }
}

/// The samples of one part.
pub(super) struct Workload {
    pub(super) part: Part,
    pub(super) plan: LoadPlan,
    /// The seal interval of Varve's first attempt.
    pub(super) seal_interval: Duration,
    length_ms: i64,
}

impl Workload {
    pub(super) fn new(params: &Params, part: Part) -> Self {
        let (divisor, micros) = part.size();
        let series = params.series / divisor;
        let estimate = Duration::from_micros(micros * u64::from(series)).max(MIN_SEAL_INTERVAL);
        let seal_interval = params.seal_interval_ms.map_or(estimate, Duration::from_millis);
        let length_ms = i64::from(params.hours) * HOUR_MS;
        let length_ms = if part == Part::Restart { length_ms.min(WINDOW_MS) } else { length_ms };
        let spec = ClusterSpec {
            pods: series.div_ceil(POD_SERIES as u32),
            seed: 1,
            // Only complete days get rollups, and an older day may also be merged into its week. A
            // sample at midnight would belong to the previous day.
            start_ms: start_of_yesterday_ms() + 1,
            interval_ms: INTERVAL_MS,
            jitter_ms: 0,
            churn: 0.1,
            rollout: None,
            replica: (part == Part::HaPair).then_some("a"),
        };
        let plan = LoadPlan {
            spec,
            scrapes: (length_ms / INTERVAL_MS) as u64,
            request_samples: if part == Part::SmallRequests { 100 } else { 2000 },
            connections: CONNECTIONS,
            native: if part == Part::Histograms { 1.0 } else { 0.0 },
        };
        Self { part, plan, seal_interval, length_ms }
    }

    /// Returns all requests.
    pub(super) fn backlog(&self) -> Backlog {
        let feeds = match self.part {
            Part::HaPair => cluster::ha_pair_feeds(&self.plan),
            Part::Otlp => pushed::feeds(&self.plan, Format::Otlp),
            Part::Unshared => pushed::feeds(&self.plan, Format::Unshared),
            _ => cluster::feeds(&self.plan),
        };
        Backlog::new(feeds, CONNECTIONS)
    }

    /// Returns the numbers of the periods.
    pub(super) fn periods(&self) -> RangeInclusive<i64> {
        1..=self.length_ms / PERIOD_MS
    }

    /// Returns the exclusive end of a period, in Unix milliseconds.
    pub(super) fn end_ms(&self, period: i64) -> i64 {
        self.plan.spec.start_ms + period * PERIOD_MS
    }

    /// Returns whether Varve ships after a period. It ships at least twice, so that it has blocks
    /// to compact.
    pub(super) fn ships_after(&self, period: i64) -> bool {
        let elapsed_ms = period * PERIOD_MS;
        elapsed_ms == self.length_ms || elapsed_ms % WINDOW_MS.min(self.length_ms / 2) == 0
    }

    /// Returns the number of samples that a server may store after it has acknowledged `sent`.
    pub(super) fn expected_samples(&self, sent: u64) -> RangeInclusive<u64> {
        match self.part {
            // Deduplication is not exact at the start and the end of a series.
            Part::HaPair => sent * 49 / 100..=sent * 55 / 100,
            _ => sent..=sent,
        }
    }
}
