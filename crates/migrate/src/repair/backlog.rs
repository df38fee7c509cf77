//! The periods that remain to be sent for one `remote_write` entry.

use std::time::Duration;

use tokio::time::Instant;
use varve_model::{TimeRange, TimeRanges};

use super::target::Gaps;

/// Time after which a period with refused samples is sent again. A limit may have been raised.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(30 * 60);

#[derive(Default)]
pub(super) struct Backlog {
    /// The periods to send. They stay if Varve closes their gap, which may have series of other entries.
    pending: TimeRanges,
    /// The parts of the listed gaps that have been sent. A gap stays listed if it cannot be filled.
    sent: TimeRanges,
    /// The sent periods that had refused samples, each with the time of its retry.
    refused: Vec<(TimeRange, Instant)>,
}

impl Backlog {
    /// Adds the listed gaps, except for their parts that have been sent.
    pub(super) fn add(&mut self, listed: &Gaps, now: Instant) {
        // A new ruler lists no gaps until it has loaded its state.
        if listed.checked_ms == 0 {
            return;
        }
        let gaps: TimeRanges =
            listed.gaps.iter().map(|(start, end)| TimeRange::new(*start, *end)).collect();
        let due =
            self.refused.extract_if(.., |(_, at)| *at <= now).map(|(range, _)| range).collect();
        self.sent = self.sent.intersection(&gaps).without(&due);
        self.pending = self.pending.union(&gaps.without(&self.sent));
    }

    /// Returns the oldest period to send.
    pub(super) fn next(&self) -> Option<TimeRange> {
        self.pending.as_slice().first().copied()
    }

    pub(super) fn record_sent(&mut self, range: TimeRange, has_refusals: bool, now: Instant) {
        let sent = TimeRanges::from_iter([range]);
        (self.pending, self.sent) = (self.pending.without(&sent), self.sent.union(&sent));
        self.refused.extend(has_refusals.then_some((range, now + REFUSAL_RETRY_DELAY)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_is_sent_once_unless_samples_were_refused_and_its_gap_remains() {
        let listed =
            |gaps: &[(i64, i64)]| Gaps { tenant: None, checked_ms: 100, gaps: gaps.to_vec() };
        let (mut backlog, now) = (Backlog::default(), Instant::now());
        let mut send_all = |gaps: &[&[(i64, i64)]], now| {
            gaps.iter().for_each(|gaps| backlog.add(&listed(gaps), now));
            let mut sent = Vec::new();
            while let Some(range) = backlog.next() {
                backlog.record_sent(range, range.start == 30, now);
                sent.push((range.start, range.end));
            }
            sent
        };
        let both = [(10, 20), (30, 40)];
        assert_eq!(send_all(&[&[(1, 2)], &both], now), [(1, 2), (10, 20), (30, 40)]);
        assert_eq!(send_all(&[&both], now), []);
        assert_eq!(send_all(&[&both], now + REFUSAL_RETRY_DELAY), [(30, 40)]);
    }
}
