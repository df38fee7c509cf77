//! A semaphore that serves waiting owners (tenants) in round-robin order, so that an owner with
//! many requests cannot starve the others.
//!
//! Order alone does not help if one owner holds all permits for a long time. An owner therefore gets
//! another permit only while it holds less than seven times the free permits.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Maximum ratio of the permits that one owner holds to the free permits.
const MAX_HELD_PER_FREE: usize = 7;
/// Minimum number of permits of which one is kept for other owners.
const MIN_PERMITS_FOR_RESERVE: usize = 4;

/// A semaphore with one queue per owner. Permits are granted to the queues in round-robin order.
#[derive(Debug)]
pub struct FairSemaphore {
    max_outstanding: usize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    free: usize,
    /// [`MAX_HELD_PER_FREE`], adjusted for a small number of permits.
    held_per_free: usize,
    outstanding: HashMap<Arc<str>, Outstanding>,
    /// Owners with waiters, in the order in which they are served.
    rotation: VecDeque<Arc<str>>,
    waiting: HashMap<Arc<str>, VecDeque<oneshot::Sender<()>>>,
}

/// The permits of one owner.
#[derive(Debug, Default)]
struct Outstanding {
    held: usize,
    /// Number of held and awaited permits.
    total: usize,
}

/// A permit of a [`FairSemaphore`]. Dropping it admits the next waiter.
#[derive(Debug)]
pub struct FairPermit {
    semaphore: Arc<FairSemaphore>,
    owner: Arc<str>,
    /// The channel on which the permit is granted. `None` once the permit is held.
    wait: Option<oneshot::Receiver<()>>,
}

/// The error returned when an owner already holds or awaits the maximum number of permits. It
/// contains that number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooManyOutstanding(pub usize);

impl FairSemaphore {
    /// Creates a semaphore with the given number of permits (at least one). Each owner may hold or
    /// await at most `max_outstanding` permits.
    pub fn new(permits: usize, max_outstanding: usize) -> Arc<Self> {
        let state = State {
            free: permits.max(1),
            held_per_free: match permits {
                ..MIN_PERMITS_FOR_RESERVE => MIN_PERMITS_FOR_RESERVE,
                _ => MAX_HELD_PER_FREE.min(permits - 1),
            },
            outstanding: HashMap::new(),
            rotation: VecDeque::new(),
            waiting: HashMap::new(),
        };
        Arc::new(Self { max_outstanding, state: Mutex::new(state) })
    }

    /// Waits for a permit. This method is cancel safe: dropping the future does not leak a permit.
    ///
    /// # Errors
    /// Fails immediately if the owner already holds or awaits `max_outstanding` permits.
    pub async fn acquire(self: &Arc<Self>, owner: &str) -> Result<FairPermit, TooManyOutstanding> {
        let owner: Arc<str> = owner.into();
        let wait = self.enqueue(&owner)?;
        // From here on, `Drop` releases the permit even if the future is canceled.
        let mut permit = FairPermit { semaphore: Arc::clone(self), owner, wait };
        if let Some(wait) = &mut permit.wait {
            // Receiving cannot fail, because the sender is dropped only when the semaphore's state
            // is dropped.
            let _ = wait.await;
            permit.wait = None;
        }
        Ok(permit)
    }

    fn enqueue(
        &self,
        owner: &Arc<str>,
    ) -> Result<Option<oneshot::Receiver<()>>, TooManyOutstanding> {
        let mut state = self.state.lock();
        let outstanding = state.outstanding.entry(Arc::clone(owner)).or_default();
        if outstanding.total >= self.max_outstanding {
            return Err(TooManyOutstanding(outstanding.total));
        }
        outstanding.total += 1;
        if state.may_take(owner) {
            state.take(owner);
            return Ok(None);
        }
        let (send, receive) = oneshot::channel();
        let queue = state.waiting.entry(Arc::clone(owner)).or_default();
        queue.push_back(send);
        if queue.len() == 1 {
            state.rotation.push_back(Arc::clone(owner));
        }
        Ok(Some(receive))
    }
}

impl State {
    fn may_take(&self, owner: &str) -> bool {
        let held = self.outstanding.get(owner).map_or(0, |outstanding| outstanding.held);
        held < self.free.saturating_mul(self.held_per_free)
    }

