//! Finds imported series that differ from live series only by external labels. Aggregations count
//! such series twice, and selectors on the external labels miss the imported history.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use varve_model::Labels;
use varve_model::shell::quote;
use xxhash_rust::xxh3::xxh3_64;

use super::merges::is_thanos_replica_label;
use super::same_samples::Pair;

/// Maximum number of metric names in a sample.
const MAX_NAMES: usize = 256;
/// Maximum number of series per metric name.
const MAX_SERIES_PER_NAME: usize = 8;
/// Maximum number of differences that are recorded per series.
const MAX_DIFFERENCES: usize = 64;
/// Maximum number of alternatives in a refusal.
const MAX_SUGGESTIONS: usize = 3;

/// The fix for live series that lack some of the labels of the source's series.
const RELABELING_FIX: &str = "--config-file with write_relabel_configs that remove the same labels";

/// A bounded sample of imported series, and the result of comparing it with live series.
pub(super) struct LabelSample {
    /// The names of the external labels that the import adds.
    external: BTreeSet<String>,
    /// The external labels of the source's other servers, without replica labels.
    other_servers: BTreeSet<BTreeMap<String, String>>,
    /// The sampled metrics, by [`rank`].
    metrics: BTreeMap<u64, SampledMetric>,
    /// A replica label of Thanos that any offered series has, even if it was not sampled.
    pub(super) replica_label: Option<String>,
}

struct SampledMetric {
    name: String,
    series: Vec<SampledSeries>,
}

struct SampledSeries {
    labels: Labels,
    /// Whether a live series has the same labels.
    is_live: bool,
    /// For each similar live series, the flag changes that would remove the difference.
    fixes: BTreeSet<String>,
    /// The live series with another value of an external label or with fewer labels, by their flag
    /// changes. Only their samples show whether they come from the same server.
    other_values: BTreeMap<String, Labels>,
}

/// Returns the priority of a metric name. The sample keeps the lowest values. Every target has an
/// `up` series, so `up` comes first.
fn rank(name: &str) -> u64 {
    if name == "up" { 0 } else { xxh3_64(name.as_bytes()) }
}

impl LabelSample {
    pub(super) fn new(
        external: BTreeSet<String>,
        other_servers: BTreeSet<BTreeMap<String, String>>,
    ) -> Self {
        Self { external, other_servers, metrics: BTreeMap::new(), replica_label: None }
    }

    /// Offers an imported series to the sample.
    pub(super) fn add(&mut self, labels: Labels) {
        if self.replica_label.is_none() {
            let mut names = labels.iter().map(|(name, _)| name);
            self.replica_label =
                names.find(|name| is_thanos_replica_label(name)).map(str::to_owned);
        }
        let name = labels.metric_name();
        let new = || SampledMetric { name: name.to_owned(), series: Vec::new() };
        let metric = self.metrics.entry(rank(name)).or_insert_with(new);
        if metric.series.len() < MAX_SERIES_PER_NAME {
            let (fixes, other_values) = Default::default();
            metric.series.push(SampledSeries { labels, is_live: false, fixes, other_values });
        }
        if self.metrics.len() > MAX_NAMES {
            self.metrics.pop_last();
        }
    }

