//! The queue of one Alertmanager, which tenants share fairly.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::PostableAlert;

/// Maximum number of alerts in a queue.
const MAX_ALERTS: usize = 10_000;

/// The number and the memory of alerts.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    alerts: usize,
    bytes: usize,
}

impl Size {
    fn add(&mut self, alert: &PostableAlert) {
        (self.alerts, self.bytes) = (self.alerts + 1, self.bytes + alert.memory());
    }

    fn remove(&mut self, alert: &PostableAlert) {
        (self.alerts, self.bytes) = (self.alerts - 1, self.bytes - alert.memory());
    }
}

/// The sending end of a queue. Dropping it ends the [`Receiver`] once the queue is empty.
pub(super) struct Sender {
    state: Arc<Mutex<State>>,
    capacity: Size,
    wake: mpsc::Sender<()>,
}

/// The receiving end of a queue.
pub(super) struct Receiver {
    state: Arc<Mutex<State>>,
    wake: mpsc::Receiver<()>,
    /// The tenant of the last batch.
    last_tenant: String,
}

#[derive(Default)]
struct State {
    by_tenant: BTreeMap<String, (VecDeque<PostableAlert>, Size)>,
    total: Size,
}

/// Creates a queue whose alerts use at most `max_bytes` of memory.
pub(super) fn channel(max_bytes: usize) -> (Sender, Receiver) {
    let (state, (wake, woken)) = (Arc::<Mutex<State>>::default(), mpsc::channel(1));
    let receiver = Receiver { state: Arc::clone(&state), wake: woken, last_tenant: String::new() };
    (Sender { state, capacity: Size { alerts: MAX_ALERTS, bytes: max_bytes }, wake }, receiver)
}

impl Sender {
    /// Queues the alerts. If the queue is full, drops the newest alerts of the tenant that has the
    /// most alerts or bytes. Returns the number of dropped alerts.
    pub(super) fn send(&self, alerts: &[PostableAlert]) -> u64 {
        let (State { by_tenant, total }, mut dropped) = (&mut *self.state.lock(), 0);
        for alert in alerts {
            let (queue, size) = by_tenant.entry(alert.tenant.clone()).or_default();
            queue.push_back(alert.clone());
            size.add(alert);
            total.add(alert);
            for measure in [|size: Size| size.bytes, |size: Size| size.alerts] {
                while measure(*total) > measure(self.capacity)
                    && let Some((queue, size)) =
                        by_tenant.values_mut().max_by_key(|(_, size)| measure(*size))
                    && let Some(newest) = queue.pop_back()
                {
                    size.remove(&newest);
                    total.remove(&newest);
                    dropped += 1;
                }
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
        let State { by_tenant, total } = &mut *self.state.lock();
        let later = by_tenant.range::<String, _>((Excluded(&self.last_tenant), Unbounded));
        self.last_tenant = later.chain(&*by_tenant).next()?.0.clone();
        let (queue, size) = by_tenant.get_mut(&self.last_tenant)?;
        let batch: Vec<_> = queue.drain(..limit.min(queue.len())).collect();
        for alert in &batch {
            size.remove(alert);
            total.remove(alert);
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

    fn alerts(tenant: &str, count: usize) -> Vec<PostableAlert> {
        vec![PostableAlert { tenant: tenant.to_owned(), ..PostableAlert::default() }; count]
    }

    #[tokio::test]
    async fn full_queue_neither_drops_nor_delays_the_alerts_of_a_quiet_tenant() {
        let (mut sender, mut receiver) = channel(usize::MAX);
        sender.capacity.alerts = 10;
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
    async fn large_alerts_do_not_displace_the_small_alerts_of_another_tenant() {
        let (sender, mut receiver) = channel(100_000);
        let mut large = alerts("noisy", 10);
        large.iter_mut().for_each(|alert| alert.generator_url = "x".repeat(30_000));
        assert_eq!(sender.send(&alerts("quiet", 20)), 0);
        assert_eq!(sender.send(&large), 8);
        assert_eq!(receiver.next_batch(100).await.map(|batch| batch.len()), Some(2));
        assert_eq!(receiver.next_batch(100).await.map(|batch| batch.len()), Some(20));
    }
}
