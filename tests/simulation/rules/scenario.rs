//! The description of a schedule: senders, rules and faults.
//!
//! All times are in seconds since the start of the schedule.

use super::rule_files::Rule;

/// The resolution of scrape times and of the oracle.
pub(super) const STEP: i64 = 5;
/// The time of an event that does not happen.
pub(super) const NEVER: i64 = 1 << 40;

/// A half-open time range.
pub(super) type Span = std::ops::Range<i64>;

pub(super) struct Scenario {
    /// The start of the schedule, in milliseconds since the epoch.
    pub(super) origin_ms: i64,
    pub(super) duration: i64,
    /// The number of machines that run only a ruler. With 0, one machine runs all roles.
    pub(super) rulers: usize,
    /// The time between two runs of the machines.
    pub(super) tick: i64,
    pub(super) clusters: Vec<Cluster>,
    pub(super) rules: Vec<Rule>,
    pub(super) incidents: Vec<Incident>,
    pub(super) jobs: Vec<Job>,
    pub(super) faults: Vec<Fault>,
    /// The times at which the rule files are rewritten without changing any result.
    pub(super) edits: Vec<i64>,
}

/// The Prometheus servers with one value of the `cluster` label.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) interval: i64,
    pub(super) shards: usize,
    pub(super) replicas: usize,
    pub(super) queues: usize,
    /// The time from a sample's timestamp to its delivery. It is negative if the clock is fast.
    pub(super) lag: i64,
    /// The time of the first scrape of the first shard.
    pub(super) phase: i64,
    /// The number of series per shard that no rule selects.
    pub(super) fillers: usize,
    /// Whether the fillers are scraped at other times than the series that rules select.
    pub(super) is_staggered: bool,
    /// How far the timestamps of one filler are in the future.
    pub(super) filler_skew: i64,
}

impl Cluster {
    /// Returns whether samples arrive too late for the query offset.
    pub(super) fn lags(&self) -> bool {
        self.lag > 40
    }

    /// Returns the time from which Varve can know the interval and the lag of all series.
    pub(super) fn known_from(&self) -> i64 {
        3 * self.interval + self.lag.max(0) + 60
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Metric {
    /// One series per shard. It is 0 during an incident.
    Up,
    /// One series on the first shard. It ends with a stale marker during an incident.
    Heartbeat,
    /// The error ratio of one SLO, on one shard. It is 1 during an incident.
    Errors(usize),
    /// One series per shard, whose value changes with each scrape.
    Ticks,
    /// A series that no rule selects.
    Filler,
}

/// A period in which a metric of a cluster has its alerting value.
#[derive(Debug)]
pub(super) struct Incident {
    pub(super) cluster: usize,
    pub(super) shard: usize,
    pub(super) metric: Metric,
    pub(super) span: Span,
}

/// A short-lived job with a `cluster` label. Its series ends without a stale marker.
#[derive(Debug)]
pub(super) struct Job {
    /// The value of the label. It may have no servers.
    pub(super) cluster: usize,
    pub(super) span: Span,
}

#[derive(Debug)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) span: Span,
    /// The seconds of backlog that a sender delivers per second after the fault.
    pub(super) drain_speed: i64,
    pub(super) loss: Loss,
}

/// The servers that restart at the end of a fault, and so discard their backlogs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    None,
    /// The first replica of each pair.
    FirstReplica,
    AllReplicas,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// A part of a cluster cannot send. An operator may remove the sender at `removed_at`.
    Cut { cluster: usize, part: Part, removed_at: i64 },
    /// The last shard ends without stale markers, and the first shard continues its series.
    ScaleDown { cluster: usize },
    /// The given percentage of the fillers ends without stale markers.
    Churn { cluster: usize, percent: usize },
    /// Varve accepts no writes. Afterwards, servers reconnect within `max_backoff`.
    Outage { cause: Cause, max_backoff: i64 },
    /// A machine that runs only a ruler is down.
    RulerDown { ruler: usize, is_clean: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Cluster,
    /// All replicas of a shard.
    Shard(usize),
    /// One replica of all shards.
    Replica(usize),
    /// One queue of all replicas of the first shard.
    Queue(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Crash,
    CleanStop,
    /// Varve runs, but no sender reaches it.
    Network,
}

impl Scenario {
    pub(super) fn to_ms(&self, time: i64) -> i64 {
        self.origin_ms + 1000 * time
    }

    /// Converts milliseconds since the epoch to the time of the schedule, rounding down.
    pub(super) fn to_time(&self, ms: i64) -> i64 {
        (ms - self.origin_ms).div_euclid(1000)
    }
}

impl std::fmt::Display for Scenario {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { origin_ms, duration, rulers, tick, edits, .. } = self;
        writeln!(f, "{duration} s from {origin_ms} ms in ticks of {tick} s")?;
        writeln!(f, "{rulers} separate rulers, edits {edits:?}")?;
        for (index, cluster) in self.clusters.iter().enumerate() {
            writeln!(f, "c{index}: {cluster:?}")?;
        }
        self.jobs.iter().try_for_each(|job| writeln!(f, "{job:?}"))?;
        for fault in &self.faults {
            writeln!(f, "{}", format!("{fault:?}").replace(&NEVER.to_string(), "never"))?;
        }
        self.incidents.iter().try_for_each(|incident| writeln!(f, "{incident:?}"))?;
        self.rules.iter().try_for_each(|rule| writeln!(f, "{rule}"))
    }
}

pub(super) fn overlap(a: &Span, b: &Span) -> bool {
    a.start < b.end && b.start < a.end
}
