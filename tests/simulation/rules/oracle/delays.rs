//! The upper bounds: how long a rule may wait, and how long an alert may resolve late.

use super::{DETECTION_DELAY, MAX_SENDER_WAIT, Output, QUERY_OFFSET, SENDER_DOWN_AFTER};
use crate::rules::faulty_querier::SLOW_QUERY_SECONDS;
use crate::rules::scenario::{Fault, FaultKind, Metric, NEVER, Part, Scenario, Span, overlap};
use crate::rules::schedule::History;
use crate::rules::series::Series;

/// Maximum time by which a page may be later than in Prometheus.
const PAGE_DELAY: i64 = 150;
/// Maximum time from the start of a process until it has taken over its work.
const STARTUP_TIME: i64 = 20;
/// The shortest time without writes that may count as an outage.
const MIN_SILENCE: i64 = 70;

/// A period in which a rule may stand still.
#[derive(Debug)]
pub(super) struct Wait {
    pub(super) span: Span,
    /// The time at which the rule may have stopped.
    since: i64,
}

/// The permitted delays of one result of a rule.
#[derive(Debug)]
pub(super) struct Delays {
    /// The delay without faults, apart from the wait for the next evaluation.
    base: i64,
    interval: i64,
    /// The steady lag that the rule may follow.
    pub(super) lag: i64,
    pub(super) waits: Vec<Wait>,
    /// The periods in which the cluster of the result may be behind.
    behind: Vec<Span>,
    /// Maximum delay of a resolution while the cluster is behind.
    max_hold: i64,
}

/// Returns the periods that Varve may treat as its own outages.
pub(super) fn outages(scenario: &Scenario, history: &History) -> Vec<Span> {
    let faults = scenario.faults.iter().filter(|one| matches!(one.kind, FaultKind::Outage { .. }));
    let mut outages: Vec<_> = faults.map(|f| f.span.start..f.span.end + STARTUP_TIME).collect();
    let servers: usize = scenario.clusters.iter().map(|one| one.shards * one.replicas).sum();
    if servers + scenario.jobs.len() > 1 {
        let writes = &history.write_times;
        let gaps = writes.iter().zip(writes.iter().skip(1).chain(&[NEVER])).map(|(a, b)| *a..*b);
        outages.extend(gaps.filter(|gap| gap.end.min(scenario.duration) - gap.start > MIN_SILENCE));
    }
    outages
}

impl Delays {
    pub(super) fn of(output: &Output<'_>) -> Self {
        let Output { rule, model, scenario, .. } = output;
        let mut base = PAGE_DELAY + model.chain * rule.interval;
        if model.is_slow {
            // The slow group skips every second slot, and an edit restarts its query.
            base += SLOW_QUERY_SECONDS + 2 * rule.interval * (1 + scenario.edits.len() as i64);
        }
        let outages = outages(scenario, output.history);
        let mut delays = Self {
            base,
            interval: rule.interval,
            lag: followed_lag(output),
            waits: Vec::new(),
            behind: behind_periods(output, &outages),
            max_hold: MAX_SENDER_WAIT * (1 + i64::from(model.reads_alerts)),
        };
        for outage in &outages {
            delays.add_wait(outage.start..outage_release(output, outage));
        }
        for (fault, caught_up_at) in output.faults() {
            let Span { start, end } = fault.span;
            match fault.kind {
                FaultKind::RulerDown { .. } if scenario.rulers > 1 => {
                    delays.add_wait(start..start + STARTUP_TIME);
                    delays.add_wait(end..end + STARTUP_TIME);
                }
                FaultKind::RulerDown { .. } => delays.add_wait(start..end + STARTUP_TIME),
                _ => delays.add_sender_waits(output, fault, caught_up_at, &outages),
            }
        }
        for wait in &mut delays.waits {
            if model.is_slow {
                // A rule that is slower than its interval never finishes repeating evaluations.
                wait.span.end = NEVER;
            } else if scenario.edits.iter().any(|edit| wait.span.contains(edit)) {
                // A renamed group has no missed evaluations, so `for` may start again.
                wait.span.end += model.pending;
            }
        }
        delays
    }