    fn take(&mut self, owner: &str) {
        self.free -= 1;
        self.outstanding.get_mut(owner).into_iter().for_each(|outstanding| outstanding.held += 1);
    }

    /// Grants free permits to the next owners that may take them, skipping canceled waiters.
    fn grant(&mut self) {
        while self.free > 0
            && let Some(next) = self.rotation.iter().position(|owner| self.may_take(owner))
            && let Some(owner) = self.rotation.remove(next)
        {
            let Some(queue) = self.waiting.get_mut(&owner) else { continue };
            let first = queue.pop_front();
            if queue.is_empty() {
                self.waiting.remove(&owner);
            } else {
                self.rotation.push_back(Arc::clone(&owner));
            }
            if first.is_some_and(|waiter| waiter.send(()).is_ok()) {
                self.take(&owner);
            }
        }
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        let mut state = self.semaphore.state.lock();
        // A canceled waiter may already have been granted a permit that it has not received.
        let has_permit = self.wait.as_mut().is_none_or(|wait| {
            wait.close();
            wait.try_recv().is_ok()
        });
        if let Some(outstanding) = state.outstanding.get_mut(&self.owner) {
            outstanding.held -= usize::from(has_permit);
            outstanding.total -= 1;
            if outstanding.total == 0 {
                state.outstanding.remove(&self.owner);
            }
        }
        state.free += usize::from(has_permit);
        state.grant();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn owners_are_served_round_robin_up_to_their_limit() {
        let semaphore = FairSemaphore::new(1, 3);
        let running = semaphore.acquire("a").await.expect("free");
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = Vec::new();
        for owner in ["a", "a", "b"] {
            let (semaphore, order) = (Arc::clone(&semaphore), Arc::clone(&order));
            tasks.push(tokio::spawn(async move {
                let _permit = semaphore.acquire(owner).await.expect("waits");
                order.lock().push(owner);
            }));
            tokio::task::yield_now().await;
        }
        assert_eq!(
            semaphore.acquire("a").await.expect_err("the fourth request exceeds the limit"),
            TooManyOutstanding(3)
        );
        drop(running);
        for task in tasks {
            task.await.expect("ran");
        }
        assert_eq!(*order.lock(), ["a", "b", "a"]);
        assert!(semaphore.state.lock().outstanding.is_empty());
        assert_eq!(semaphore.state.lock().free, 1);
    }

    #[tokio::test]
    async fn canceled_waiter_does_not_leak_a_permit() {
        let semaphore = FairSemaphore::new(1, 10);
        let running = semaphore.acquire("a").await.expect("free");
        let waiter = {
            let semaphore = Arc::clone(&semaphore);
            tokio::spawn(async move { semaphore.acquire("b").await.map(drop) })
        };
        tokio::task::yield_now().await;
        waiter.abort();
        let _ = waiter.await;
        drop(running);
        semaphore.acquire("c").await.expect("the permit was released");
    }

    #[tokio::test]
    async fn permit_granted_to_a_canceled_waiter_is_released() {
        let semaphore = FairSemaphore::new(1, 10);
        let running = semaphore.acquire("a").await.expect("free");
        let mut waiter = Box::pin(semaphore.acquire("b"));
        tokio::select! {
            biased;
            _ = &mut waiter => panic!("no permit is free"),
            () = std::future::ready(()) => {}
        }
        drop(running);
        drop(waiter);
        assert_eq!(semaphore.state.lock().free, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn one_owner_gets_most_permits_but_never_the_last() {
        for (permits, expected) in [(4, 3), (8, 7), (20, 18), (64, 56)] {
            let semaphore = FairSemaphore::new(permits, usize::MAX);
            let acquire = async |owner| {
                let limit = std::time::Duration::from_secs(1);
                tokio::time::timeout(limit, semaphore.acquire(owner)).await.ok()
            };
            let mut held = Vec::new();
            while let Some(permit) = acquire("noisy").await {
                held.push(permit);
            }
            assert_eq!(held.len(), expected);
            assert!(acquire("quiet").await.is_some());
            let (next, _) = tokio::join!(acquire("noisy"), async { drop(held.pop()) });
            assert!(next.is_some(), "a released permit goes to the waiter");
        }
    }
}