    /// Returns the sampled metric names.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.metrics.values().map(|metric| &metric.name)
    }

    /// Returns the sampled series of a metric.
    pub(super) fn series(&self, name: &str) -> impl Iterator<Item = &Labels> {
        let metric = self.metrics.get(&rank(name));
        metric.into_iter().flat_map(|metric| &metric.series).map(|series| &series.labels)
    }

    /// Returns the external labels that would turn the `sampled` series into `other`, if any.
    pub(super) fn external_labels_for(
        &self,
        sampled: &Labels,
        other: &Labels,
    ) -> Option<BTreeMap<String, String>> {
        let is_own = |name: &str| !self.external.contains(name) && !sampled.get(name).is_empty();
        let external = other.iter().filter(|(name, _)| !is_own(name));
        differs_only_in(sampled, other, &self.external)
            .then(|| external.map(|(n, v)| (n.to_owned(), v.to_owned())).collect())
    }

    /// Returns whether `other` is the `sampled` series of another server of the source.
    pub(super) fn is_of_other_server(&self, sampled: &Labels, other: &Labels) -> bool {
        self.external_labels_for(sampled, other).is_some_and(|mut labels| {
            labels.retain(|name, _| !name.contains("replica"));
            self.other_servers.contains(&labels)
        })
    }

    /// Compares the sampled series with one live series.
    pub(super) fn compare(&mut self, live: &Labels) {
        let rank = rank(live.metric_name());
        let Some(mut metric) = self.metrics.remove(&rank) else { return };
        for series in &mut metric.series {
            if series.labels == *live {
                series.is_live = true;
            } else if differs_only_in(&series.labels, live, &self.external) {
                let is_spelling = |(name, value): (&str, &str)| {
                    let other = live.get(name);
                    other.is_empty()
                        || name.contains("replica")
                        || letters(value).eq(letters(other))
                };
                if series.labels.iter().all(is_spelling)
                    && !self.is_of_other_server(&series.labels, live)
                {
                    if series.fixes.len() < MAX_DIFFERENCES {
                        series.fixes.insert(flags(&series.labels, live));
                    }
                } else if series.other_values.len() < MAX_DIFFERENCES
                    && !self.is_of_other_server(&series.labels, live)
                {
                    series.other_values.insert(flags(&series.labels, live), live.clone());
                }
            } else if live.iter().all(|(name, value)| series.labels.get(name) == value) {
                series.other_values.insert(RELABELING_FIX.to_owned(), live.clone());
            }
        }
        self.metrics.insert(rank, metric);
    }

    fn sampled(&self) -> impl Iterator<Item = &SampledSeries> {
        self.metrics.values().flat_map(|metric| &metric.series)
    }

    /// Returns all sampled series.
    pub(super) fn all(&self) -> impl Iterator<Item = &Labels> {
        self.sampled().map(|series| &series.labels)
    }

    /// Returns the sampled series that are live.
    pub(super) fn live(&self) -> impl Iterator<Item = &Labels> {
        self.sampled().filter(|series| series.is_live).map(|series| &series.labels)
    }

    /// Returns whether most sampled series are live.
    pub(super) fn is_live(&self) -> bool {
        2 * self.live().count() > self.sampled().count()
    }

    /// Returns the series that are not live and pass `has_counterpart`, unless more series are live.
    fn differing(&self, has_counterpart: impl Fn(&SampledSeries) -> bool) -> Vec<&SampledSeries> {
        let (live, mut others): (Vec<_>, Vec<_>) =
            self.sampled().partition(|series| series.is_live);
        others.retain(|series| has_counterpart(series));
        if others.len() < live.len() { Vec::new() } else { others }
    }

    /// Returns an example and the flags that make it live, if the live series have more or fewer
    /// external labels, or spell a value differently.
    pub(super) fn fix(&self) -> Option<(Labels, String)> {
        let differing = self.differing(|series| !series.fixes.is_empty());
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for fix in differing.iter().flat_map(|series| &series.fixes) {
            *counts.entry(fix).or_default() += 1;
        }
        let mut fixes: Vec<&str> = counts.keys().copied().collect();
        fixes.sort_by_key(|fix| Reverse(counts[fix]));
        fixes.truncate(MAX_SUGGESTIONS);
        Some((differing.first()?.labels.clone(), fixes.join(" or ")))
    }

    /// Returns the live series with other values of the external labels, grouped by the flags that
    /// would give the sampled series these values.
    pub(super) fn pairs_with_other_values(&self) -> Vec<Pair> {
        let differing = self.differing(|series| !series.other_values.is_empty());
        let pairs = differing.into_iter().flat_map(|series| {
            series.other_values.iter().map(|(flags, live)| Pair {
                imported: series.labels.clone(),
                stored: live.clone(),
                group: flags.clone(),
            })
        });
        pairs.collect()
    }
}

