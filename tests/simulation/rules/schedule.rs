//! Runs a scenario in ticks of simulated time, and records the behavior of Varve.
//!
//! Within a tick, messages and computations take no time. All timers that expire during a tick
//! fire together, which keeps the cost of the frequent background timers low.

use std::time::Duration;

use futures::FutureExt;
use varve::ServiceSlots;
use varve_model::{Error, TenantId};
use varve_promql::value::QueryValue;
use varve_service::internal_query;
use varve_wire::v1;

use super::alertmanager::Notification;
use super::machine::{Environment, Machine};
use super::rule_files;
use super::rule_shapes::CHURN;
use super::scenario::{Cause, FaultKind, NEVER, Part, Scenario};
use super::senders::{self, PROMETHEUS, Queue, replica_label};
use super::series::{self, Series};
use crate::clock::{START_MS, set_system_time};

const ALL_ROLES: &str = "distributor, ingester, querier, store-gateway, compactor, ruler";
const STORAGE_ROLES: &str = "distributor, ingester, querier, store-gateway, compactor";
/// Maximum time for a request of an operator, in seconds.
const REQUEST_TIMEOUT: i64 = 60;
/// Maximum time between two repeated evaluations of a rule, in seconds.
const REPEAT_PAUSE: i64 = 60;

/// The observations of one schedule.
pub(super) struct History {
    /// The complete data, with the arrival time of each sample.
    pub(super) series: Vec<Series>,
    /// For each fault, the time at which all affected senders had delivered their backlogs.
    pub(super) caught_up_at: Vec<i64>,
    /// The times at which Varve accepted a write from a Prometheus server or a job.
    pub(super) write_times: Vec<i64>,
    pub(super) notifications: Vec<Notification>,
    /// The stored results of the rules whose values the oracle checks.
    pub(super) recorded: Vec<varve_model::Series>,
    /// The timestamps of the results of [`CHURN`] after which an older series was still visible.
    pub(super) unended: Vec<i64>,
    /// For each deleted recording rule, the time of a query and the number of its remaining series.
    pub(super) remaining_series: Vec<(usize, i64, usize)>,
}

struct Schedule<'a> {
    scenario: &'a Scenario,
    /// The machines. The first one stores the data and serves all clients.
    machines: Vec<Machine>,
    queues: Vec<Queue>,
    history: History,
    now: i64,
}

pub(super) fn run(scenario: &Scenario) -> History {
    let environment = Environment::default();
    let roles = if scenario.rulers == 0 { ALL_ROLES } else { STORAGE_ROLES };
    let mut machines = vec![Machine::new("varve", roles, &environment)];
    let ruler = |index| Machine::new(&format!("ruler-{index}"), "ruler", &environment);
    machines.extend((0..scenario.rulers).map(ruler));
    let series = series::generate(scenario);
    let queues = senders::queues(scenario, &series);
    let history = History {
        series,
        caught_up_at: vec![NEVER; scenario.faults.len()],
        write_times: Vec::new(),
        notifications: Vec::new(),
        recorded: Vec::new(),
        unended: Vec::new(),
        remaining_series: Vec::new(),
    };
    let mut schedule = Schedule { scenario, machines, queues, history, now: -1 };
    rule_files::write(scenario, 0);
    schedule.advance_clock();
    schedule.machines.iter_mut().for_each(Machine::start);
    while schedule.now < scenario.duration {
        schedule.tick();
        schedule.query_deleted_rules();
    }
    schedule.history.notifications = environment.alertmanager.notifications();
    schedule.read_recorded_series();
    schedule.find_unended_series();
    schedule.history
}

