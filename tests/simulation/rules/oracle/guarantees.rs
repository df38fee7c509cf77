//! The lower bounds: the samples for which an evaluation must wait, and the alerts that must not
//! resolve. There is no guarantee if the specification is unclear about a combination of faults.

use super::{DETECTION_DELAY, MAX_SENDER_WAIT, Output, QUERY_OFFSET, SENDER_DOWN_AFTER, delays};
use crate::rules::scenario::{
    Cause, Cluster, Fault, FaultKind, Loss, Metric, NEVER, Part, Span, overlap,
};
use crate::rules::series::Series;

/// The share of late series, in percent, from which a server certainly counts as behind.
const BEHIND_PERCENT: usize = 20;
/// The shortest silence of all senders that certainly counts as an outage.
const NOTICED_SILENCE: i64 = 180;

/// A promise that evaluations wait for the samples of one series.
#[derive(Debug)]
pub(super) struct Guarantee {
    /// The evaluation times to which the promise applies.
    pub(super) slots: Span,
    /// The time until which the evaluations wait.
    pub(super) until: i64,
    /// The promise excludes samples that are less than this much older than the evaluation time.
    pub(super) margin: i64,
}

/// Returns the promises for one of the selected series.
pub(super) fn of(output: &Output<'_>, series: &Series) -> Vec<Guarantee> {
    if output.model.is_slow {
        return Vec::new();
    }
    let servers = output.servers_of(series);
    // If the series are scraped at different times, only some of them lack their newest sample.
    let is_uneven = servers.is_staggered || (servers.shards > 1 && !output.rule.for_each);
    let margin = if is_uneven { servers.interval } else { 0 };
    if servers.lags() {
        return steady_lag(output, series, margin).into_iter().collect();
    }
    let guarantee = |(fault, caught_up_at): (&Fault, i64)| {
        let slots = fault.span.start - servers.lag.max(0) - QUERY_OFFSET..caught_up_at;
        if !series.is_cut_by(fault.kind) || has_heartbeat_gap(output, series, &slots) {
            return None;
        }
        let (until, margin) = match fault.kind {
            FaultKind::Outage { cause, max_backoff } => {
                let is_unclear = cause == Cause::Network && !is_silence_noticed(output, fault);
                if is_unclear || is_near_other_fault(output, fault, series) {
                    return None;
                }
                let onset = if cause == Cause::Network { 2 * QUERY_OFFSET } else { 0 };
                // A running Varve cannot distinguish a long silence from the loss of all senders.
                let limit = MAX_SENDER_WAIT - DETECTION_DELAY;
                let Span { start, end } = fault.span;
                let is_too_long = cause == Cause::Network && end + max_backoff > start + limit;
                (if is_too_long { start } else { end } + limit, margin + onset)
            }
            _ => {
                let is_only = output.selected.iter().all(|one| one.is_cut_by(fault.kind));
                let limit = match (is_only, output.rule.for_each, fault.kind) {
                    (false, false, _) => return None,
                    (false, true, _) => SENDER_DOWN_AFTER,
                    (true, true, FaultKind::Cut { part: Part::Cluster, .. }) => NEVER,
                    (true, ..) => MAX_SENDER_WAIT,
                };
                (behind_period(output, fault, limit)?.end, margin)
            }
        };
        Some(Guarantee { slots, until: until.min(gap_limit(servers, fault)), margin })
    };
    output.faults().filter_map(guarantee).collect()
}

/// Returns the time until which rules wait for a backlog that only the second replica has.
fn gap_limit(servers: &Cluster, fault: &Fault) -> i64 {
    match fault.loss == Loss::FirstReplica && servers.replicas > 1 {
        true => fault.span.end + SENDER_DOWN_AFTER - DETECTION_DELAY,
        false => NEVER,
    }
}

/// Returns the promise to follow a steady lag. It ends before the first fault.
fn steady_lag(output: &Output<'_>, series: &Series, margin: i64) -> Option<Guarantee> {
    let servers = output.servers_of(series);
    let first_fault = output.faults().map(|(fault, _)| fault.span.start).min().unwrap_or(NEVER);
    let slots = servers.known_from()..first_fault - servers.lag - QUERY_OFFSET;
    let is_only = output.selected.iter().all(|other| other.cluster == series.cluster);
    let applies = is_only && !has_heartbeat_gap(output, series, &slots);
    applies.then_some(Guarantee { slots, until: NEVER, margin })
}