/// Returns the letters and digits of a value, in lowercase.
fn letters(value: &str) -> impl Iterator<Item = char> {
    value.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase)
}

/// Returns whether `other` has all labels of `imported`, apart from the `external` labels.
fn differs_only_in(imported: &Labels, other: &Labels, external: &BTreeSet<String>) -> bool {
    imported.iter().all(|(name, value)| other.get(name) == value || external.contains(name))
}

/// Returns the flags that give `imported` the labels of `live`.
fn flags(imported: &Labels, live: &Labels) -> String {
    let missing = live.iter().filter(|(name, value)| imported.get(name) != *value);
    let added =
        missing.map(|(name, value)| format!("--external-label {}={}", quote(name), quote(value)));
    let dropped = imported.iter().filter(|(name, _)| live.get(name).is_empty());
    let dropped = dropped.map(|(name, _)| format!("--replica-label {}", quote(name)));
    added.chain(dropped).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the suggested flags. A series is written as `name=value,…`, and `cluster` and
    /// `replica` are the external labels.
    fn suggestion(imported: &[&str], live: &[&str]) -> Option<String> {
        let labels = |text: &&str| {
            let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
            Labels::from_pairs(pairs.chain([("__name__", "m")])).expect("valid labels")
        };
        let other_server = BTreeMap::from([("cluster".to_owned(), "other".to_owned())]);
        let mut sample = LabelSample::new(
            ["cluster", "replica"].map(str::to_owned).into(),
            [other_server].into(),
        );
        imported.iter().map(labels).for_each(|series| sample.add(series));
        live.iter().map(labels).for_each(|series| sample.compare(&series));
        Some(sample.fix()?.1)
    }

    #[test]
    fn differences_in_external_labels_are_reported_with_their_fix() {
        for (imported, live, fix) in [
            (
                "job=a",
                "job=a,cluster=c,zone=z",
                "--external-label cluster=c --external-label zone=z",
            ),
            ("job=a", "job=a,cluster=a b", "--external-label cluster='a b'"),
            ("job=a,replica=0", "job=a", "--replica-label replica"),
            ("job=a,cluster=eu1", "job=a,cluster=eu-1", "--external-label cluster=eu-1"),
        ] {
            assert_eq!(suggestion(&[imported], &[live]).as_deref(), Some(fix));
        }
    }

    #[test]
    fn equal_and_unrelated_series_are_not_reported() {
        assert_eq!(suggestion(&["job=a"], &["job=b,cluster=c"]), None);
        assert_eq!(suggestion(&["job=a,cluster=c"], &["job=a,cluster=d", "job=a,cluster=c"]), None);
        assert_eq!(suggestion(&["job=a,cluster=c"], &["job=a,cluster=d,zone=z"]), None);
        assert_eq!(suggestion(&["job=a"], &["job=a,cluster=other"]), None);
        // One target has gained a label.
        let live = ["job=a", "job=b", "job=c,team=t"];
        assert_eq!(suggestion(&["job=a", "job=b", "job=c"], &live), None);
    }

    #[test]
    fn sample_is_bounded_and_keeps_up() {
        let mut sample = LabelSample::new(BTreeSet::new(), BTreeSet::new());
        for name in (0..5_000).map(|n| format!("m{n}")).chain(["up".to_owned()]) {
            sample.add(Labels::from_pairs([("__name__", name)]).expect("valid labels"));
        }
        assert_eq!(sample.names().count(), MAX_NAMES);
        assert!(sample.names().any(|name| name == "up"));
    }

    #[test]
    fn replica_label_is_found_outside_the_sample() {
        let mut sample = LabelSample::new(BTreeSet::new(), BTreeSet::new());
        let up = |name, value| Labels::from_pairs([("__name__", "up"), (name, value)]);
        (0..MAX_SERIES_PER_NAME).for_each(|_| sample.add(up("job", "a").expect("valid labels")));
        assert_eq!(sample.replica_label, None);
        sample.add(up("rule_replica", "0").expect("valid labels"));
        assert_eq!(sample.replica_label.as_deref(), Some("rule_replica"));
    }
}
