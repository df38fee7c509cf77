//! A cursor that advances over the samples of a series, one step at a time.

/// A cursor that counts the samples up to a given time. The time must never decrease.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor {
    /// Number of samples at or before the time that the cursor last advanced to.
    seen: usize,
    /// Number of samples that the most recent call advanced by.
    stride: usize,
}

impl Cursor {
    /// Returns the number of samples at or before the time that the cursor last advanced to.
    pub(crate) fn seen(&self) -> usize {
        self.seen
    }

    /// Advances to `at` and returns how many of the sorted `times` are at or before it.
    #[inline]
    pub(crate) fn up_to(&mut self, times: &[i64], at: i64) -> usize {
        self.up_to_by(times, |t| *t, at)
    }

    /// Advances like [`Self::up_to`], using `time` to get the timestamp of each item.
    #[inline]
    pub(crate) fn up_to_by<T>(&mut self, items: &[T], time: impl Fn(&T) -> i64, at: i64) -> usize {
        // Scrape intervals and steps are usually regular, so first try to skip as many samples as
        // in the previous call.
        let (before, likely) = (self.seen, self.seen + self.stride);
        if likely > before && items.get(likely - 1).is_some_and(|item| time(item) <= at) {
            self.seen = likely;
        }
        while items.get(self.seen).is_some_and(|item| time(item) <= at) {
            self.seen += 1;
        }
        self.stride = self.seen - before;
        self.seen
    }
}

/// Appends the number of `times` at or before each of `count` instants, which start at `first` and are
/// `step` apart. `step` must not be negative.
pub(crate) fn count_up_to(
    times: &[i64],
    (first, step): (i64, i64),
    count: usize,
    out: &mut Vec<u32>,
) {
    let (mut at, mut seen) = (first, times.partition_point(|t| *t <= first));
    let start = out.len();
    out.resize(start + count, seen as u32);
    // The distance from the count two steps ago repeats even if the step is half of the scrape interval.
    let (mut previous, mut stride) = (seen, 0);
    for slot in out[start..].iter_mut().skip(1) {
        at = at.saturating_add(step);
        let mut next = previous + stride;
        // This branch is predictable, so the CPU does not wait for one step before it starts the next.
        if !matches!(times.get(next.wrapping_sub(1)..next + 1), Some(&[a, b]) if a <= at && at < b)
        {
            std::hint::cold_path();
            next = seen + times[seen..].iter().take_while(|t| **t <= at).count();
            stride = next - previous;
        }
        (previous, seen, *slot) = (seen, next, next as u32);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_exact_for_steps_around_the_scrape_interval() {
        let times: Vec<i64> =
            (0..60).filter(|i| !(20..29).contains(i)).map(|i| i * 30 + i % 7).collect();
        for (first, step) in [(-100, 15), (3, 30), (0, 31), (500, 0), (7, 200), (5000, 1)] {
            let mut counts = Vec::new();
            count_up_to(&times, (first, step), 150, &mut counts);
            let count = |i| times.iter().filter(|t| **t <= first + i * step).count() as u32;
            assert_eq!(counts, (0..150).map(count).collect::<Vec<_>>(), "{first}, {step}");
        }
    }

    #[test]
    fn cursor_handles_irregular_times_and_steps() {
        let times = [1, 2, 3, 10, 11, 12, 13, 14, 40, 41];
        for steps in [vec![0, 1, 4, 4, 12, 60], vec![2, 4, 6, 8, 10, 12, 14, 39, 41], vec![50]] {
            let mut cursor = Cursor::default();
            for at in steps {
                let expected = times.iter().filter(|t| **t <= at).count();
                assert_eq!(cursor.up_to(&times, at), expected, "{at}");
            }
        }
    }
}
