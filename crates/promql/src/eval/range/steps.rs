//! The part of a range function that depends only on timestamps: the samples of each step, and the
//! extrapolation factors of `rate`, `increase` and `delta`.
//!
//! The series of a scrape target have equal timestamps, so this part is cached. The key is the merged
//! vector of a series, regardless of how chunks divide it or whether stale markers were removed.

use std::collections::HashMap;
use std::ops::Range;

use varve_model::Error;

use super::Scope;
use super::rate::{Extrapolation, Kind};
use crate::eval::context::MemoryGuard;
use crate::eval::cursor::count_up_to;
use crate::eval::row::vectorized;
use crate::eval::sample_stats::Counts;
use crate::plan::{Grid, RangeCall};

/// Minimum number of steps at which a lookup is cheaper than the computation.
const MIN_CACHED_STEPS: usize = 8;
/// Maximum number of samples per step at which a lookup is cheaper than the computation.
const MAX_SAMPLES_PER_STEP: usize = 8;
/// The size at which the cache is cleared, in bytes.
const MAX_BYTES: usize = 2 << 20;
/// Number of bytes that are reserved at a time.
const RESERVATION_BYTES: usize = 32 << 10;
/// The memory for the bounds of one step, in bytes.
const BOUNDS_BYTES: usize = 8;
/// The memory for computing the factor of one step, in bytes.
const FACTOR_BYTES: usize = 52;

/// The consecutive steps at which a series can have a result.
pub(super) struct Steps<'a> {
    /// The index of the first step.
    pub(super) first: usize,
    /// The index of the first sample in each step's range.
    pub(super) starts: &'a [u32],
    /// The index after the last sample.
    pub(super) ends: &'a [u32],
    /// The extrapolation factor, unless the series is a counter near zero. Empty if the function
    /// does not extrapolate.
    pub(super) factors: &'a [f64],
    /// The number of samples that rollups omitted from each range. Empty for raw samples.
    pub(super) omitted: &'a [usize],
}

impl Steps<'_> {
    /// Returns each step with the indexes of its samples.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, (usize, usize))> {
        let bounds = self.starts.iter().zip(self.ends);
        (self.first..).zip(bounds.map(|(lo, hi)| (*lo as usize, *hi as usize)))
    }

    /// Adds the samples of all steps to the query statistics, unless they are the result of a subquery.
    pub(super) fn count(&self, call: &RangeCall, counts: &mut Counts) {
        let Self { first, starts, ends, .. } = *self;
        if starts.is_empty() || call.source.subquery().is_some() {
            return;
        }
        let (touched, read) = (&mut counts.touched[first..], &mut counts.read[first..]);
        read[0] += u64::from(ends[0] - starts[0]);
        vectorized(
            starts.len(),
            #[inline(always)]
            || {
                for ((touched, start), end) in touched.iter_mut().zip(starts).zip(ends) {
                    *touched += u64::from(end - start);
                }
                for (((read, start), end), seen) in
                    read[1..].iter_mut().zip(&starts[1..]).zip(&ends[1..]).zip(ends)
                {
                    *read += u64::from(end - *start.max(seen));
                }
            },
        );
    }
}

/// The steps for the recent timestamp vectors of one function call.
#[derive(Default)]
pub(super) struct StepCache {
    /// The entries by a checksum of their timestamps. A new entry replaces one with the same checksum.
    entries: HashMap<i64, Entry>,
    times: Vec<i64>,
    starts: Vec<u32>,
    ends: Vec<u32>,
    factors: Vec<f64>,
    omitted: Vec<usize>,
    /// The arguments of [`Extrapolation::of_millis`] for each run of steps with equal arguments.
    arguments: [Vec<f64>; 4],
    /// The index of each step's run.
    runs: Vec<u32>,
    guards: Vec<MemoryGuard>,
    /// The size of all `guards`, in bytes.
    reserved: usize,
}

#[derive(Clone)]
struct Entry {
    first: usize,
    times: Range<usize>,
    steps: Range<usize>,
}

