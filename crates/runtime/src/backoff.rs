//! Exponential backoff with jitter for retry loops.

use std::time::Duration;

use crate::random_fraction;

/// A sequence of retry delays that grow exponentially.
///
/// The base delay starts at `min` and doubles after each retry, up to `max`. Each returned delay
/// is chosen at random between half of the base delay and the full base delay. This keeps clients
/// that failed at the same time from retrying at the same time. In a simulation, the jitter is
/// derived from the seed.
#[derive(Clone, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    base: Duration,
}

impl Backoff {
    /// Creates a backoff whose base delay grows from `min` to `max`. No delay exceeds `max`, even
    /// if `min` does.
    pub fn new(min: Duration, max: Duration) -> Self {
        let min = min.min(max);
        Self { min, max, base: min }
    }

    /// Returns the delay before the next retry and doubles the base delay.
    pub fn next_delay(&mut self) -> Duration {
        let base = self.base;
        self.base = base.saturating_mul(2).min(self.max);
        base - (base / 2).mul_f64(random_fraction())
    }

    /// Restarts the sequence from the minimum delay. Call this after a success.
    pub fn reset(&mut self) {
        self.base = self.min;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn assert_next_base(backoff: &mut Backoff, base: Duration) {
        let delay = backoff.next_delay();
        assert!((base / 2..=base).contains(&delay), "{delay:?} with base {base:?}");
    }

    #[test]
    fn delay_doubles_up_to_the_maximum_and_resets() {
        let mut backoff = Backoff::new(ms(100), ms(1000));
        for base in [100, 200, 400, 800, 1000, 1000] {
            assert_next_base(&mut backoff, ms(base));
        }
        backoff.reset();
        assert_next_base(&mut backoff, ms(100));
    }

    #[test]
    fn maximum_takes_precedence_over_minimum() {
        assert_next_base(&mut Backoff::new(ms(1000), ms(10)), ms(10));
    }

    #[test]
    fn extreme_bounds_do_not_overflow() {
        assert_eq!(Backoff::new(Duration::ZERO, ms(10)).next_delay(), Duration::ZERO);
        let mut backoff = Backoff::new(ms(1), Duration::MAX);
        assert!((0..200).all(|_| !backoff.next_delay().is_zero()));
    }

    #[test]
    fn delays_are_jittered() {
        let mut backoff = Backoff::new(ms(1000), ms(1000));
        let delays: BTreeSet<_> = (0..100).map(|_| backoff.next_delay()).collect();
        assert!(delays.len() > 90, "{delays:?}");
    }

    #[cfg(feature = "failpoints")]
    #[test]
    fn jitter_is_derived_from_the_simulation_seed() {
        // `enter` attaches the thread to the simulation permanently, so each run needs its own
        // thread.
        let delays = |seed: u64| {
            let run = std::thread::spawn(move || {
                crate::SimScheduler::new(seed).enter();
                let mut backoff = Backoff::new(ms(100), ms(1000));
                [(); 5].map(|()| backoff.next_delay())
            });
            run.join().unwrap()
        };
        assert_eq!(delays(1), delays(1));
        assert_ne!(delays(1), delays(2));
    }
}
