//! Query-time deduplication of a series scraped by several servers.
//!
//! Deduplication uses the samples of one server at a time, and the choice of server depends on
//! earlier samples. To make the result independent of the queried range, time is divided into fixed
//! periods. The choice within a period depends only on the samples of that period and the previous
//! one. In the scenarios that were used to choose this algorithm, it selects the same samples as a
//! single pass over the whole series.

use varve_block::ha::{Point, ReplicaMerge};
use varve_model::{Labels, Series, TimeRange};

use crate::merge::merge_filtered;

/// Length of a deduplication period, in milliseconds.
const PERIOD: i64 = 600_000;

/// Returns the range that must be read to deduplicate the samples in `range`.
pub(crate) fn range_to_read(range: TimeRange) -> TimeRange {
    let first = range.start.saturating_add(1).div_euclid(PERIOD);
    let begin = (first - 1).saturating_mul(PERIOD);
    TimeRange { start: begin.saturating_sub(1).min(range.start), ..range }
}

/// Deduplicates a series within `range`, using the samples of one server at a time. `parts` holds
/// each server's samples for the range returned by [`range_to_read`].
pub(crate) fn deduplicate(labels: Labels, parts: Vec<(u16, Series)>, range: TimeRange) -> Series {
    let mut rule = Periods::default();
    merge_filtered(labels, parts, |server, sample| {
        rule.accept(server, sample) && range.contains(sample.time)
    })
}

/// The deduplication state of the current period and the next one.
#[derive(Default)]
struct Periods {
    number: i64,
    this: ReplicaMerge,
    next: ReplicaMerge,
}

impl Periods {
    /// Returns whether to keep a sample. Samples must be passed in time order.
    fn accept(&mut self, server: u16, sample: Point) -> bool {
        let number = sample.time.div_euclid(PERIOD);
        if number != self.number {
            let next = std::mem::take(&mut self.next);
            self.this = if number == self.number + 1 { next } else { ReplicaMerge::default() };
            self.number = number;
        }
        self.next.accept(server, sample);
        self.this.accept(server, sample)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Simulates two servers that scrape every 15 s and miss some scrapes.
    fn servers(misses: &[bool]) -> Vec<(u16, Series)> {
        let scrapes = |server: u16| {
            let mut series = Series::default();
            for (at, _) in misses
                .iter()
                .enumerate()
                .filter(|(at, missed)| !**missed || at % 2 == usize::from(server) % 2)
            {
                let time = 15_000 * at as i64 + 4_000 * i64::from(server);
                series.floats.push(time, at as f64, 0);
            }
            (server, series)
        };
        vec![scrapes(1), scrapes(2)]
    }

    fn within(parts: &[(u16, Series)], range: TimeRange) -> Vec<(u16, Series)> {
        let cut = |(server, all): &(u16, Series)| {
            let mut some = Series::default();
            for (at, time) in all.floats.times.iter().enumerate() {
                if range.contains(*time) {
                    some.floats.push(*time, all.floats.values[at], 0);
                }
            }
            (*server, some)
        };
        parts.iter().map(cut).collect()
    }

    proptest! {
        #[test]
        fn deduplication_does_not_depend_on_the_query_range(
            misses in proptest::collection::vec(any::<bool>(), 400),
            start in 0i64..5_000_000,
            length in 1i64..2_000_000,
        ) {
            let parts = servers(&misses);
            let take = |range: TimeRange| {
                let read = within(&parts, range_to_read(range));
                deduplicate(Labels::default(), read, range).floats.times
            };
            let range = TimeRange::new(start, start + length);
            let all = take(TimeRange::new(-1, 10_000_000));
            let expected: Vec<i64> = all.into_iter().filter(|time| range.contains(*time)).collect();
            prop_assert_eq!(take(range), expected);
        }
    }
}
