//! The complete data of a scenario: every sample that the senders scrape.

use super::rule_files::Condition;
use super::scenario::{FaultKind, Metric, NEVER, Part, STEP, Scenario};

/// The scrape interval of a short-lived job.
const JOB_INTERVAL: i64 = 15;

#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) time: i64,
    /// The value, or `None` for a stale marker.
    pub(super) value: Option<f64>,
    /// The time at which Varve first acknowledged the sample, from any replica.
    pub(super) arrived_at: i64,
}

/// A series without its replica label.
pub(super) struct Series {
    /// The labels, apart from `cluster`, `prometheus` and the replica label.
    pub(super) labels: Vec<(&'static str, String)>,
    pub(super) metric: Metric,
    pub(super) cluster: usize,
    /// The shard that first scrapes the series, or `None` for a short-lived job.
    pub(super) shard: Option<usize>,
    pub(super) queue: usize,
    /// The time from a sample's timestamp to its delivery, without faults.
    pub(super) lag: i64,
    pub(super) samples: Vec<Sample>,
}

impl Series {
    /// Returns the number of samples up to `newest`, as far as all of them had arrived by `time`.
    pub(super) fn count_without_gaps(&self, newest: i64, time: i64) -> usize {
        self.samples.iter().take_while(|one| one.time <= newest && one.arrived_at <= time).count()
    }

    /// Returns the number of samples up to the last one before `newest` that had arrived by `time`.
    pub(super) fn count_with_gaps(&self, newest: i64, time: i64) -> usize {
        let due = &self.samples[..self.samples.partition_point(|one| one.time <= newest)];
        due.iter().rposition(|one| one.arrived_at <= time).map_or(0, |last| last + 1)
    }

    /// Returns whether no replica can deliver the series during a fault.
    pub(super) fn is_cut_by(&self, kind: FaultKind) -> bool {
        match kind {
            FaultKind::Cut { cluster, part, .. } if cluster == self.cluster => match part {
                Part::Cluster => true,
                Part::Shard(shard) => self.shard == Some(shard),
                Part::Queue(queue) => self.shard == Some(0) && self.queue == queue,
                Part::Replica(_) => false,
            },
            FaultKind::Outage { .. } => true,
            _ => false,
        }
    }
}

pub(super) fn generate(scenario: &Scenario) -> Vec<Series> {
    let mut all = Vec::new();
    for (cluster, servers) in scenario.clusters.iter().enumerate() {
        for shard in 0..servers.shards {
            let mut metrics = vec![Metric::Up, Metric::Ticks];
            metrics.extend((shard == 0).then_some(Metric::Heartbeat));
            metrics.extend(scenario.rules.iter().filter_map(|rule| match rule.model?.condition {
                Condition::Errors(slo) if slo % servers.shards == shard => {
                    Some(Metric::Errors(slo))
                }
                _ => None,
            }));
            let fillers = (0..servers.fillers).map(|filler| (Metric::Filler, filler));
            let members = metrics.into_iter().map(|metric| (metric, 0)).chain(fillers);
            for (position, (metric, filler)) in members.enumerate() {
                let mut series = Series {
                    labels: labels(metric, shard, filler),
                    metric,
                    cluster,
                    shard: Some(shard),
                    queue: position % servers.queues,
                    lag: servers.lag,
                    samples: Vec::new(),
                };
                scrape(scenario, &mut series, shard, filler);
                all.push(series);
            }
        }
    }
    for job in &scenario.jobs {
        let times = job.span.clone().step_by(JOB_INTERVAL as usize);
        all.push(Series {
            labels: vec![("__name__", "load_test_requests".to_owned())],
            metric: Metric::Filler,
            cluster: job.cluster,
            shard: None,
            queue: 0,
            lag: 1,
            samples: times
                .map(|time| Sample { time, value: Some(1.0), arrived_at: NEVER })
                .collect(),
        });
    }
    all
}

fn labels(metric: Metric, shard: usize, filler: usize) -> Vec<(&'static str, String)> {
    let (name, extra) = match metric {
        Metric::Up => ("up", None),
        Metric::Heartbeat => ("heartbeat", None),
        Metric::Errors(slo) => ("errors", Some(("slo", slo.to_string()))),
        Metric::Ticks => ("ticks", None),
        Metric::Filler => ("pod_info", Some(("pod", filler.to_string()))),
    };
    let target = [("instance", format!("target-{shard}")), ("job", "app".to_owned())];
    [("__name__", name.to_owned())].into_iter().chain(target).chain(extra).collect()
}

/// Fills in the samples of a series. `filler` is its number among the fillers of its shard.
fn scrape(scenario: &Scenario, series: &mut Series, shard: usize, filler: usize) {
    let (cluster, metric) = (series.cluster, series.metric);
    let servers = &scenario.clusters[cluster];
    let is_filler = metric == Metric::Filler;
    let stagger = if is_filler && servers.is_staggered { 2 * STEP } else { 0 };
    let phase = (servers.phase + STEP * shard as i64 + stagger) % servers.interval;
    let skew = if is_filler && filler == 0 { servers.filler_skew } else { 0 };
    let churn = scenario.faults.iter().find(|fault| {
        matches!(fault.kind, FaultKind::Churn { cluster: churned, percent }
            if churned == cluster && is_filler && 100 * filler < percent * servers.fillers)
    });
    let end = churn.map_or(scenario.duration, |fault| fault.span.start) - servers.lag;
    series.lag -= skew;
    // A fast clock does not make the server start earlier.
    let times = (phase..end).step_by(servers.interval as usize);
    for time in times.filter(|time| time + servers.lag >= 0) {
        let has_incident = scenario.incidents.iter().any(|incident| {
            (incident.cluster, incident.metric) == (cluster, metric)
                && (metric != Metric::Up || incident.shard == shard)
                && incident.span.contains(&time)
        });
        let value = match metric {
            Metric::Up => Some(f64::from(!has_incident)),
            Metric::Heartbeat => (!has_incident).then_some(1.0),
            Metric::Errors(_) => Some(f64::from(has_incident)),
            Metric::Ticks => Some(time as f64),
            Metric::Filler => Some(1.0),
        };
        if value.is_some() || series.samples.last().is_some_and(|last| last.value.is_some()) {
            series.samples.push(Sample { time: time + skew, value, arrived_at: NEVER });
        }
    }
}
