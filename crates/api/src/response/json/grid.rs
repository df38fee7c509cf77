//! A cache of formatted timestamps. The series of a matrix share their steps, so each timestamp is
//! formatted only once.

use super::primitives::open_point;

/// Maximum number of cached timestamps; about the maximum number of steps in a query.
const MAX_ENTRIES: usize = 11_000;

/// Cached point prefixes of the form `[time,`, in time order.
#[derive(Default)]
pub(crate) struct Grid {
    texts: String,
    /// Each timestamp with the end offset of its prefix in `texts`.
    entries: Vec<(i64, usize)>,
    /// Index at which to start searching for the next timestamp.
    next: usize,
}

impl Grid {
    /// Resets the search position for a new series.
    pub(super) fn rewind(&mut self) {
        self.next = 0;
    }

    /// Appends the prefix of the point at `ms`. Timestamps must increase within a series.
    pub(super) fn open(&mut self, out: &mut String, ms: i64) {
        while self.entries.get(self.next).is_some_and(|(time, _)| *time < ms) {
            self.next += 1;
        }
        let start = self.next.checked_sub(1).map_or(0, |before| self.entries[before].1);
        match self.entries.get(self.next) {
            Some((time, end)) if *time == ms => out.push_str(&self.texts[start..*end]),
            None if self.next < MAX_ENTRIES => {
                open_point(&mut self.texts, ms);
                out.push_str(&self.texts[start..]);
                self.entries.push((ms, self.texts.len()));
            }
            _ => open_point(out, ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_prefixes_are_correct_for_gaps_and_unaligned_times() {
        let mut grid = Grid::default();
        for times in [vec![1000, 3000], vec![1000, 2000, 3000, 4500], vec![-7, 4000, 4500], vec![]]
        {
            let (mut out, mut want) = (String::new(), String::new());
            grid.rewind();
            for ms in times {
                grid.open(&mut out, ms);
                open_point(&mut want, ms);
            }
            assert_eq!(out, want);
        }
    }
}