    fn add_wait(&mut self, span: Span) {
        let since = span.start - self.base;
        self.waits.push(Wait { span: since..span.end, since });
    }

    fn add_sender_waits(
        &mut self,
        output: &Output<'_>,
        fault: &Fault,
        caught_up_at: i64,
        outages: &[Span],
    ) {
        let Some(late) = output.selected.iter().find(|series| series.is_cut_by(fault.kind)) else {
            return;
        };
        let limit = wait_limit(output, fault, caught_up_at);
        if limit == 0 {
            return;
        }
        let mut end = caught_up_at.min(limit_start(output, fault, late.cluster, outages) + limit);
        if let FaultKind::Cut { removed_at, .. } = fault.kind {
            end = end.min(removed_at);
        }
        self.add_wait(fault.span.start..end + DETECTION_DELAY);
        if end < caught_up_at && fault.span.end != NEVER {
            // While the sender delivers its backlog, its lag falls below the limit again.
            let span = fault.span.end - self.base..caught_up_at + DETECTION_DELAY;
            self.waits.push(Wait { since: span.start - limit, span });
        }
    }

    /// Moves `time` back to the start of the waits that contain it.
    fn before_waits(&self, mut time: i64) -> i64 {
        while let Some(wait) = self.waits.iter().find(|w| w.span.contains(&time) && w.since < time)
        {
            time = wait.since;
        }
        time
    }

    /// Returns the oldest data time that the state of the rule may reflect at `now`.
    pub(super) fn oldest_state(&self, now: i64) -> i64 {
        self.before_waits(now - self.base) - self.lag - self.interval
    }

    /// Like [`Self::oldest_state`], but for a firing alert, whose resolution may be held.
    pub(super) fn oldest_firing_state(&self, now: i64) -> i64 {
        let mut time = self.before_waits(now - self.base);
        let start = time;
        let is_held = |span: &&Span, time| overlap(span, &(time..now));
        if let Some(since) = self.behind.iter().filter(|s| is_held(s, time)).map(|s| s.start).min()
        {
            time = time.min((since - self.base).max(start - self.max_hold));
        }
        self.before_waits(time) - self.lag - self.interval
    }

    /// Returns whether the cluster of the result was behind at `time`, and has caught up by `now`.
    pub(super) fn was_held(&self, time: i64, now: i64) -> bool {
        self.behind.iter().any(|span| span.contains(&time) && span.end <= now)
    }

    /// Returns the time by which the rule has been evaluated for the data time `slot`.
    pub(super) fn evaluated_by(&self, slot: i64) -> i64 {
        let mut time = slot + self.lag;
        while let Some(wait) = self.waits.iter().find(|w| (w.since..w.span.end).contains(&time)) {
            time = wait.span.end;
        }
        time + self.base
    }
}

/// Returns the steady lag that the rule may follow.
fn followed_lag(output: &Output<'_>) -> i64 {
    let is_ever_cut = |series: &Series| {
        let mut cuts = output.faults().filter(|(f, _)| matches!(f.kind, FaultKind::Cut { .. }));
        cuts.any(|(fault, _)| series.is_cut_by(fault.kind))
    };
    if !selects_only(output, is_ever_cut) {
        return 0;
    }
    let clusters = output.selected.iter().map(|series| output.servers_of(series));
    clusters.filter(|one| one.lags()).map(|one| one.lag).max().unwrap_or(0)
}

/// Returns whether each selected series lags, is cut off, or may have ended.
fn selects_only(output: &Output<'_>, is_cut: impl Fn(&Series) -> bool) -> bool {
    let may_end = |series: &Series| {
        series.metric == Metric::Heartbeat && series.samples.iter().any(|one| one.value.is_none())
    };
    output.selected.iter().all(|one| output.servers_of(one).lags() || is_cut(one) || may_end(one))
}

