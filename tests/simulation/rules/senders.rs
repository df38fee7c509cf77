//! Model senders: remote write queues that deliver in order, retry, and drain their backlogs.

use std::collections::BTreeMap;

use futures::FutureExt;
use prost::encoding::{bytes, double, int64, string};
use tokio::task::JoinHandle;
use varve_model::{TenantId, stale_nan};
use varve_service::WriteResult;
use varve_wire::remote_write::{Protocol, RawRequest};

use super::machine::Machine;
use super::scenario::{Fault, FaultKind, Loss, NEVER, Part, Scenario};
use super::series::Series;

/// The value of the `prometheus` label. All shards and replicas share it.
pub(super) const PROMETHEUS: &str = "monitoring/k8s";
/// How much later the second replica of a pair scrapes.
pub(super) const REPLICA_OFFSET_MS: i64 = 700;
const RETRY_DELAY: i64 = 3;

pub(super) fn replica_label(shard: usize, replica: usize) -> String {
    format!("prometheus-k8s-shard-{shard}-{replica}")
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct QueueId {
    cluster: usize,
    /// The shard, or `None` for a short-lived job.
    shard: Option<usize>,
    replica: usize,
    queue: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// The time at which the sample is sent if there is no fault.
    due: i64,
    series: usize,
    sample: usize,
}

pub(super) struct Queue {
    id: QueueId,
    entries: Vec<Entry>,
    /// The number of acknowledged entries.
    sent: usize,
    /// The request in flight, and the value of `sent` after its success.
    request: Option<(JoinHandle<WriteResult>, usize)>,
    retry_at: i64,
    /// The encoded labels of each series.
    labels: BTreeMap<usize, Vec<u8>>,
}

pub(super) fn queues(scenario: &Scenario, all: &[Series]) -> Vec<Queue> {
    let mut queues = BTreeMap::<QueueId, Vec<Entry>>::new();
    for (index, series) in all.iter().enumerate() {
        let Series { cluster, shard, queue, .. } = *series;
        let servers = shard.map(|_| &scenario.clusters[cluster]);
        let scale_down = scenario.faults.iter().find(|fault| {
            fault.kind == FaultKind::ScaleDown { cluster }
                && shard == servers.map(|servers| servers.shards - 1)
        });
        let moved_at = scale_down.filter(|_| shard.is_some()).map_or(NEVER, |one| one.span.start);
        for replica in 0..servers.map_or(1, |servers| servers.replicas) {
            for (sample, due) in series.samples.iter().map(|one| one.time + series.lag).enumerate()
            {
                let shard = if due >= moved_at { Some(0) } else { shard };
                let entries = queues.entry(QueueId { cluster, shard, replica, queue }).or_default();
                entries.push(Entry { due, series: index, sample });
            }
        }
    }
    let queue = |(id, mut entries): (QueueId, Vec<Entry>)| {
        entries.sort_unstable();
        for fault in &scenario.faults {
            let discards = match fault.loss {
                Loss::None => false,
                Loss::FirstReplica => {
                    id.replica == 0
                        && id.shard.is_some()
                        && scenario.clusters[id.cluster].replicas > 1
                }
                Loss::AllReplicas => true,
            };
            if let Some(end) = id.resumes_at(fault).filter(|_| discards) {
                entries.retain(|entry| !(fault.span.start..end).contains(&entry.due));
            }
        }
        Queue { id, entries, sent: 0, request: None, retry_at: 0, labels: BTreeMap::new() }
    };
    queues.into_iter().map(queue).collect()
}

impl QueueId {
    /// Returns the time at which the queue resumes after `fault`, or `None` if it is not affected.
    fn resumes_at(self, fault: &Fault) -> Option<i64> {
        let QueueId { cluster, shard, replica, queue } = self;
        match fault.kind {
            FaultKind::Cut { cluster: cut, part, .. } if cut == cluster => match part {
                Part::Cluster => true,
                Part::Shard(cut) => shard == Some(cut),
                Part::Replica(cut) => shard.is_some() && replica == cut,
                Part::Queue(cut) => shard == Some(0) && queue == cut,
            }
            .then_some(fault.span.end),
            FaultKind::Outage { max_backoff, .. } => {
                let turn = (fault.span.start as usize + 2 * cluster + shard.unwrap_or(0)) % 3;
                Some(fault.span.end + max_backoff * turn as i64 / 2)
            }
            _ => None,
        }
    }
}

impl Queue {
    /// Returns whether `fault` still delays the queue.
    pub(super) fn is_delayed_by(&self, fault: &Fault, now: i64) -> bool {
        let has_backlog = self.entries.get(self.sent).is_some_and(|next| next.due <= now);
        self.id.resumes_at(fault).is_some_and(|at| now < at || has_backlog)
    }

    /// Sends the next request if one is due.
    pub(super) fn send(&mut self, scenario: &Scenario, all: &[Series], varve: &Machine, now: i64) {
        let Some(next) = self.entries.get(self.sent).filter(|next| next.due <= now) else { return };
        if self.request.is_some() || now < self.retry_at {
            return;
        }
        let mut speed = NEVER;
        for fault in scenario.faults.iter().filter(|fault| fault.span.start <= now) {
            match self.id.resumes_at(fault) {
                Some(at) if now < at => return,
                Some(_) => speed = fault.drain_speed,
                None => {}
            }
        }
        let Some((services, runtime)) = varve.services() else { return };
        let pending = &self.entries[self.sent..];
        let newest = now.min(next.due + speed * scenario.tick - 1);
        let end = self.sent + pending.partition_point(|entry| entry.due <= newest);
        // The backlog is replayed at `speed`, so a slow sender pauses between two scrapes.
        let gap = self.entries.get(end).filter(|one| one.due <= now).map(|one| one.due - next.due);
        self.retry_at = now + gap.map_or(0, |gap| gap / speed);
        let request = RawRequest::new(Protocol::V1, self.encode(scenario, all, end), usize::MAX);
        let writer = services.writer.unwrap().get().unwrap().clone();
        let write = async move { writer.write(TenantId::anonymous(), request).await };
        self.request = Some((runtime.spawn(write), end));
    }

    /// Processes the response to the request in flight. Returns whether Varve has accepted it.
    pub(super) fn receive(&mut self, all: &mut [Series], now: i64) -> bool {
        let Some((response, end)) = self.request.take_if(|(task, _)| task.is_finished()) else {
            return false;
        };
        let Some(Ok(WriteResult { failure: None, refused, .. })) = response.now_or_never() else {
            self.retry_at = now + RETRY_DELAY;
            return false;
        };
        assert_eq!(refused.samples, 0, "{}", refused.message);
        for entry in &self.entries[self.sent..end] {
            let arrived_at = &mut all[entry.series].samples[entry.sample].arrived_at;
            *arrived_at = now.min(*arrived_at);
        }
        self.sent = end;
        true
    }

    /// Encodes the pending entries before `end` as a remote write 1.0 request.
    fn encode(&mut self, scenario: &Scenario, all: &[Series], end: usize) -> Vec<u8> {
        let mut request = Vec::new();
        for entry in &self.entries[self.sent..end] {
            let series = &all[entry.series];
            let labels =
                self.labels.entry(entry.series).or_insert_with(|| encode_labels(self.id, series));
            let (mut message, mut encoded) = (labels.clone(), Vec::new());
            let sample = series.samples[entry.sample];
            let time_ms = scenario.to_ms(sample.time) + REPLICA_OFFSET_MS * self.id.replica as i64;
            double::encode(1, &sample.value.unwrap_or(stale_nan()), &mut encoded);
            int64::encode(2, &time_ms, &mut encoded);
            bytes::encode(2, &encoded, &mut message);
            bytes::encode(1, &message, &mut request);
        }
        request
    }
}

fn encode_labels(id: QueueId, series: &Series) -> Vec<u8> {
    let mut labels = series.labels.clone();
    labels.push(("cluster", format!("c{}", id.cluster)));
    if let Some(shard) = id.shard {
        labels.push(("prometheus", PROMETHEUS.to_owned()));
        labels.push(("prometheus_replica", replica_label(shard, id.replica)));
    }
    labels.sort_unstable();
    let mut message = Vec::new();
    for (name, value) in labels {
        let mut label = Vec::new();
        string::encode(1, &name.to_owned(), &mut label);
        string::encode(2, &value, &mut label);
        bytes::encode(1, &label, &mut message);
    }
    message
}
