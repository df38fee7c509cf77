//! The registry of senders. A sender is a client that writes samples, such as a Prometheus server,
//! and is identified by its external labels.
//!
//! Each tenant's registry holds per-sender statistics and assigns the compact sender IDs that the
//! reference cache stores.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU8, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};
use varve_model::TenantId;
use varve_service::SenderCapacity;
use varve_wire::v1;
use xxhash_rust::xxh64::xxh64;

use crate::progress::SeriesSample;
use crate::refusal::Refusals;

/// The external labels that conventionally identify a Prometheus server, as set by users and the
/// Prometheus Operator.
const CLUSTER: &str = "cluster";
const PROMETHEUS: &str = "prometheus";
/// Maximum total length of the labels that identify a registered sender, in bytes.
const MAX_IDENTITY_BYTES: usize = 1024;

/// The identity of a sender. All fields except the tenant may be empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Identity {
    pub(crate) tenant: TenantId,
    pub(crate) cluster: String,
    pub(crate) prometheus: String,
    /// The values of the HA replica labels, joined with `/`.
    pub(crate) replica: String,
}

impl Identity {
    /// Returns the identity of a series' sender, and removes the replica labels from `pairs`.
    pub(crate) fn extract(
        tenant: &TenantId,
        pairs: &mut Vec<(&str, &str)>,
        replica_labels: &[String],
    ) -> Self {
        let mut replica = String::new();
        pairs.retain(|(name, value)| {
            let is_replica = replica_labels.iter().any(|label| label == name);
            if is_replica && !value.is_empty() {
                replica.push_str(if replica.is_empty() { "" } else { "/" });
                replica.push_str(value);
            }
            !is_replica
        });
        let value = |name: &str| {
            let pair = pairs.iter().find(|(label, _)| *label == name);
            pair.map_or("", |(_, value)| value).to_owned()
        };
        let (cluster, prometheus) = (value(CLUSTER), value(PROMETHEUS));
        Self { tenant: tenant.clone(), cluster, prometheus, replica }
    }

    /// Returns a hash that distinguishes the replicas of an HA pair, or 0 if the sender has no
    /// replica label.
    pub(crate) fn server(&self) -> u64 {
        if self.replica.is_empty() { 0 } else { xxh64(self.replica.as_bytes(), 0).max(1) }
    }

    /// Returns a hash that the replicas of an HA pair share. It is never 0.
    fn pair(&self) -> u64 {
        xxh64(self.prometheus.as_bytes(), xxh64(self.cluster.as_bytes(), 0)).max(1)
    }
}

/// A sender and its statistics since this process started.
pub(crate) struct Sender {
    identity: Identity,
    /// The cached result of [`Identity::server`].
    pub(crate) server: u64,
    /// A copy of [`SeriesSample::level`] that can be read without the lock.
    sampling_level: AtomicU8,
    stats: Mutex<SenderStats>,
}

impl Sender {
    /// Returns whether the progress of a series with this rank is sampled.
    pub(crate) fn samples_rank(&self, rank: u8) -> bool {
        rank >= self.sampling_level.load(Ordering::Relaxed)
    }

    fn to_proto(&self, with_progress: bool, now_ms: i64) -> v1::Sender {
        let mut stats = self.stats.lock();
        stats.sample.expire(now_ms);
        self.sampling_level.store(stats.sample.level(), Ordering::Relaxed);
        let Identity { tenant, cluster, prometheus, replica } = self.identity.clone();
        let refused = stats.refused.iter().map(|(reason, n)| ((*reason).to_owned(), *n));
        v1::Sender {
            tenant: tenant.to_string(),
            cluster,
            prometheus,
            replica,
            newest_ms: stats.newest_ms,
            seen_ms: stats.seen_ms,
            samples: stats.samples,
            refused: refused.collect(),
            last_refusal: stats.last_refusal.clone(),
            writes_alone: !stats.shares_requests,
            progress: with_progress.then(|| v1::SenderProgress {
                level: stats.sample.level().into(),
                series: stats.sample.series(),
                failed_ms: stats.failed_ms,
                ids_omit_replica: true,
            }),
            ..v1::Sender::default()
        }
    }
}

/// The statistics of one sender. Timestamps are milliseconds since the Unix epoch.
#[derive(Debug, Default)]
struct SenderStats {
    samples: u64,
    newest_ms: i64,
    seen_ms: i64,
    refused: BTreeMap<&'static str, u64>,
    last_refusal: String,
    /// The time of the last write that failed because Varve was unavailable.
    failed_ms: i64,
    /// Whether any request had series of this and of another sender.
    shares_requests: bool,
    sample: SeriesSample,
}

