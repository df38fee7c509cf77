//! Generates a scenario from a seed.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::rule_files::Condition;
use super::rule_shapes;
use super::scenario::{
    Cause, Cluster, Fault, FaultKind, Incident, Job, Loss, Metric, NEVER, Part, STEP, Scenario,
};
use crate::clock::START_MS;

pub(super) fn pick<T: Copy>(random: &mut StdRng, options: &[T]) -> T {
    *options.choose(random).unwrap()
}

pub(super) fn scenario(seed: u64) -> Scenario {
    let random = &mut StdRng::seed_from_u64(seed);
    let count = pick(random, &[1, 2, 2, 2, 2, 3]);
    let clusters: Vec<_> = (0..count).map(|index| cluster(random, index == 0)).collect();
    let rulers = if random.random_bool(0.1) { random.random_range(1..=2) } else { 0 };
    let known_from = clusters.iter().map(Cluster::known_from).max().unwrap();
    // A fast clock can make the other series appear late, and they end after `max_sender_wait`.
    let warm_up = if clusters[0].filler_skew > 0 { 1080 } else { 420 };
    let faults = faults(random, &clusters, rulers, known_from.max(warm_up));
    let ends = faults.iter().map(|fault| match fault.span.end {
        NEVER => fault.span.start + 1500,
        end => end + 480,
    });
    let duration = ends.max().unwrap_or(0).max(known_from + 1000);

    let mut scenario = Scenario {
        origin_ms: START_MS + 60_000,
        duration,
        rulers,
        // With four seconds between two ticks, a ruler would lose its contact with the majority.
        tick: if rulers == 0 && random.random_bool(0.04) { 1 } else { 3 },
        rules: rule_shapes::generate(random, &clusters, duration),
        incidents: Vec::new(),
        jobs: (0..pick(random, &[0, 0, 0, 1])).map(|_| job(random, count, duration)).collect(),
        edits: (0..pick(random, &[0, 0, 0, 0, 0, 0, 1, 2]))
            .map(|_| random.random_range(300..duration))
            .collect(),
        clusters,
        faults,
    };
    scenario.incidents = incidents(random, &scenario);
    // The second replica has the only copy, so no other fault may affect it. After a longer
    // fault, the rulers cannot repeat all evaluations.
    if let [fault] = &mut scenario.faults[..]
        && fault.span.end - fault.span.start < 3000
        && random.random_bool(0.4)
    {
        fault.loss = Loss::FirstReplica;
    }
    scenario
}

/// Generates a cluster. A `dense` cluster is scraped at least once a minute.
fn cluster(random: &mut StdRng, dense: bool) -> Cluster {
    let is_sparse = !dense && random.random_bool(0.15);
    let interval =
        pick(random, if is_sparse { &[120, 300, 600] } else { &[15, 30, 30, 60, 60, 60] });
    let is_unusual = random.random_bool(0.2);
    let mut cluster = Cluster {
        interval,
        shards: pick(random, &[1, 1, 1, 1, 2, 2, 3]),
        replicas: pick(random, &[1, 1, 2]),
        queues: pick(random, &[1, 1, 1, 2, 4]),
        lag: pick(
            random,
            if is_unusual { &[-240, -30, 35, 90, 150, 240, 420, 420] } else { &[1, 2, 5] },
        ),
        phase: STEP * random.random_range(0..interval / STEP),
        fillers: if random.random_bool(0.04) { 200 } else { pick(random, &[2, 6, 12]) },
        is_staggered: random.random_bool(0.2),
        filler_skew: if random.random_bool(0.15) { 240 } else { 0 },
    };
    // A server with more than an eighth of its series on time does not lag as a whole, and the
    // oracle has no model for that.
    if cluster.lags() && cluster.filler_skew > 0 {
        cluster.fillers = cluster.fillers.max(6);
    }
    cluster
}

fn job(random: &mut StdRng, clusters: usize, duration: i64) -> Job {
    let start = STEP * random.random_range(12..duration / 2 / STEP);
    let span = start..start + pick(random, &[10, 60, 180, 600]);
    Job { cluster: random.random_range(0..=clusters), span }
}

fn is_process_fault(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Outage { .. } | FaultKind::RulerDown { .. })
}

