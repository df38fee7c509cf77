//! Compares the stored series of a group's metrics with the group's output.
//!
//! Samples do not record their writer. All rulers know the slots of all groups, so a timestamp shows
//! whether another group may have written a sample.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use varve_model::{Labels, METRIC_NAME, Series, is_metadata_label};
use varve_promql::ast::VectorSelector;
use varve_promql::parse::{Options, parse_expr};

use super::recorded_metrics;
use crate::group::LastOutput;
use crate::rules::{Group, Rule};

/// Number of its own intervals after which a writer without new samples counts as stopped.
const STOPPED_AFTER_INTERVALS: i64 = 3;
/// Minimum time after which a writer counts as stopped.
const MIN_STOPPED_AFTER_MS: i64 = 5_000;
/// Maximum number of series that are compared with every output series of a rule.
const MAX_CANDIDATES: usize = 64;

/// The result of a comparison.
#[derive(Default)]
pub(super) struct Findings {
    /// One series for each metric that has another writer, with the time of that writer's newest
    /// sample.
    pub(super) series: Vec<(Labels, i64)>,
    /// A hash of the schedules and metrics of the groups to which samples were attributed.
    pub(super) groups_hash: u64,
}

/// The writers of a group's metrics within Varve.
pub(super) struct Comparison<'a> {
    output: &'a LastOutput,
    /// The index of the rule that wrote each output series, by the hash of the stored labels.
    rule_of: HashMap<u64, usize>,
    /// The other groups of the tenant that record one of the metrics.
    other_groups: Vec<&'a Group>,
}

impl<'a> Comparison<'a> {
    /// Creates a comparison. `groups` are the groups of all rulers, and `stored_labels` applies the
    /// tenant's relabeling.
    pub(super) fn new(
        output: &'a LastOutput,
        groups: impl Iterator<Item = &'a Group>,
        stored_labels: impl Fn(&Labels) -> Option<Labels>,
    ) -> Self {
        let mut rule_of = HashMap::new();
        for (rule, series) in output.series.iter().enumerate() {
            rule_of.extend(series.iter().filter_map(&stored_labels).map(|s| (s.hash64(), rule)));
        }
        let own = &output.group;
        let other_groups = groups.filter(|other| {
            other.key.tenant == own.key.tenant
                && other.key != own.key
                && recorded_metrics(own).any(|metric| other.outputs.contains(metric))
        });
        Self { output, rule_of, other_groups: other_groups.collect() }
    }

    /// Returns the metrics that another writer duplicates.
    pub(super) fn find(&self, stored: &[Series], options: &Options) -> Findings {
        let mut by_rule = BTreeMap::<usize, Vec<&Labels>>::new();
        let mut foreign = HashMap::<&str, Vec<(&Labels, i64)>>::new();
        for series in stored {
            let (labels, rule) = (&series.labels, self.rule_of.get(&series.labels.hash64()));
            if let Some(rule) = rule {
                by_rule.entry(*rule).or_default().push(labels);
            }
            if let Some(newest_ms) = self.newest_foreign_sample(series, rule.is_some()) {
                foreign.entry(labels.metric_name()).or_default().push((labels, newest_ms));
            }
        }
        for series in foreign.values_mut() {
            series.sort_by_key(|(_, newest_ms)| Reverse(*newest_ms));
        }
        let mut found = Vec::new();
        for (rule, own) in by_rule {
            let rule = &self.output.group.rules[rule];
            let Some(others) = foreign.get(rule.name.as_str()) else { continue };
            if let Some(duplicate) = first_overlap(rule, &own, others, options) {
                foreign.remove(rule.name.as_str());
                found.push(duplicate);
            }
        }
        let mut hasher = DefaultHasher::new();
        for group in self.other_groups.iter().copied().chain([&*self.output.group]) {
            (group.schedule, group.offset, &group.outputs).hash(&mut hasher);
        }
        Findings { series: found, groups_hash: hasher.finish() }
    }

    /// Returns the time of the newest sample that no rule has written, unless its writer has stopped.
    fn newest_foreign_sample(&self, series: &Series, is_output: bool) -> Option<i64> {
        let time_ms = self.output.time_ms();
        let mut times = [&series.floats.times[..], &series.histograms.times[..]].concat();
        // A sender can have the same slots as this group. Its series then has a sample for the last
        // evaluation without being part of the output.
        if is_output || !times.contains(&time_ms) {
            times.retain(|time| !self.output.group.has_timestamp(*time));
        }
        for group in &self.other_groups {
            if !times.is_empty() && may_write(group, &series.labels) {
                times.retain(|time| !group.has_timestamp(*time));
            }
        }
        times.sort_unstable();
        let interval = times.windows(2).map(|pair| pair[1] - pair[0]).max()?;
        let stopped_after = MIN_STOPPED_AFTER_MS.max(STOPPED_AFTER_INTERVALS * interval);
        times.pop().filter(|newest| time_ms - newest <= stopped_after)
    }
}

/// Ignores the fixed labels of rules, because relabeling can change them.
fn may_write(group: &Group, series: &Labels) -> bool {
    let mut each = group.key.each.iter();
    each.all(|each| [each.value.as_str(), ""].contains(&series.get(&each.label)))
        && group.outputs.contains(series.metric_name())
}

/// Returns the first series of `others` that describes the same data as a series of `own`, which is
/// the output of `rule`. The two series must agree in all labels that both have. The rule's selectors
/// must also allow the labels that only the other series has, such as its cluster.
fn first_overlap(
    rule: &Rule,
    own: &[&Labels],
    others: &[(&Labels, i64)],
    options: &Options,
) -> Option<(Labels, i64)> {
    let mut values = HashMap::<&str, HashSet<&str>>::new();
    for (name, value) in own.iter().copied().flat_map(identifying_labels) {
        values.entry(name).or_default().insert(value);
    }
    let expr = parse_expr(&rule.expr, options).ok()?;
    let selectors = expr.selectors();
    let is_candidate = |other: &Labels| {
        let allows = |selector: &&VectorSelector| {
            selector.matchers.iter().all(|matcher| {
                let (name, value) = (matcher.name(), other.get(matcher.name()));
                name == METRIC_NAME
                    || value.is_empty()
                    || values.contains_key(name)
                    || matcher.matches(value)
            })
        };
        other.iter().all(|(name, value)| values.get(name).is_none_or(|own| own.contains(value)))
            && (selectors.is_empty() || selectors.iter().any(allows))
    };
    let agree = |own: &Labels, other: &Labels| {
        identifying_labels(own).all(|(name, value)| [value, ""].contains(&other.get(name)))
    };
    let mut candidates =
        others.iter().copied().filter(|(other, _)| is_candidate(other)).take(MAX_CANDIDATES);
    let (other, newest_ms) =
        candidates.find(|(other, _)| own.iter().any(|own| agree(own, other)))?;
    Some((other.clone(), newest_ms))
}

fn identifying_labels(series: &Labels) -> impl Iterator<Item = (&str, &str)> {
    series.iter().filter(|(name, _)| !is_metadata_label(name))
}