/// A tenant's senders, indexed by ID.
pub(crate) type SenderList = Arc<Vec<Arc<Sender>>>;

/// The number of registered senders of all tenants, and its limit.
#[derive(Default)]
pub(crate) struct SenderTotal {
    pub(crate) capacity: SenderCapacity,
    pub(crate) count: AtomicUsize,
}

/// The senders of one tenant. IDs are never reused; [`Senders::without_idle`] renumbers the senders.
pub(crate) struct Senders {
    /// A number that distinguishes this assignment of IDs from earlier ones.
    pub(crate) epoch: u32,
    /// The time of the last write that left a sender unregistered, or 0.
    overflowed_ms: AtomicI64,
    registry: RwLock<Registry>,
    total: Arc<SenderTotal>,
}

#[derive(Default)]
struct Registry {
    list: SenderList,
    numbers: HashMap<Identity, u16>,
}

impl Senders {
    pub(crate) fn new(epoch: u32, total: Arc<SenderTotal>) -> Self {
        Self { epoch, overflowed_ms: AtomicI64::new(0), registry: RwLock::default(), total }
    }

    /// Returns a snapshot of the registered senders.
    pub(crate) fn all(&self) -> SenderList {
        Arc::clone(&self.registry.read().list)
    }

    /// Returns the hash that identifies the HA pair of the sender with this ID.
    pub(crate) fn pair(&self, id: u16) -> Option<u64> {
        self.registry.read().list.get(usize::from(id)).map(|sender| sender.identity.pair())
    }

    /// Returns the ID of a sender, if it is registered.
    pub(crate) fn find(&self, identity: &Identity) -> Option<u16> {
        self.registry.read().numbers.get(identity).copied()
    }

    /// Returns the ID of a sender, registering it if necessary.
    ///
    /// Returns `None` if `limit` other senders are registered, if the tenant has reached its share of
    /// the [`SenderCapacity`], or if the identity is too long. The series of such a sender are stored,
    /// but neither cached nor monitored.
    pub(crate) fn register(&self, identity: &Identity, limit: u16, now_ms: i64) -> Option<u16> {
        if let Some(number) = self.find(identity) {
            return Some(number);
        }
        let mut registry = self.registry.write();
        if let Some(number) = registry.numbers.get(identity) {
            return Some(*number);
        }
        let bytes = identity.cluster.len() + identity.prometheus.len() + identity.replica.len();
        let (own, all) = (registry.list.len(), self.total.count.load(Ordering::Relaxed));
        let number = u16::try_from(own).ok().filter(|_| own < self.total.capacity.limit(own, all));
        let Some(number) = number.filter(|n| *n < limit && bytes <= MAX_IDENTITY_BYTES) else {
            self.overflowed_ms.store(now_ms, Ordering::Relaxed);
            return None;
        };
        self.total.count.fetch_add(1, Ordering::Relaxed);
        let (identity, server) = (identity.clone(), identity.server());
        registry.numbers.insert(identity.clone(), number);
        let sender =
            Sender { identity, server, sampling_level: AtomicU8::new(0), stats: Mutex::default() };
        Arc::make_mut(&mut registry.list).push(Arc::new(sender));
        Some(number)
    }

    /// Returns whether a write has left a sender unregistered since `time_ms`.
    pub(crate) fn has_overflowed_since(&self, time_ms: i64) -> bool {
        self.overflowed_ms.load(Ordering::Relaxed) > time_ms.max(0)
    }

    /// Returns the number of senders that have written since `time_ms`, and the number of all senders.
    pub(crate) fn count_active(&self, time_ms: i64) -> (usize, usize) {
        let all = self.all();
        (all.iter().filter(|sender| sender.stats.lock().seen_ms > time_ms).count(), all.len())
    }

    /// Returns a registry of the senders that have written since `time_ms`, with new IDs.
    pub(crate) fn without_idle(&self, time_ms: i64, epoch: u32) -> Self {
        let mut list = self.all().to_vec();
        list.retain(|sender| sender.stats.lock().seen_ms > time_ms);
        let numbers = list.iter().map(|sender| sender.identity.clone()).zip(0..).collect();
        Self {
            registry: RwLock::new(Registry { list: Arc::new(list), numbers }),
            ..Self::new(epoch, Arc::clone(&self.total))
        }
    }