/// Generates up to two faults. They rarely overlap, and never affect the same cluster alone.
fn faults(random: &mut StdRng, clusters: &[Cluster], rulers: usize, from: i64) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    let first_cluster = random.random_range(0..clusters.len());
    for index in 0..pick(random, &[0, 1, 1, 1, 1, 1, 1, 2, 2, 2]) {
        let start = match faults.last() {
            None => from + random.random_range(0..300),
            Some(last) if last.span.end == NEVER || random.random_bool(0.5) => {
                last.span.start + random.random_range(30..600)
            }
            Some(last) => last.span.end + random.random_range(60..600),
        };
        let mut end = start + pick(random, &[5, 30, 90, 200, 280, 400, 400, 600, 600, 800, 1300]);
        if random.random_bool(0.01) {
            end = start + pick(random, &[3000, 4500, 9000]);
        }
        let cluster = (first_cluster + index) % clusters.len();
        let allows_process_fault = !faults.iter().any(is_process_fault);
        let allows_sender_fault = index < clusters.len() || !allows_process_fault;
        let kind = if allows_process_fault && rulers > 0 && random.random_bool(0.6) {
            let ruler = random.random_range(0..rulers);
            FaultKind::RulerDown { ruler, is_clean: random.random_bool(0.5) }
        } else if allows_process_fault && (!allows_sender_fault || random.random_bool(0.25)) {
            let cause = pick(random, &[Cause::Crash, Cause::CleanStop, Cause::Network]);
            FaultKind::Outage { cause, max_backoff: pick(random, &[5, 30, 120]) }
        } else {
            let (kind, is_permanent) = sender_fault(random, cluster, &clusters[cluster], start);
            end = if is_permanent { NEVER } else { end };
            kind
        };
        let drain_speed = pick(random, &[4, 20, 600]).max((end - start).min(9000) / 200);
        faults.push(Fault { kind, span: start..end, drain_speed, loss: Loss::None });
    }
    // An operator can remove a sender only while Varve is available.
    let available_from =
        faults.iter().filter(|one| is_process_fault(one)).map(|one| one.span.end + 60).max();
    for fault in &mut faults {
        if let FaultKind::Cut { removed_at, .. } = &mut fault.kind {
            *removed_at = available_from.unwrap_or(0).max(*removed_at);
        }
    }
    faults
}

/// Returns a fault of one cluster, and whether it is permanent.
fn sender_fault(
    random: &mut StdRng,
    cluster: usize,
    servers: &Cluster,
    start: i64,
) -> (FaultKind, bool) {
    let part = match random.random_range(0..10) {
        0 => return (FaultKind::Churn { cluster, percent: pick(random, &[10, 50, 100]) }, true),
        1 | 2 if servers.shards > 1 => return (FaultKind::ScaleDown { cluster }, true),
        3..=6 if servers.shards > 1 => Part::Shard(random.random_range(0..servers.shards)),
        2 | 7 if servers.replicas > 1 => Part::Replica(random.random_range(0..2)),
        4..=8 if servers.queues > 1 => Part::Queue(random.random_range(0..servers.queues)),
        _ => Part::Cluster,
    };
    let is_permanent = random.random_bool(0.2);
    let is_removed = is_permanent && !matches!(part, Part::Queue(_)) && random.random_bool(0.5);
    let removed_at = if is_removed { start + random.random_range(200..1000) } else { NEVER };
    (FaultKind::Cut { cluster, part, removed_at }, is_permanent)
}

/// Generates incidents for the metrics that the rules select. Many of them span a fault.
fn incidents(random: &mut StdRng, scenario: &Scenario) -> Vec<Incident> {
    let mut metrics = Vec::new();
    for model in scenario.rules.iter().filter_map(|rule| rule.model) {
        let metric = match model.condition {
            Condition::TargetDown => Metric::Up,
            Condition::Errors(slo) => Metric::Errors(slo),
            Condition::Absent | Condition::Unless => Metric::Heartbeat,
            Condition::TickSum => continue,
        };
        if !metrics.contains(&metric) {
            metrics.push(metric);
        }
    }
    let mut incidents = Vec::new();
    for (cluster, servers) in scenario.clusters.iter().enumerate() {
        for &metric in &metrics {
            if random.random_bool(if metric == Metric::Heartbeat { 0.5 } else { 0.1 }) {
                continue;
            }
            let fault = scenario.faults.choose(random).map(|fault| fault.span.start);
            let start = match (fault, random.random_range(0..3)) {
                (Some(fault), 0) => random.random_range(0..(fault - 400).max(1)),
                (Some(fault), 1) => fault + random.random_range(-120..300),
                _ => random.random_range(120..scenario.duration - 400),
            };
            let length = pick(random, &[40, 200, 500, 800, 1200, 9999, 9999]);
            let shard = random.random_range(0..servers.shards);
            incidents.push(Incident { cluster, shard, metric, span: start..start + length });
        }
    }
    incidents
}
