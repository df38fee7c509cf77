//! Evaluates a rule over the complete data, and over all data that an evaluation may have seen.

use super::delays::Delays;
use super::guarantees::{self, Guarantee};
use super::{Output, QUERY_OFFSET};
use crate::rules::rule_files::Condition;
use crate::rules::scenario::{Metric, NEVER};
use crate::rules::series::Series;

const LOOKBACK: i64 = 300;

/// A result in three-valued logic. `And` is the minimum, and `or` is the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Truth {
    False,
    Unknown,
    True,
}

impl Truth {
    fn of(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }

    fn not(self) -> Self {
        match self {
            Self::False => Self::True,
            Self::Unknown => Self::Unknown,
            Self::True => Self::False,
        }
    }
}

/// The result of a rule for one evaluation time.
#[derive(Clone, Copy)]
pub(super) struct Evaluation {
    /// The condition over the complete data.
    pub(super) complete: Truth,
    /// The condition over the data that may be available when the rule stops waiting.
    pub(super) available: Truth,
    /// The time from which the rule may be evaluated without some of its input.
    pub(super) incomplete_from: i64,
    /// Whether some input arrived after the query offset.
    pub(super) is_late: bool,
    /// The sum of the complete input.
    pub(super) sum: f64,
}

impl Evaluation {
    /// Returns the condition, for an evaluation that has happened by `now`.
    pub(super) fn as_of(&self, now: i64) -> Truth {
        if now < self.incomplete_from { self.complete } else { self.available }
    }
}

pub(super) struct Evaluator<'a> {
    output: &'a Output<'a>,
    delays: &'a Delays,
    /// The series that contribute to the result.
    inputs: Vec<(&'a Series, Vec<Guarantee>)>,
}

/// Whether a series is present, and whether it has its alerting value.
#[derive(Clone, Copy)]
struct Input {
    metric: Metric,
    is_present: Truth,
    is_alerting: Truth,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(output: &'a Output<'a>, delays: &'a Delays) -> Self {
        let own = output.selected.iter().filter(|s| output.cluster.is_none_or(|c| c == s.cluster));
        let inputs = own.map(|series| (*series, guarantees::of(output, series))).collect();
        Self { output, delays, inputs }
    }

    pub(super) fn evaluate(&self, slot: i64) -> Evaluation {
        let (mut complete, mut available) = (Vec::new(), Vec::new());
        let (mut incomplete_from, mut is_late, mut sum) = (NEVER, false, 0.0);
        let evaluated_by = self.delays.evaluated_by(slot);
        for (series, guarantees) in &self.inputs {
            let count = |newest: i64, time: i64| series.count_without_gaps(newest, time);
            let (all, on_time_by) = (count(slot, NEVER), slot + QUERY_OFFSET - 2);
            let (mut fewest, mut waits_until) = (count(slot, on_time_by), on_time_by);
            is_late |= fewest < all;
            for Guarantee { until, margin, .. } in
                guarantees.iter().filter(|g| g.slots.contains(&slot))
            {
                let until = (*until).min(NEVER - 1);
                fewest = fewest.max(count(slot - margin, until));
                // An evaluation need not wait if only samples within the margin are missing.
                if *margin == 0 || count(slot - margin, until) < count(slot - margin, NEVER) {
                    waits_until = waits_until.max(until);
                }
            }
            if fewest < all {
                incomplete_from = incomplete_from.min(waits_until);
            }
            let most = series.count_with_gaps(slot, evaluated_by.min(NEVER - 1)).max(fewest);
            complete.push(self.input(series, slot, all..=all));
            available.push(self.input(series, slot, fewest..=most));
            sum += self.value(series, slot, all).unwrap_or(0.0);
        }
        let (complete, available) = (self.condition(&complete), self.condition(&available));
        Evaluation { complete, available, incomplete_from, is_late, sum }
    }

    /// Returns the value that a selector returns at `slot` if `count` samples have arrived.
    fn value(&self, series: &Series, slot: i64, count: usize) -> Option<f64> {
        let window = self.output.model.window;
        let samples = series.samples[..count].iter().rev();
        let mut visible = samples.take_while(|one| one.time > slot - window.unwrap_or(LOOKBACK));
        match window {
            Some(_) => visible.find_map(|one| one.value),
            None => visible.next()?.value,
        }
    }

    fn input(&self, series: &Series, slot: i64, counts: std::ops::RangeInclusive<usize>) -> Input {
        let alerting_value = Some(if series.metric == Metric::Up { 0.0 } else { 1.0 });
        let test = |predicate: &dyn Fn(Option<f64>) -> bool| {
            let mut results =
                counts.clone().map(|count| predicate(self.value(series, slot, count)));
            let first = results.next().unwrap();
            if results.all(|other| other == first) { Truth::of(first) } else { Truth::Unknown }
        };
        Input {
            metric: series.metric,
            is_present: test(&|value| value.is_some()),
            is_alerting: test(&|value| value == alerting_value),
        }
    }

    fn condition(&self, inputs: &[Input]) -> Truth {
        let has = |metric| {
            let of_metric = inputs.iter().filter(|input| input.metric == metric);
            of_metric.map(|input| input.is_present).fold(Truth::False, Truth::max)
        };
        match self.output.model.condition {
            Condition::TargetDown | Condition::Errors(_) => {
                inputs.iter().map(|input| input.is_alerting).fold(Truth::False, Truth::max)
            }
            Condition::Absent => has(Metric::Heartbeat).not(),
            Condition::Unless => has(Metric::Up).min(has(Metric::Heartbeat).not()),
            Condition::TickSum => has(Metric::Ticks),
        }
    }
}
