//! The queue of one Alertmanager, which tenants share fairly.
//!
//! Only memory limits the queue. All alerts of a ruler can be due at once, in the same order at each
//! resend, so a limit on their number would drop the same alerts every time.
//!
//! Each queue is a fair share of one [`pool`], so unavailable Alertmanagers leave memory for the
//! others.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use varve_runtime::memory::{FULL_ALERT_QUEUES, Lease, MemoryPool, MemoryUse};

use super::PostableAlert;

/// The sending end of a queue. Dropping it ends the [`Receiver`] once the queue is empty.
pub(super) struct Sender {
    state: Arc<Mutex<State>>,
    wake: mpsc::Sender<()>,
}

/// The receiving end of a queue.
pub(super) struct Receiver {
    state: Arc<Mutex<State>>,
    wake: mpsc::Receiver<()>,
    /// The tenant of the last batch.
    last_tenant: String,
}

struct State {
    /// The alerts of each tenant, and their memory in bytes.
    by_tenant: BTreeMap<String, (VecDeque<PostableAlert>, u64)>,
    /// The memory of all alerts.
    memory: Lease,
}

/// Creates the pool for all queues. Each queue may use at most `max_queue_bytes` of this pool.
pub(super) fn pool(max_queue_bytes: usize) -> MemoryPool {
    let limit = FULL_ALERT_QUEUES.saturating_mul(max_queue_bytes as u64);
    MemoryPool::of_process(MemoryUse::AlertQueues, limit)
}

/// Creates a queue whose alerts are charged to a [`pool`].
pub(super) fn channel(pool: &MemoryPool) -> (Sender, Receiver) {
    let memory = pool.request(pool.limit() / FULL_ALERT_QUEUES).lease();
    let state = Arc::new(Mutex::new(State { by_tenant: BTreeMap::new(), memory }));
    let (wake, woken) = mpsc::channel(1);
    let receiver = Receiver { state: Arc::clone(&state), wake: woken, last_tenant: String::new() };
    (Sender { state, wake }, receiver)
}

impl Sender {
    /// Queues the alerts. If the queue is full, drops the newest alerts of the tenant that uses the
    /// most memory. Returns the number of dropped alerts.
    pub(super) fn send(&self, alerts: &[PostableAlert]) -> u64 {
        let (State { by_tenant, memory }, mut dropped) = (&mut *self.state.lock(), 0);
        let max_bytes = memory.bytes() + memory.pool().free();
        for alert in alerts {
            let (queue, size) = by_tenant.entry(alert.tenant.clone()).or_default();
            let bytes = alert.memory(queue.back());
            *size += bytes;
            memory.force(bytes);
            queue.push_back(alert.clone());
            while memory.bytes() > max_bytes
                && let Some((queue, size)) = by_tenant.values_mut().max_by_key(|(_, size)| *size)
                && let Some(newest) = queue.pop_back()
            {
                let bytes = newest.memory(queue.back());
                *size -= bytes;
                memory.shrink(bytes);
                dropped += 1;
            }
        }
        by_tenant.retain(|_, (queue, _)| !queue.is_empty());
        // A full channel means that the receiver is already due to wake up.
        let _ = self.wake.try_send(());
        dropped
    }
}

impl Receiver {
    /// Returns the oldest `limit` alerts of the next tenant, in round-robin order.
    pub(super) async fn next_batch(&mut self, limit: usize) -> Option<Vec<PostableAlert>> {
        loop {
            if let Some(batch) = self.take(limit) {
                return Some(batch);
            }
            self.wake.recv().await?;
        }
    }

    fn take(&mut self, limit: usize) -> Option<Vec<PostableAlert>> {
        let State { by_tenant, memory } = &mut *self.state.lock();
        let later = by_tenant.range::<String, _>((Excluded(&self.last_tenant), Unbounded));
        self.last_tenant = later.chain(&*by_tenant).next()?.0.clone();
        let (queue, size) = by_tenant.get_mut(&self.last_tenant)?;
        let mut batch = Vec::new();
        while batch.len() < limit
            && let Some(oldest) = queue.pop_front()
        {
            let bytes = oldest.memory(queue.front());
            *size -= bytes;
            memory.shrink(bytes);
            batch.push(oldest);
        }
        if queue.is_empty() {
            by_tenant.remove(&self.last_tenant);
        }
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notify::POSTABLE_OVERHEAD;

    fn alerts(tenant: &str, count: usize) -> Vec<PostableAlert> {
        vec![PostableAlert { tenant: tenant.to_owned(), ..PostableAlert::default() }; count]
    }

    #[tokio::test]
    async fn full_queue_neither_drops_nor_delays_the_alerts_of_a_quiet_tenant() {
        let (sender, mut receiver) = channel(&pool(10 * POSTABLE_OVERHEAD));
        assert_eq!(sender.send(&alerts("noisy", 15)), 5);
        assert_eq!(sender.send(&alerts("quiet", 2)), 2);
        drop(sender);
        let mut batches = Vec::new();
        while let Some(batch) = receiver.next_batch(3).await {
            batches.push(format!("{} {}", batch.len(), batch[0].tenant));
        }
        assert_eq!(batches, ["3 noisy", "2 quiet", "3 noisy", "2 noisy"]);
    }

    #[tokio::test]
    async fn queue_holds_all_alerts_of_a_rule_that_fit_into_the_alert_memory() {
        let (count, url) = (20_000, Arc::<str>::from("x".repeat(8_000)));
        let (sender, mut receiver) = channel(&pool(count * POSTABLE_OVERHEAD + url.len()));
        let mut due = alerts("large", count);
        due.iter_mut().for_each(|alert| alert.generator_url = Arc::clone(&url));
        for _resend in 0..2 {
            assert_eq!(sender.send(&due), 0);
            assert_eq!(receiver.next_batch(usize::MAX).await.map(|batch| batch.len()), Some(count));
        }
    }

    #[test]
    fn full_queues_share_one_limit_and_leave_memory_for_another_queue() {
        let memory = pool(100 * POSTABLE_OVERHEAD);
        let unavailable: Vec<_> = (0..10).map(|_| channel(&memory)).collect();
        for _resend in 0..20 {
            for (sender, _) in &unavailable {
                sender.send(&alerts("noisy", 10));
            }
        }
        assert!((memory.limit() / 2..memory.limit()).contains(&memory.used()));
        assert_eq!(channel(&memory).0.send(&alerts("quiet", 2)), 0);
        drop(unavailable);
        assert_eq!(memory.used(), 0);
    }

    #[tokio::test]
    async fn large_alerts_do_not_displace_the_small_alerts_of_another_tenant() {
        let (sender, mut receiver) = channel(&pool(100_000));
        let mut large = alerts("noisy", 10);
        large.iter_mut().for_each(|alert| alert.generator_url = "x".repeat(30_000).into());
        assert_eq!(sender.send(&alerts("quiet", 20)), 0);
        assert_eq!(sender.send(&large), 8);
        assert_eq!(receiver.next_batch(100).await.map(|batch| batch.len()), Some(2));
        assert_eq!(receiver.next_batch(100).await.map(|batch| batch.len()), Some(20));
    }
}