impl StepCache {
    /// Returns the steps of a series with raw samples.
    #[inline]
    pub(super) fn of_raw(
        &mut self,
        scope: &Scope<'_>,
        call: (&RangeCall, Grid),
        times: &[i64],
    ) -> Result<Steps<'_>, Error> {
        let is_cached =
            call.1.steps >= MIN_CACHED_STEPS && times.len() <= call.1.steps * MAX_SAMPLES_PER_STEP;
        let key = is_cached.then(|| checksum(times));
        let cached = key.and_then(|key| self.entries.get(&key));
        if let Some(entry) = cached.filter(|entry| self.times[entry.times.clone()] == *times) {
            return Ok(self.view(entry.clone()));
        }
        if !is_cached || self.memory() >= MAX_BYTES {
            self.clear();
        }
        let key_bytes = key.map_or(0, |_| size_of_val(times));
        let mut entry = self.add_bounds(scope, call, times, key_bytes)?;
        if Kind::extrapolates(call.0.func) {
            self.add_factors(scope, call, times, &entry);
        }
        if let Some(key) = key {
            entry.times = self.times.len()..self.times.len() + times.len();
            self.times.extend_from_slice(times);
            self.entries.insert(key, entry.clone());
        }
        Ok(self.view(entry))
    }

    /// Returns the steps of a series with rollups. Must be called on a new value.
    ///
    /// `omitted` receives a time range and the indexes of its samples. It returns the number of further
    /// samples in that range that rollups omitted.
    pub(super) fn of_rollups(
        &mut self,
        scope: &Scope<'_>,
        call: (&RangeCall, Grid),
        times: &[i64],
        mut omitted: impl FnMut((i64, i64), Range<usize>) -> usize,
    ) -> Result<Steps<'_>, Error> {
        let entry = self.add_bounds(scope, call, times, 0)?;
        let samples = self.starts.iter().zip(&self.ends).map(|(lo, hi)| *lo as usize..*hi as usize);
        self.omitted.extend(samples.zip(entry.first..).map(|(samples, step)| {
            if samples.len() < 2 { 0 } else { omitted(range_of(call, step), samples) }
        }));
        self.add_factors(scope, call, times, &entry);
        Ok(self.view(entry))
    }

    /// Reserves the memory of a new entry, and finds the samples of its steps.
    fn add_bounds(
        &mut self,
        scope: &Scope<'_>,
        (call, grid): (&RangeCall, Grid),
        times: &[i64],
        key_bytes: usize,
    ) -> Result<Entry, Error> {
        let (active, offset) = (call.source.steps_with(&grid, [times]), self.starts.len());
        let step_bytes =
            BOUNDS_BYTES + if Kind::extrapolates(call.func) { FACTOR_BYTES } else { 0 };
        let missing =
            (self.memory() + key_bytes + active.len() * step_bytes).saturating_sub(self.reserved);
        if missing >= RESERVATION_BYTES {
            self.guards.push(scope.ctx.reserve(missing, 0)?);
            self.reserved += missing;
        }
        let (end, step) = call.source.lookup.progression(&grid, active.start);
        count_up_to(
            times,
            (end.saturating_sub(call.source.range), step),
            active.len(),
            &mut self.starts,
        );
        count_up_to(times, (end, step), active.len(), &mut self.ends);
        Ok(Entry { first: active.start, times: 0..0, steps: offset..self.starts.len() })
    }

    /// Computes the factors with SIMD, because each needs several divisions. With regular timestamps,
    /// most steps reuse the factor of the previous step.
    fn add_factors(
        &mut self,
        scope: &Scope<'_>,
        (call, grid): (&RangeCall, Grid),
        times: &[i64],
        entry: &Entry,
    ) {
        let count = entry.steps.len();
        self.runs.resize(count, 0);
        let [to_start, sampled, to_end, gaps] = self.arguments.each_mut().map(|column| {
            column.resize(count, 0.0);
            &mut column[..count]
        });
        let (mut end, step) = call.source.lookup.progression(&grid, entry.first);
        let (mut previous, mut runs) = ((0, 0, 0), 0_usize);
        let bounds = self.starts[entry.steps.clone()].iter().zip(&self.ends[entry.steps.clone()]);
        for (i, ((lo, hi), run)) in bounds.zip(&mut self.runs).enumerate() {
            if let Some(&[first, .., last]) = times.get(*lo as usize..*hi as usize) {
                let intervals = (hi - lo - 1) as usize + self.omitted.get(i).unwrap_or(&0);
                let shape = (last - first, end.wrapping_sub(last), intervals);
                if shape != previous {
                    to_start[runs] =
                        first.wrapping_sub(end.saturating_sub(call.source.range)) as f64;
                    (sampled[runs], to_end[runs], gaps[runs]) =
                        (shape.0 as f64, shape.1 as f64, intervals as i64 as f64);
                    (previous, runs) = (shape, runs + 1);
                }
            }
            (*run, end) = (runs.saturating_sub(1) as u32, end.wrapping_add(step));
        }
        let (kind, range_seconds) = (Kind::of(call.func), scope.range_seconds);
        // The factor of each run replaces its first argument.
        let (factors, sampled, to_end, gaps) =
            (&mut to_start[..runs], &sampled[..runs], &to_end[..runs], &gaps[..runs]);
        vectorized(
            runs,
            #[inline(always)]
            move || {
                for (((slot, sampled), to_end), gaps) in
                    factors.iter_mut().zip(sampled).zip(to_end).zip(gaps)
                {
                    *slot = Extrapolation::of_millis(*slot, *sampled, *to_end, *gaps).factor(
                        range_seconds,
                        kind,
                        None,
                    );
                }
            },
        );
        self.factors.extend(self.runs.iter().map(|run| to_start[*run as usize]));
    }

    #[inline]
    fn view(&self, Entry { first, steps, .. }: Entry) -> Steps<'_> {
        let (starts, ends) = (&self.starts[steps.clone()], &self.ends[steps.clone()]);
        let factors = self.factors.get(steps).unwrap_or_default();
        Steps { first, starts, ends, factors, omitted: &self.omitted }
    }

    fn memory(&self) -> usize {
        size_of_val(&*self.times)
            + 2 * size_of_val(&*self.starts)
            + size_of_val(&*self.factors)
            + self.entries.len() * size_of::<Entry>()
    }

    fn clear(&mut self) {
        self.entries.clear();
        self.times.clear();
        self.starts.clear();
        self.ends.clear();
        self.factors.clear();
    }
}

/// Returns the range `(start, end]` of a step.
#[inline]
pub(super) fn range_of((call, grid): (&RangeCall, Grid), step: usize) -> (i64, i64) {
    let end = call.source.lookup.of(grid.time(step));
    (end.saturating_sub(call.source.range), end)
}

/// Combines a few of the timestamps, which distinguish the scrape targets.
fn checksum(times: &[i64]) -> i64 {
    let some = times.iter().step_by(times.len() / 8 + 1);
    some.fold(times.len() as i64, |sum, time| sum.rotate_left(7).wrapping_add(*time))
}