impl Schedule<'_> {
    fn advance_clock(&mut self) {
        self.now += 1;
        let elapsed_ms = self.scenario.to_ms(self.now) - START_MS;
        set_system_time(Duration::from_millis(elapsed_ms.unsigned_abs()));
    }

    fn tick(&mut self) {
        self.advance_clock();
        let (scenario, now) = (self.scenario, self.now);
        self.apply_events();
        if now % scenario.tick != 0 && !self.machines.iter().any(Machine::is_changing) {
            return;
        }
        for queue in &mut self.queues {
            queue.send(scenario, &self.history.series, &self.machines[0], now);
        }
        self.machines.iter_mut().for_each(Machine::run_until_idle);
        self.settle();
        for queue in &mut self.queues {
            if queue.receive(&mut self.history.series, now) {
                self.history.write_times.push(now);
            }
        }
        for (fault, caught_up_at) in scenario.faults.iter().zip(&mut self.history.caught_up_at) {
            if *caught_up_at == NEVER
                && now >= fault.span.end
                && !self.queues.iter().any(|queue| queue.is_delayed_by(fault, now))
            {
                *caught_up_at = now;
            }
        }
    }

    /// Runs the machines until no message is in flight.
    fn settle(&mut self) {
        while let Some(machine) = self.machines.iter_mut().find(|one| one.has_woken_tasks()) {
            machine.run_until_idle();
        }
    }

    fn apply_events(&mut self) {
        let (scenario, now) = (self.scenario, self.now);
        if scenario.edits.contains(&now) || scenario.rules.iter().any(|one| one.deleted_at == now) {
            rule_files::write(scenario, now);
        }
        for fault in &scenario.faults {
            let (machine, is_clean) = match fault.kind {
                FaultKind::Outage { cause: Cause::Crash, .. } => (0, false),
                FaultKind::Outage { cause: Cause::CleanStop, .. } => (0, true),
                FaultKind::RulerDown { ruler, is_clean } => (1 + ruler, is_clean),
                FaultKind::Cut { cluster, part, removed_at } if removed_at == now => {
                    self.remove_senders(cluster, part);
                    continue;
                }
                _ => continue,
            };
            let machine = &mut self.machines[machine];
            if now == fault.span.start && is_clean {
                machine.stop();
            } else if now == fault.span.start {
                machine.crash();
            } else if now == fault.span.end {
                machine.start();
            }
        }
    }

    /// Removes the servers of a part of a cluster through the senders API.
    fn remove_senders(&self, cluster: usize, part: Part) {
        let servers = &self.scenario.clusters[cluster];
        let replicas: Vec<_> = match part {
            Part::Shard(shard) => (0..servers.replicas).map(|r| replica_label(shard, r)).collect(),
            Part::Replica(r) => (0..servers.shards).map(|shard| replica_label(shard, r)).collect(),
            Part::Cluster | Part::Queue(_) => vec![String::new()],
        };
        let (services, runtime) = self.machines[0].services().unwrap();
        let api = services.senders.unwrap().get().unwrap().clone();
        runtime.spawn(async move {
            for replica in replicas {
                let sender = v1::Sender {
                    tenant: TenantId::anonymous().to_string(),
                    cluster: format!("c{cluster}"),
                    prometheus: PROMETHEUS.to_owned(),
                    replica,
                    ..v1::Sender::default()
                };
                api.forget_sender(sender).await.unwrap();
            }
        });
    }

    /// Counts the series of each deleted recording rule when they must have ended.
    fn query_deleted_rules(&mut self) {
        let now = self.now;
        for (index, rule) in self.scenario.rules.iter().enumerate() {
            // The margin includes the time until the ruler reads the changed file.
            if rule.pending.is_none() && now == rule.deleted_at + 2 * rule.interval + 30 {
                let result = self.query(format!("{}{{id=\"{}\"}}", rule.name, rule.id), now);
                self.history.remaining_series.extend(result.map(|one| (index, now, one.series())));
            }
        }
    }

    /// Reads the recorded series once they no longer grow. Each write takes one tick, so a large set of
    /// groups needs minutes to repeat the evaluations of a long fault.
    fn read_recorded_series(&mut self) {
        let end = self.scenario.duration;
        let count = |all: &[varve_model::Series]| -> usize {
            all.iter().map(|series| series.floats.times.len()).sum()
        };
        loop {
            let recorded = match self.query(format!("ticks:sum[{end}s]"), end) {
                Some(QueryValue::Matrix(recorded)) => recorded,
                other => panic!("failed to query the recorded series: {other:?}"),
            };
            if count(&recorded) == count(&self.history.recorded) {
                return;
            }
            self.history.recorded = recorded;
            (0..REPEAT_PAUSE).for_each(|_| self.tick());
        }
    }

    /// Finds the results that lack a stale marker for a series of an earlier result.
    fn find_unended_series(&mut self) {
        let end = self.scenario.duration;
        let [newest, oldest] =
            ["max", "min"].map(|of| format!("{of} by (cluster) (timestamp({CHURN}))"));
        let result = self.query(format!("({newest} > {oldest})[{end}s:15s]"), end);
        let Some(QueryValue::Matrix(series)) = result else {
            panic!("failed to query the recorded series: {result:?}")
        };
        let seconds = series.iter().flat_map(|series| &series.floats.values);
        let times = seconds.map(|seconds| self.scenario.to_time((seconds * 1e3).round() as i64));
        self.history.unended = times.collect();
    }

    /// Runs an instant query, and continues the schedule until it ends. Returns `None` if it fails.
    fn query(&mut self, text: String, time: i64) -> Option<QueryValue> {
        let (services, runtime) = self.machines[0].services()?;
        let task = runtime.spawn(instant_query(services, text, self.scenario.to_ms(time)));
        let deadline = self.now + REQUEST_TIMEOUT;
        self.settle();
        while !task.is_finished() && self.now < deadline {
            self.tick();
        }
        task.now_or_never()?.ok()?.ok()
    }
}

async fn instant_query(
    services: ServiceSlots,
    text: String,
    time_ms: i64,
) -> Result<QueryValue, Error> {
    let (querier, tenant) =
        (services.querier.unwrap().get().unwrap().clone(), TenantId::anonymous());
    let query = internal_query(&*querier, &tenant, &text, time_ms, false)?;
    Ok(querier.instant(tenant, query).await?.value)
}