    /// Adds the statistics of a request that the sender will not retry.
    pub(crate) fn record(
        &self,
        sender_stats: &RequestSenderStats,
        refusals: &Refusals,
        message: &str,
        now_ms: i64,
    ) {
        let all = self.all();
        let largest =
            sender_stats.totals.iter().max_by_key(|(_, samples, _)| *samples).map(|(n, ..)| *n);
        for (number, samples, newest) in &sender_stats.totals {
            let Some(sender) = all.get(usize::from(*number)) else { continue };
            let mut stats = sender.stats.lock();
            stats.samples += samples;
            stats.newest_ms = stats.newest_ms.max(*newest);
            stats.seen_ms = stats.seen_ms.max(now_ms);
            stats.shares_requests |= sender_stats.totals.len() > 1;
            // Attribute refusals to the sender with the most samples. A request almost always has
            // only one sender.
            if Some(*number) == largest && !refusals.is_empty() {
                for (reason, count) in refusals.of_samples() {
                    *stats.refused.entry(reason).or_default() += count;
                }
                message.clone_into(&mut stats.last_refusal);
            }
        }
        for series in sender_stats.progress.chunk_by(|(a, _), (b, _)| a == b) {
            let Some(sender) = all.get(usize::from(series[0].0)) else { continue };
            let sample = &mut sender.stats.lock().sample;
            series.iter().for_each(|(_, progress)| sample.record(*progress, now_ms));
            sender.sampling_level.store(sample.level(), Ordering::Relaxed);
        }
    }

    /// Records a request that failed because Varve was unavailable.
    pub(crate) fn record_failure(&self, sender_stats: &RequestSenderStats, now_ms: i64) {
        let all = self.all();
        for sender in sender_stats.totals.iter().filter_map(|(n, ..)| all.get(usize::from(*n))) {
            let mut stats = sender.stats.lock();
            (stats.seen_ms, stats.failed_ms) = (stats.seen_ms.max(now_ms), now_ms);
        }
    }

    /// Records a request that was rejected by the tenant's rate limit.
    pub(crate) fn record_rate_limited(
        &self,
        sender_stats: &RequestSenderStats,
        message: &str,
        now_ms: i64,
    ) {
        let all = self.all();
        for (number, samples, _) in &sender_stats.totals {
            let Some(sender) = all.get(usize::from(*number)) else { continue };
            let mut stats = sender.stats.lock();
            stats.seen_ms = stats.seen_ms.max(now_ms);
            *stats.refused.entry("rate_limited").or_default() += samples;
            message.clone_into(&mut stats.last_refusal);
        }
    }

    /// Returns the statistics of every sender since this process started.
    pub(crate) fn snapshot(&self, with_progress: bool, now_ms: i64) -> Vec<v1::Sender> {
        let all = self.all();
        let reports = all.iter().map(|sender| sender.to_proto(with_progress, now_ms));
        reports.filter(|sender| sender.seen_ms > 0).collect()
    }
}

/// The per-sender statistics of one request.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestSenderStats {
    /// The ID, sample count and newest timestamp of each sender.
    totals: Vec<(u16, u64, i64)>,
    /// The progress of the series that may be sampled, each with the ID of its sender.
    pub(crate) progress: Vec<(u16, v1::SeriesProgress)>,
}

impl RequestSenderStats {
    pub(crate) fn add(&mut self, sender: u16, samples: u64, newest: i64) {
        // Search from the end, because adjacent series usually have the same sender.
        let entry = self.totals.iter_mut().rev().find(|(number, ..)| *number == sender);
        match entry {
            Some((_, all, last)) => (*all, *last) = (*all + samples, newest.max(*last)),
            None => self.totals.push((sender, samples, newest)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(labels: &[(&'static str, &'static str)]) -> Identity {
        let replica_labels = ["prometheus_replica".to_owned(), "__replica__".to_owned()];
        let mut labels = labels.to_vec();
        let identity = Identity::extract(&TenantId::anonymous(), &mut labels, &replica_labels);
        assert!(
            labels.contains(&("job", "a")) && labels.iter().all(|(n, _)| !n.contains("replica"))
        );
        identity
    }

    #[test]
    fn external_labels_identify_a_sender() {
        assert_eq!(identity(&[("job", "a")]).server(), 0);
        let one = identity(&[
            ("cluster", "c"),
            ("job", "a"),
            ("prometheus", "m/k"),
            ("prometheus_replica", "p-0"),
        ]);
        let values = [&one.cluster, &one.prometheus, &one.replica].map(String::as_str);
        assert_eq!(values, ["c", "m/k", "p-0"]);
        let other = identity(&[("job", "a"), ("prometheus_replica", "p-1")]);
        assert!(one.server() != 0 && other.server() != 0 && one.server() != other.server());
        assert_eq!(identity(&[("job", "a"), ("prometheus_replica", "")]).server(), 0);
    }
}
