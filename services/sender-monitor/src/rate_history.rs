//! A sender's ingestion rate for each minute of the last hour. The history is not saved, so it
//! restarts with the process.

use std::collections::VecDeque;

const MINUTE_MS: i64 = 60_000;
/// Maximum number of minutes in a history.
const MAX_MINUTES: usize = 60;

/// The totals of the polls in one minute.
#[derive(Clone, Debug)]
struct Minute {
    /// Minutes since the epoch.
    index: i64,
    samples: u64,
    seconds: f64,
}

/// The totals of the most recent minutes, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateHistory(VecDeque<Minute>);

impl RateHistory {
    /// Records that `samples` arrived in the `seconds` before `now_ms`. Minutes without a poll get
    /// the rate of this poll.
    pub(crate) fn record(&mut self, now_ms: i64, samples: u64, seconds: f64) {
        let index = now_ms.div_euclid(MINUTE_MS);
        if let Some(last) = self.0.back_mut().filter(|last| last.index >= index) {
            last.samples += samples;
            last.seconds += seconds;
            return;
        }
        let first = self.0.back().map_or(index, |last| last.index + 1);
        for index in first.max(index - MAX_MINUTES as i64)..=index {
            if self.0.len() == MAX_MINUTES {
                self.0.pop_front();
            }
            self.0.push_back(Minute { index, samples, seconds });
        }
    }

    /// Returns the samples per second in the current and the previous minute.
    pub(crate) fn recent_rate(&self) -> f64 {
        let recent = self.0.iter().rev().take(2);
        let seconds: f64 = recent.clone().map(|minute| minute.seconds).sum();
        recent.map(|minute| minute.samples).sum::<u64>() as f64 / seconds.max(1.0)
    }

    /// Returns the samples per second of each minute, oldest first.
    pub(crate) fn rates(&self) -> Vec<f32> {
        self.0.iter().map(|minute| (minute.samples as f64 / minute.seconds) as f32).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_has_one_rate_for_each_minute_of_the_last_hour() {
        let mut history = RateHistory::default();
        history.record(15_000, 10, 15.0);
        history.record(30_000, 50, 15.0);
        history.record(150_000, 600, 120.0);
        assert_eq!(history.rates(), [2.0, 5.0, 5.0]);
        history.record(1_000 * MINUTE_MS, 0, 60_000.0);
        assert_eq!(history.rates(), [0.0; MAX_MINUTES]);
    }
}
