//! Compares the results of a query on two servers.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::findings::Kind;
use super::noise::{Pair, SEPARATED_OBSERVATIONS, faulty_period, may_hide_bias, relative};
use super::rule::{NoisyRule, Rule};
use super::server::Series;
use super::values::{Line, Points};
use crate::endpoint::label_text;
use crate::table::utc;

/// Maximum number of series that are kept for each kind of difference.
const MAX_EXAMPLES: usize = 3;
/// The kinds of an unmatched series and period, for the old and the new server.
const UNMATCHED: [[Kind; 2]; 2] =
    [[Kind::MissingSeries, Kind::MissingPeriod], [Kind::ExtraSeries, Kind::ExtraPeriod]];

/// The difference in one series.
#[derive(Debug)]
pub(super) struct Example {
    /// The order among examples of the same kind: a number of points, or a relative difference.
    pub(super) severity: f64,
    pub(super) labels: String,
    pub(super) description: String,
    pub(super) points: [Points; 2],
}

/// The differences between two query results.
#[derive(Debug, Default)]
pub(super) struct Difference {
    /// The number of series on either server.
    pub(super) series: usize,
    /// Whether both servers have a point of the same series at the same time.
    pub(super) has_common_points: bool,
    /// The number of series with each kind of difference, and the worst of them in descending order.
    pub(super) kinds: BTreeMap<Kind, (usize, Vec<Example>)>,
    /// Whether only one server has some point, even if noise explains it.
    has_unmatched_points: bool,
    /// The sum of the common points, by time.
    sums: BTreeMap<i64, Pair>,
    /// The number of series, by time.
    counts: BTreeMap<i64, Pair>,
}

impl Difference {
    /// Compares two results after removing the `ignored` labels. If they include a replica label,
    /// several old series may match one new series.
    pub(super) fn between(
        old: Vec<Series>,
        new: Vec<Series>,
        ignored: &[String],
        mut rule: Rule,
    ) -> Self {
        let (old, mut new) = (by_labels(old, ignored), by_labels(new, ignored));
        if let Rule::Noisy(NoisyRule { model, filters_values, .. }) = &mut rule {
            // A filter does not explain a result that is lost completely.
            *filters_values &= !new.is_empty();
            // A result that covers a part of the range must still have enough observations.
            let times = BTreeSet::from_iter(old.values().flatten().flat_map(Points::keys));
            model.stride = model.stride.min(times.len() / SEPARATED_OBSERVATIONS).max(1);
        }
        let (mut difference, absent) = (Self::default(), Points::new());
        let has_replicas = ignored.iter().any(|name| name.contains("replica"));
        for (labels, replicas) in old {
            let mut others = new.remove(&labels).unwrap_or_default();
            let extra = others.split_off(others.len().min(replicas.len()));
            for (at, points) in replicas.iter().enumerate() {
                let other = others.get(at).or(others.first().filter(|_| has_replicas));
                difference.compare(&labels, [points, other.unwrap_or(&absent)], rule);
            }
            new.insert(labels, extra);
        }
        for (labels, all) in new {
            all.iter().for_each(|points| difference.compare(&labels, [&absent, points], rule));
        }
        if let Rule::Noisy(rule) = rule
            && !difference.is_fault()
        {
            difference.compare_totals(rule);
        }
        difference
    }

    /// Returns whether the results differ by more than noise.
    pub(super) fn is_fault(&self) -> bool {
        self.kinds.keys().any(|kind| kind.is_fault())
    }

    /// Returns whether the results differ, but only in ways that noise explains.
    pub(super) fn is_noise(&self) -> bool {
        !self.is_fault() && (self.has_unmatched_points || !self.kinds.is_empty())
    }

    /// Keeps only the series and periods that the new server lacks in the result of `operand`. No
    /// panel shows the values of an operand.
    pub(super) fn into_losses(mut self, operand: &str) -> Self {
        self.kinds.retain(|kind, _| UNMATCHED[0].contains(kind));
        for example in self.kinds.values_mut().flat_map(|(_, examples)| examples) {
            example.description += &format!(", in {operand}");
        }
        self
    }

