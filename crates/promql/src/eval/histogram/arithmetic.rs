//! Addition and subtraction of histograms.

use std::sync::Arc;

use varve_model::ResetHint;

use super::FloatHistogram;
use super::bounds::exponential;
use super::float::Buckets;
use crate::eval::kahan::Sum;

/// The error for combining a histogram with exponential buckets and one with custom buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IncompatibleSchemas;

/// The problems found while adding or subtracting two histograms, which callers report as
/// annotations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CombineFlags {
    /// Whether one histogram was marked as a counter reset and the other as not a reset.
    pub(crate) collision: bool,
    /// Whether the histograms had different custom buckets, which were merged to the bounds that
    /// both have.
    pub(crate) reconciled: bool,
}

/// The operation used to combine two counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Add,
    Subtract,
    Compensated,
}

impl Mode {
    fn apply(self, into: &mut Sum, v: Sum) {
        match self {
            Self::Add => into.sum += v.sum,
            Self::Subtract => into.sum -= v.sum,
            Self::Compensated => {
                into.add(v.sum);
                if v.c != 0.0 {
                    into.add(v.c);
                }
            }
        }
    }

    /// Returns the result for a bucket that only exists in the right operand.
    fn first(self, v: Sum) -> Sum {
        match self {
            Self::Add => Sum::new(v.sum),
            Self::Subtract => Sum::new(-v.sum),
            Self::Compensated => v,
        }
    }
}

impl FloatHistogram {
    /// Adds another histogram.
    pub(crate) fn add(&mut self, other: &Self) -> Result<CombineFlags, IncompatibleSchemas> {
        self.combine(other, Mode::Add)
    }

    /// Subtracts another histogram.
    pub(crate) fn subtract(&mut self, other: &Self) -> Result<CombineFlags, IncompatibleSchemas> {
        self.combine(other, Mode::Subtract)
    }

    /// Adds another histogram using Kahan compensation.
    pub(crate) fn add_compensated(
        &mut self,
        other: &Self,
    ) -> Result<CombineFlags, IncompatibleSchemas> {
        self.combine(other, Mode::Compensated)
    }

    fn combine(&mut self, other: &Self, mode: Mode) -> Result<CombineFlags, IncompatibleSchemas> {
        if self.is_custom() != other.is_custom() {
            return Err(IncompatibleSchemas);
        }
        let collision = self.adjust_hint(other);
        let mut reconciled = false;
        if !self.is_custom() {
            let zero = self.reconcile_zero(other);
            if mode != Mode::Compensated {
                self.zero.c = 0.0;
            }
            mode.apply(&mut self.zero, zero);
        }
        mode.apply(&mut self.count, other.count);
        mode.apply(&mut self.sum, other.sum);
        if self.is_custom() {
            if self.bounds == other.bounds {
                merge(&mut self.positive, &other.positive, mode, |_| true);
            } else {
                reconciled = true;
                let bounds = common_bounds(&self.bounds, &other.bounds);
                let mut all = merge_to_bounds(&self.positive, &self.bounds, &bounds);
                for (at, v) in remap(&other.positive, &other.bounds, &bounds) {
                    match mode {
                        Mode::Add => all[at].add(v.sum),
                        Mode::Subtract => all[at].add(-v.sum),
                        Mode::Compensated => mode.apply(&mut all[at], v),
                    }
                }
                let populated = |s: &Sum| s.sum != 0.0 || s.c != 0.0;
                let numbered = (0..).zip(all).filter(|(_, s)| populated(s));
                let kept = |s: Sum| match mode {
                    Mode::Compensated => s,
                    Mode::Add | Mode::Subtract => Sum::new(s.sum),
                };
                self.positive = numbered.map(|(i, s)| (i, kept(s))).collect();
                self.bounds = Arc::from(bounds);
            }
            return Ok(CombineFlags { collision, reconciled });
        }
        let mut finer = None;
        let reduce = |h: &mut Self, schema| match mode {
            Mode::Compensated => h.reduce_compensated(schema),
            Mode::Add | Mode::Subtract => h.reduce(schema),
        };
        if other.schema < self.schema {
            reduce(self, other.schema);
        } else if other.schema > self.schema {
            let mut reduced = other.clone();
            reduce(&mut reduced, self.schema);
            finer = Some(reduced);
        }
        let other = finer.as_ref().unwrap_or(other);
        // Buckets within the zero threshold have already been added to the zero bucket.
        let (schema, limit) = (self.schema, self.zero_threshold);
        let outside = |index: i32| exponential(index, schema) > limit;
        merge(&mut self.positive, &other.positive, mode, outside);
        merge(&mut self.negative, &other.negative, mode, outside);
        Ok(CombineFlags { collision, reconciled })
    }

