//! The float accumulators of one group of `sum` or `avg`, with one accumulator per step.

use std::hint::select_unpredictable;

use crate::eval::kahan::{Accumulator, Mean, Sum};
use crate::eval::row::{absent, is_absent, vectorized};

/// An optional accumulator for each step.
pub(super) trait Accumulators: Send + Sync {
    type Item: Accumulator;

    fn new(steps: usize) -> Self;

    fn get(&self, step: usize) -> Option<Self::Item>;

    fn set(&mut self, step: usize, item: Self::Item);

    /// Adds the cells of a row, starting at step `first`.
    fn add(&mut self, first: usize, cells: &[f64]);
}

/// Compensated sums in separate arrays, so that several steps are added at once.
pub(super) struct Sums {
    /// The uncompensated sums, with the marker of an empty cell for a step without floats.
    sums: Vec<f64>,
    compensations: Vec<f64>,
}

impl Accumulators for Sums {
    type Item = Sum;

    fn new(steps: usize) -> Self {
        Self { sums: vec![absent(); steps], compensations: vec![0.0; steps] }
    }

    fn get(&self, step: usize) -> Option<Sum> {
        Some(Sum { sum: self.sums[step], c: self.compensations[step] })
            .filter(|item| !is_absent(item.sum))
    }

    fn set(&mut self, step: usize, item: Sum) {
        (self.sums[step], self.compensations[step]) = (item.sum, item.c);
    }

    fn add(&mut self, first: usize, cells: &[f64]) {
        let (sums, compensations) = (&mut self.sums[first..], &mut self.compensations[first..]);
        vectorized(
            cells.len(),
            #[inline(always)]
            || {
                for ((sum, c), v) in sums.iter_mut().zip(compensations).zip(cells) {
                    let (is_first, is_empty) = (is_absent(*sum), is_absent(*v));
                    let mut next = Sum { sum: *sum, c: *c };
                    next.add(*v);
                    *c = select_unpredictable(is_first | is_empty, *c, next.c);
                    *sum = select_unpredictable(
                        is_first,
                        *v,
                        select_unpredictable(is_empty, *sum, next.sum),
                    );
                }
            },
        );
    }
}

impl Accumulators for Vec<Option<Mean>> {
    type Item = Mean;

    fn new(steps: usize) -> Self {
        vec![None; steps]
    }

    fn get(&self, step: usize) -> Option<Mean> {
        self[step]
    }

    fn set(&mut self, step: usize, item: Mean) {
        self[step] = Some(item);
    }

    fn add(&mut self, first: usize, cells: &[f64]) {
        for (mean, v) in self[first..].iter_mut().zip(cells) {
            match mean {
                _ if is_absent(*v) => {}
                Some(mean) => mean.add(*v),
                None => *mean = Some(Mean::new(*v)),
            }
        }
    }
}