    fn compare(&mut self, labels: &str, both: [&Points; 2], rule: Rule) {
        self.series += 1;
        self.has_unmatched_points |= !both[0].keys().eq(both[1].keys());
        for (side, [series_kind, period_kind]) in UNMATCHED.into_iter().enumerate() {
            both[side].keys().for_each(|time| self.counts.entry(*time).or_default()[side] += 1.0);
            let periods = unmatched_periods(both, side, rule);
            let Some(longest) = periods.iter().max_by_key(|times| times.len()) else { continue };
            let mut description =
                format!("from {} to {}", utc(longest[0]), utc(longest[longest.len() - 1]));
            if periods.len() > 1 {
                description += &format!(", the longest of {} periods", periods.len());
            }
            let kind = if both[1 - side].is_empty() { series_kind } else { period_kind };
            self.add(kind, (periods.concat().len() as f64, description), labels, both);
        }
        let lines = Line::all(both);
        for (time, pair) in lines[0].times.iter().zip(&lines[0].pairs) {
            let sum = self.sums.entry(*time).or_default();
            *sum = [sum[0] + pair[0], sum[1] + pair[1]];
            self.has_common_points = true;
        }
        let faults = lines.iter().filter_map(|line| line.describe(faulty_points(line, rule)?));
        match faults.max_by(|a, b| a.0.total_cmp(&b.0)) {
            Some(fault) => self.add(Kind::Values, fault, labels, both),
            None => {
                if let Some(noise) = lines[0].describe(0..lines[0].pairs.len()) {
                    let kind = match rule {
                        Rule::Noisy(rule) if may_hide_bias(&lines[0].pairs, rule.model) => {
                            Kind::Inconclusive
                        }
                        _ => Kind::Noise,
                    };
                    self.add(kind, noise, labels, both);
                }
            }
        }
    }

    /// Finds faults that are spread over series that are too short or too noisy to show them.
    fn compare_totals(&mut self, rule: NoisyRule) {
        let counts =
            rule.range.times().map(|t| (t, self.counts.get(&t).copied().unwrap_or_default()));
        let totals = [
            (Kind::MissingPeriod, "the number of series", Line::new(counts)),
            (Kind::Values, "the sum of all series", Line::new(std::mem::take(&mut self.sums))),
        ];
        for (kind, name, line) in totals {
            let Some(period) = faulty_period(&line.pairs, rule.model) else { continue };
            let has_lost =
                line.pairs[period.clone()].iter().map(|[old, new]| old - new).sum::<f64>() > 0.0;
            if let Some(fault) = line.describe(period).filter(|_| has_lost || kind == Kind::Values)
            {
                self.add(kind, fault, name, line.points().each_ref());
                self.kinds.entry(kind).or_default().0 = self.series;
            }
        }
    }

    fn add(
        &mut self,
        kind: Kind,
        (severity, description): (f64, String),
        labels: &str,
        both: [&Points; 2],
    ) {
        let (count, examples) = self.kinds.entry(kind).or_default();
        *count += 1;
        let at = examples.partition_point(|example| example.severity >= severity);
        if at < MAX_EXAMPLES {
            let (labels, points) = (labels.to_owned(), both.map(Points::clone));
            examples.insert(at, Example { severity, labels, description, points });
            examples.truncate(MAX_EXAMPLES);
        }
    }
}

fn faulty_points(line: &Line, rule: Rule) -> Option<std::ops::Range<usize>> {
    match rule {
        Rule::Exact(tolerance) => {
            let differs = |pair: &Pair| relative(*pair).abs() > tolerance;
            Some(line.pairs.iter().position(differs)?..line.pairs.iter().rposition(differs)? + 1)
        }
        Rule::Noisy(rule) => faulty_period(&line.pairs, rule.model),
    }
}

/// Returns the times of each period that only `both[side]` has, unless noise explains the period.
fn unmatched_periods(both: [&Points; 2], side: usize, rule: Rule) -> Vec<Vec<i64>> {
    let (own, other) = (both[side], both[1 - side]);
    let step = if let Rule::Noisy(rule) = rule { rule.range.step } else { i64::MAX };
    let is_unmatched = |time: &i64| !other.contains_key(time);
    let is_adjacent = |a: &i64, b: &i64| is_unmatched(a) && is_unmatched(b) && b - a <= step;
    let times = Vec::from_iter(own.keys().copied());
    let periods = times.chunk_by(|a, b| other.is_empty() || is_adjacent(a, b));
    let mut periods =
        Vec::from_iter(periods.filter(|times| is_unmatched(&times[0])).map(<[i64]>::to_vec));
    if let Rule::Noisy(rule) = rule
        && !periods.is_empty()
    {
        // Short periods are a fault if they accumulate on one server.
        let presence = |time| (time, both.map(|points| f64::from(points.contains_key(&time))));
        let presence = Line::new(rule.range.times().map(presence));
        let faulty =
            faulty_period(&presence.pairs, rule.model).filter(|_| rule.filters_values || side == 0);
        let faulty = BTreeSet::from_iter(&presence.times[faulty.unwrap_or_default()]);
        periods.retain(|times| {
            (!rule.filters_values && times.len() > rule.max_unmatched[side])
                || times.iter().any(|time| faulty.contains(time))
        });
    }
    periods
}

fn by_labels(all: Vec<Series>, ignored: &[String]) -> BTreeMap<String, Vec<Points>> {
    let mut grouped: BTreeMap<String, Vec<Points>> = BTreeMap::new();
    for Series { metric, values, histograms } in all {
        let labels = label_text(metric.iter().filter(|(name, _)| !ignored.contains(name)));
        let points =
            values.into_iter().map(|(time, text)| (time, Value::from(text))).chain(histograms);
        let points = points.map(|(time, value)| ((time * 1000.0).round() as i64, value));
        grouped.entry(labels).or_default().push(points.collect());
    }
    grouped
}
