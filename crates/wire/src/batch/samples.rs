//! The samples of one series in a batch. A series usually has a single sample, which is stored
//! inline without an allocation.

use std::ops::Deref;
use std::sync::Arc;

use smallvec::SmallVec;
use varve_model::Histogram;

/// One sample as it was received.
#[derive(Clone, Debug)]
pub struct Sample<T> {
    /// The timestamp in milliseconds since the epoch.
    pub time: i64,
    /// The start timestamp in milliseconds since the epoch, or 0 if there is none.
    pub start: i64,
    /// The sample value.
    pub value: T,
}

/// Float or histogram samples in the order in which they were sent.
#[derive(Clone, Debug)]
pub struct Samples<T>(SmallVec<Sample<T>, 1>);

impl<T> Samples<T> {
    /// Creates an empty list with capacity for `n` samples.
    pub fn with_capacity(n: usize) -> Self {
        Self(SmallVec::with_capacity(n))
    }

    /// Appends a sample. A `start` of 0 means no start timestamp.
    #[inline]
    pub fn push(&mut self, time: i64, value: T, start: i64) {
        self.0.push(Sample { time, start, value });
    }

    /// Removes all samples and keeps the capacity.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Keeps only the samples for which `keep` returns `true`.
    pub fn retain(&mut self, mut keep: impl FnMut(&Sample<T>) -> bool) {
        self.0.retain(|sample| keep(sample));
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Sample<T>> {
        self.0.iter_mut()
    }
}

impl<T> Default for Samples<T> {
    fn default() -> Self {
        Self(SmallVec::new())
    }
}

impl<T> Deref for Samples<T> {
    type Target = [Sample<T>];

    fn deref(&self) -> &[Sample<T>] {
        &self.0
    }
}

impl<T> IntoIterator for Samples<T> {
    type Item = Sample<T>;
    type IntoIter = smallvec::IntoIter<Sample<T>, 1>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// Compares values bitwise, so identical NaNs are equal.
impl PartialEq for Samples<f64> {
    fn eq(&self, other: &Self) -> bool {
        let bits = |s: &Sample<f64>| (s.time, s.start, s.value.to_bits());
        self.iter().map(bits).eq(other.iter().map(bits))
    }
}

impl PartialEq for Samples<Arc<Histogram>> {
    fn eq(&self, other: &Self) -> bool {
        let same = |(a, b): (&Sample<Arc<Histogram>>, &Sample<Arc<Histogram>>)| {
            (a.time, a.start) == (b.time, b.start) && a.value == b.value
        };
        self.len() == other.len() && self.iter().zip(other.iter()).all(same)
    }
}