    /// Updates the counter reset hint for the combined histogram. Returns true if the two hints
    /// conflict.
    fn adjust_hint(&mut self, other: &Self) -> bool {
        match (self.hint, other.hint) {
            (a, b) if a == b => {}
            (ResetHint::Gauge | ResetHint::Unknown, b) if b != ResetHint::Gauge => {}
            (_, ResetHint::Gauge) => self.hint = ResetHint::Gauge,
            (_, ResetHint::Unknown) => self.hint = ResetHint::Unknown,
            _ => {
                self.hint = ResetHint::Unknown;
                return true;
            }
        }
        false
    }
}

/// Merges the buckets in `from` into the list `into`, skipping buckets that `include` rejects. Both
/// lists must be sorted by index.
fn merge(into: &mut Buckets, from: &Buckets, mode: Mode, include: impl Fn(i32) -> bool) {
    let mut out = Vec::with_capacity(into.len() + from.len());
    let mut mine = into.iter().peekable();
    for (index, v) in from.iter().filter(|(i, _)| include(*i)) {
        while let Some(b) = mine.next_if(|(i, _)| i < index) {
            out.push(*b);
        }
        let sum = match mine.next_if(|(i, _)| i == index) {
            None => mode.first(*v),
            Some((_, sum)) => {
                let mut sum = *sum;
                mode.apply(&mut sum, *v);
                sum
            }
        };
        out.push((*index, sum));
    }
    out.extend(mine.copied());
    *into = out;
}

/// Returns the bounds that occur in both sorted lists.
pub(super) fn common_bounds(a: &[f64], b: &[f64]) -> Vec<f64> {
    let mut out = Vec::new();
    let mut rest = b.iter().peekable();
    for bound in a {
        while rest.next_if(|b| *b < bound).is_some() {}
        if rest.next_if(|b| *b == bound).is_some() {
            out.push(*bound);
        }
    }
    out
}

/// Returns each bucket's count together with the index of the bucket that contains it in a coarser
/// layout. `target` holds the bounds of that layout and must be a subset of `bounds`.
fn remap<'a>(
    buckets: &'a Buckets,
    bounds: &'a [f64],
    target: &'a [f64],
) -> impl Iterator<Item = (usize, Sum)> + 'a {
    buckets.iter().map(|(index, count)| {
        let bound = usize::try_from(*index).ok().and_then(|i| bounds.get(i));
        (bound.map_or(target.len(), |b| target.partition_point(|t| t < b)), *count)
    })
}

/// Merges buckets into the layout `target`, which is a subset of `bounds`. The result includes
/// empty buckets.
pub(super) fn merge_to_bounds(buckets: &Buckets, bounds: &[f64], target: &[f64]) -> Vec<Sum> {
    let mut all = vec![Sum::default(); target.len() + 1];
    for (at, count) in remap(buckets, bounds, target) {
        all[at].add(count.sum);
        all[at].add(count.c);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn custom_buckets_merge_to_common_bounds() {
        let bounds = common_bounds(&[1.0, 2.0, 3.0], &[0.5, 2.0, 3.0, 4.0]);
        assert_eq!(bounds, [2.0, 3.0]);
        let one = Sum::new(1.0);
        let buckets = vec![(0, one), (1, one), (3, one)];
        let remap = merge_to_bounds(&buckets, &[1.0, 2.0, 3.0], &bounds);
        let plain: Vec<_> = remap.iter().map(|s| s.sum).collect();
        assert_eq!(plain, [2.0, 0.0, 1.0]);
    }
}
