//! Selection of the `k` largest or smallest values.
//!
//! Ties are broken and ordered exactly as in Prometheus. Prometheus keeps `k` elements in a binary
//! heap from Go's container/heap, with the worst element at the root. The root is only replaced by
//! a strictly better value.

/// Maximum slice length for which Go's sort uses insertion sort. Slices up to this length are
/// sorted the same way here, so that ties are ordered as in Prometheus.
const MAX_INSERTION_SORT_LEN: usize = 12;

/// A value and the index of its row.
type Entry = (f64, usize);

/// A heap of the best `k` values pushed so far.
pub(super) struct TopK {
    entries: Vec<Entry>,
    k: usize,
    /// Whether the best values are the largest rather than the smallest.
    top: bool,
}

impl TopK {
    /// Creates an empty heap. `k` must be at least 1.
    pub(super) fn new(k: usize, top: bool) -> Self {
        Self { entries: Vec::new(), k, top }
    }

    /// Returns whether `a` is worse than `b`. NaN is worse than every value, including NaN.
    fn is_worse(&self, a: f64, b: f64) -> bool {
        a.is_nan() || if self.top { a < b } else { a > b }
    }

    /// Adds a value if it is among the best `k` so far. Returns whether it was added.
    pub(super) fn push(&mut self, value: f64, row: usize) -> bool {
        if self.entries.len() < self.k {
            self.entries.push((value, row));
            self.sift_up(self.entries.len() - 1);
            return true;
        }
        let worst = self.entries[0].0;
        let better = if self.top { worst < value } else { worst > value };
        let replaces_worst = better || worst.is_nan() && !value.is_nan();
        if replaces_worst {
            self.entries[0] = (value, row);
            self.sift_down(0);
        }
        replaces_worst
    }

    fn sift_up(&mut self, mut at: usize) {
        while at > 0 {
            let parent = (at - 1) / 2;
            if !self.is_worse(self.entries[at].0, self.entries[parent].0) {
                break;
            }
            self.entries.swap(at, parent);
            at = parent;
        }
    }

    fn sift_down(&mut self, mut at: usize) {
        let n = self.entries.len();
        loop {
            let (left, right) = (2 * at + 1, 2 * at + 2);
            if left >= n {
                break;
            }
            let second = right < n && self.is_worse(self.entries[right].0, self.entries[left].0);
            let child = if second { right } else { left };
            if !self.is_worse(self.entries[child].0, self.entries[at].0) {
                break;
            }
            self.entries.swap(at, child);
            at = child;
        }
    }

    /// Returns the row indexes in heap order.
    pub(super) fn into_heap(self) -> Vec<usize> {
        self.entries.into_iter().map(|(_, row)| row).collect()
    }

    /// Returns the row indexes, best value first.
    pub(super) fn into_sorted(mut self) -> Vec<usize> {
        if self.entries.len() > MAX_INSERTION_SORT_LEN {
            let order = |a: f64, b: f64| match self.top {
                true => b.partial_cmp(&a).unwrap_or(a.is_nan().cmp(&b.is_nan())),
                false => a.partial_cmp(&b).unwrap_or(a.is_nan().cmp(&b.is_nan())),
            };
            self.entries.sort_by(|a, b| order(a.0, b.0));
            return self.into_heap();
        }
        for i in 1..self.entries.len() {
            let mut j = i;
            while j > 0 && self.is_worse(self.entries[j - 1].0, self.entries[j].0) {
                self.entries.swap(j - 1, j);
                j -= 1;
            }
        }
        self.into_heap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn best(values: &[f64], k: usize, top: bool) -> Vec<usize> {
        let mut best = TopK::new(k, top);
        for (i, v) in values.iter().enumerate() {
            best.push(*v, i);
        }
        best.into_sorted()
    }

    #[test]
    fn top_k_breaks_ties_like_prometheus() {
        let nan = f64::NAN;
        for (values, k, top, want) in [
            (&[1.0, 3.0, 2.0][..], 2, true, &[1, 2][..]),
            (&[1.0, 3.0, 2.0], 2, false, &[0, 2]),
            (&[nan, 1.0, nan], 2, true, &[1, 0]),
            (&[nan, 1.0, 0.0, 5.0], 2, false, &[2, 1]),
            (&[1.0, 1.0, 1.0], 2, true, &[0, 1]),
            // If two values tie for worst, the first is at the root and is evicted.
            (&[1.0, 1.0, 2.0], 2, true, &[2, 1]),
            (&[2.0, 1.0, 1.0, 3.0], 3, true, &[3, 0, 2]),
        ] {
            assert_eq!(best(values, k, top), want, "{values:?} {k} {top}");
        }
        let many: Vec<f64> = (0..100).map(|i| f64::from(i * 37 % 100)).collect();
        let top: Vec<f64> = best(&many, 20, true).into_iter().map(|i| many[i]).collect();
        assert_eq!(top, (80..100).rev().map(f64::from).collect::<Vec<_>>());
    }
}