/// Returns the limit of the wait for a fault that cuts off some of the selected series.
fn wait_limit(output: &Output<'_>, fault: &Fault, caught_up_at: i64) -> i64 {
    let period = fault.span.start..caught_up_at;
    let is_cut = |series: &Series| {
        output.faults().any(|(other, caught_up_at)| {
            (std::ptr::eq(other, fault) || matches!(other.kind, FaultKind::Cut { .. }))
                && overlap(&period, &(other.span.start..caught_up_at))
                && series.is_cut_by(other.kind)
        })
    };
    let part = if let FaultKind::Cut { part, .. } = fault.kind { part } else { Part::Cluster };
    match (selects_only(output, is_cut), output.rule.for_each, part) {
        (false, false, _) => 0,
        (false, true, _) | (true, _, Part::Queue(_)) => SENDER_DOWN_AFTER,
        (true, true, Part::Cluster) => NEVER,
        (true, ..) => MAX_SENDER_WAIT,
    }
}

/// Returns the latest time from which the limits for a fault of `cluster` count.
fn limit_start(output: &Output<'_>, fault: &Fault, cluster: usize, outages: &[Span]) -> i64 {
    let servers = &output.scenario.clusters[cluster];
    let first_held = fault.span.start + servers.interval + servers.lag.abs() + QUERY_OFFSET;
    let during = outages.iter().filter(|outage| overlap(outage, &fault.span));
    during.map(|outage| outage.end).fold(first_held, i64::max) + output.rule.interval
}

/// Returns the time until which the rule may wait after an outage of Varve.
fn outage_release(output: &Output<'_>, outage: &Span) -> i64 {
    let delays_input = |(fault, caught_up_at): &(&Fault, i64)| {
        overlap(outage, &(fault.span.start..*caught_up_at))
            && output.selected.iter().any(|series| series.is_cut_by(fault.kind))
    };
    let release = |(fault, caught_up_at): (&Fault, i64)| {
        let stays_silent = fault.span.end > outage.end + SENDER_DOWN_AFTER + DETECTION_DELAY;
        let limit = if stays_silent { SENDER_DOWN_AFTER } else { MAX_SENDER_WAIT };
        caught_up_at.min(outage.end + limit)
    };
    output.faults().filter(delays_input).map(release).fold(outage.end, i64::max) + DETECTION_DELAY
}

/// Returns the periods in which a server of the result's cluster may be behind.
fn behind_periods(output: &Output<'_>, outages: &[Span]) -> Vec<Span> {
    let Some(own) = output.cluster else { return Vec::new() };
    let servers = &output.scenario.clusters[own];
    let mut periods: Vec<_> = servers.lags().then_some(0..NEVER).into_iter().collect();
    for (fault, caught_up_at) in output.faults() {
        let counts_as_ended_at = limit_start(output, fault, own, outages) + SENDER_DOWN_AFTER;
        let mut add = |start, end| {
            let chain_delay = 2 * output.model.chain * output.rule.interval;
            periods.push(start..end + DETECTION_DELAY + chain_delay);
        };
        match fault.kind {
            FaultKind::Churn { cluster, .. } if cluster == own => {
                add(fault.span.start, counts_as_ended_at + servers.filler_skew);
            }
            FaultKind::Cut { cluster, part, removed_at } if cluster == own => match part {
                Part::Replica(_) => {}
                Part::Queue(_) => {
                    add(
                        fault.span.start,
                        caught_up_at.min(counts_as_ended_at + servers.filler_skew),
                    );
                    add(fault.span.end, caught_up_at);
                }
                Part::Cluster | Part::Shard(_) => {
                    add(fault.span.start, caught_up_at.min(removed_at));
                }
            },
            FaultKind::Outage { .. } => add(fault.span.start, caught_up_at),
            _ => {}
        }
    }
    periods
}