/// Returns the periods in which the firing alert of `output` must not resolve.
pub(super) fn holds(output: &Output<'_>) -> Vec<Span> {
    let hold = |(fault, caught_up_at): (&Fault, i64)| {
        let FaultKind::Cut { cluster, .. } = fault.kind else { return None };
        let servers = &output.scenario.clusters[cluster];
        let is_own = output.cluster == Some(cluster) && !servers.lags();
        let period = behind_period(output, fault, MAX_SENDER_WAIT).filter(|_| is_own)?;
        Some(period.start..period.end.min(caught_up_at).min(gap_limit(servers, fault)))
    };
    output.faults().filter_map(hold).collect()
}

/// Returns the period from the first missing sample of a cut until `limit` can have expired, or
/// `None` if no server is certainly behind.
fn behind_period(output: &Output<'_>, fault: &Fault, limit: i64) -> Option<Span> {
    let FaultKind::Cut { cluster, part, removed_at } = fault.kind else { return None };
    let servers = &output.scenario.clusters[cluster];
    let start = fault.span.start - servers.lag;
    let mut end = start + limit + QUERY_OFFSET - DETECTION_DELAY;
    match part {
        Part::Replica(_) => return None,
        Part::Queue(_) => {
            let all = output.history.series.iter();
            let own: Vec<_> = all.filter(|s| (s.cluster, s.shard) == (cluster, Some(0))).collect();
            let late = own.iter().filter(|s| s.is_cut_by(fault.kind) && s.lag == servers.lag);
            if 100 * late.count() < BEHIND_PERCENT * own.len() {
                return None;
            }
            end = start + SENDER_DOWN_AFTER - DETECTION_DELAY;
        }
        Part::Cluster | Part::Shard(_) => {}
    }
    for outage in delays::outages(output.scenario, output.history) {
        // After an outage, a server that stays silent has the shorter limit.
        if limit != NEVER && overlap(&outage, &fault.span) && outage.end < fault.span.end {
            end = end.min(outage.end + SENDER_DOWN_AFTER - 2 * DETECTION_DELAY);
        }
    }
    // A sender that is cut off during or soon after an outage may not have been seen on time.
    let onset = around(servers, fault.span.start..fault.span.start);
    let is_unclear = output.faults().any(|(other, caught_up_at)| {
        matches!(other.kind, FaultKind::Outage { .. })
            && overlap(&onset, &(other.span.start..caught_up_at))
    });
    (!is_unclear).then_some(start..end.min(removed_at))
}

/// Extends `span` by the time that Varve needs to learn the state of a cluster.
fn around(servers: &Cluster, span: Span) -> Span {
    let margin = 2 * servers.interval + servers.lag.abs() + 2 * QUERY_OFFSET;
    span.start - margin..span.end + margin
}

/// Returns whether another fault affects the cluster of `series` around the time of an outage.
fn is_near_other_fault(output: &Output<'_>, outage: &Fault, series: &Series) -> bool {
    let period = around(output.servers_of(series), outage.span.start..outage.span.end + 600);
    output.faults().any(|(other, caught_up_at)| {
        matches!(other.kind, FaultKind::Cut { cluster, .. } | FaultKind::ScaleDown { cluster }
                if cluster == series.cluster)
            && overlap(&period, &(other.span.start..caught_up_at))
    })
}

/// Returns whether an outage of the network is a clear case of a silence of several senders.
fn is_silence_noticed(output: &Output<'_>, fault: &Fault) -> bool {
    let clusters = &output.scenario.clusters;
    fault.span.end - fault.span.start >= NOTICED_SILENCE
        && output.scenario.faults.len() == 1
        && clusters.len() > 1
        && clusters.iter().all(|one| one.interval <= QUERY_OFFSET && one.lag.abs() <= 40)
}

/// Returns whether the rule selects a heartbeat of the cluster of `series` that is missing around
/// `slots`. A series that has ended is not late.
fn has_heartbeat_gap(output: &Output<'_>, series: &Series, slots: &Span) -> bool {
    let period = around(output.servers_of(series), slots.clone());
    output.model.condition.selects(Metric::Heartbeat)
        && output.scenario.incidents.iter().any(|incident| {
            (incident.cluster, incident.metric) == (series.cluster, Metric::Heartbeat)
                && overlap(&incident.span, &period)
        })
}
