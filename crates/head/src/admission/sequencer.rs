//! A sequencer that orders batches, so that a batch can wait until all earlier ones are durable.

use std::collections::BTreeSet;

use tokio::sync::watch;

/// Tracks in-flight batches in the order they started.
#[derive(Default)]
pub(crate) struct Sequencer(watch::Sender<State>);

#[derive(Default)]
struct State {
    next: u64,
    in_flight: BTreeSet<u64>,
    /// Number of batches that ended without being confirmed as durable.
    failures: u64,
}

/// One batch's position in the sequence. The batch counts as failed unless [`Ticket::succeed`] is
/// called.
pub(crate) struct Ticket<'a> {
    sequencer: &'a Sequencer,
    number: u64,
    /// Value of [`State::failures`] when the batch started.
    failures: u64,
    is_durable: bool,
}

impl Sequencer {
    /// Returns the number of batches that have failed.
    pub(crate) fn failures(&self) -> u64 {
        self.0.borrow().failures
    }

    pub(crate) fn begin(&self) -> Ticket<'_> {
        let (mut number, mut failures) = (0, 0);
        self.0.send_modify(|state| {
            (number, failures) = (state.next, state.failures);
            state.next += 1;
            state.in_flight.insert(number);
        });
        Ticket { sequencer: self, number, failures, is_durable: false }
    }
}

impl Ticket<'_> {
    /// Returns the batch's position in the sequence.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the number of batches that had failed when this one started.
    pub(crate) fn failures(&self) -> u64 {
        self.failures
    }

    /// Waits for all earlier batches. Returns `false` if any batch has failed since this one
    /// started.
    pub(crate) async fn wait_for_earlier(&self) -> bool {
        let mut state = self.sequencer.0.subscribe();
        let is_first = |state: &State| state.in_flight.first() == Some(&self.number);
        state.wait_for(is_first).await.is_ok_and(|state| state.failures == self.failures)
    }

    pub(crate) fn succeed(mut self) {
        self.is_durable = true;
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.sequencer.0.send_modify(|state| {
            state.in_flight.remove(&self.number);
            state.failures += u64::from(!self.is_durable);
        });
    }
}
