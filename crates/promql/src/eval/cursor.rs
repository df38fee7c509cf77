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

#[cfg(test)]
mod tests {
    use super::*;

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
