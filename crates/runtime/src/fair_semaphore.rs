//! A semaphore that serves waiting owners (tenants) in round-robin order, so that an owner with
//! many requests cannot starve the others.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A semaphore with one queue per owner. Permits are granted to the queues in round-robin order.
#[derive(Debug)]
pub struct FairSemaphore {
    max_outstanding: usize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    free: usize,
    /// Number of held and awaited permits per owner.
    outstanding: HashMap<Arc<str>, usize>,
    /// Owners with waiters, in the order in which they are served.
    rotation: VecDeque<Arc<str>>,
    waiting: HashMap<Arc<str>, VecDeque<oneshot::Sender<()>>>,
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
        if *outstanding >= self.max_outstanding {
            return Err(TooManyOutstanding(*outstanding));
        }
        *outstanding += 1;
        if state.free > 0 {
            state.free -= 1;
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
    /// Grants a released permit to the next owner, skipping canceled waiters.
    fn grant_next(&mut self) {
        while let Some(owner) = self.rotation.pop_front() {
            let Some(queue) = self.waiting.get_mut(&owner) else { continue };
            let first = queue.pop_front();
            if queue.is_empty() {
                self.waiting.remove(&owner);
            } else {
                self.rotation.push_back(owner);
            }
            if first.is_some_and(|waiter| waiter.send(()).is_ok()) {
                return;
            }
        }
        self.free += 1;
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        let mut state = self.semaphore.state.lock();
        if let Some(n) = state.outstanding.get_mut(&self.owner) {
            *n -= 1;
            if *n == 0 {
                state.outstanding.remove(&self.owner);
            }
        }
        // A canceled waiter may already have been granted a permit that it has not received.
        let has_permit = self.wait.as_mut().is_none_or(|wait| {
            wait.close();
            wait.try_recv().is_ok()
        });
        if has_permit {
            state.grant_next();
        }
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
}
