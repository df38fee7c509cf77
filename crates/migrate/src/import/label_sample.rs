//! Finds imported series that differ from live series only by external labels. Aggregations count
//! such series twice, and selectors on the external labels miss the imported history.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use varve_model::Labels;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of metric names in a sample.
const MAX_NAMES: usize = 256;
/// Maximum number of series per metric name.
const MAX_SERIES_PER_NAME: usize = 8;
/// Maximum number of differences that are recorded per series.
const MAX_DIFFERENCES: usize = 64;
/// Maximum number of alternatives in a warning.
const MAX_SUGGESTIONS: usize = 3;

/// A bounded sample of imported series, and the result of comparing it with live series.
pub(super) struct LabelSample {
    /// The names of the external labels that the import adds.
    external: BTreeSet<String>,
    /// The sampled metrics, by [`rank`].
    metrics: BTreeMap<u64, SampledMetric>,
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
}

/// Returns the priority of a metric name. The sample keeps the lowest values. Every target has an
/// `up` series, so `up` comes first.
fn rank(name: &str) -> u64 {
    if name == "up" { 0 } else { xxh3_64(name.as_bytes()) }
}

impl LabelSample {
    pub(super) fn new(external: BTreeSet<String>) -> Self {
        Self { external, metrics: BTreeMap::new() }
    }

    /// Offers an imported series to the sample.
    pub(super) fn add(&mut self, labels: Labels) {
        let name = labels.metric_name();
        let new = || SampledMetric { name: name.to_owned(), series: Vec::new() };
        let metric = self.metrics.entry(rank(name)).or_insert_with(new);
        if metric.series.len() < MAX_SERIES_PER_NAME {
            metric.series.push(SampledSeries { labels, is_live: false, fixes: BTreeSet::new() });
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

    /// Compares the sampled series with one live series.
    pub(super) fn compare(&mut self, live: &Labels) {
        let Some(metric) = self.metrics.get_mut(&rank(live.metric_name())) else { return };
        for series in &mut metric.series {
            if series.labels == *live {
                series.is_live = true;
            } else if series.fixes.len() < MAX_DIFFERENCES {
                series.fixes.extend(fix(&series.labels, live, &self.external));
            }
        }
    }

    /// Returns a warning, unless most sampled series that have a live counterpart match it exactly.
    pub(super) fn warning(&self) -> Option<String> {
        let all = || self.metrics.values().flat_map(|metric| &metric.series);
        let differing = || all().filter(|series| !series.is_live && !series.fixes.is_empty());
        let example = &differing().next()?.labels;
        if differing().count() < all().filter(|series| series.is_live).count() {
            return None;
        }
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for fix in differing().flat_map(|series| &series.fixes) {
            *counts.entry(fix).or_default() += 1;
        }
        let mut fixes: Vec<&str> = counts.keys().copied().collect();
        fixes.sort_by_key(|fix| Reverse(counts[fix]));
        fixes.truncate(MAX_SUGGESTIONS);
        Some(format!(
            "imported series such as {example} differ from live series only by external labels. \
             If both come from the same server, queries such as sum() will count them twice. To \
             make the labels equal, use {}",
            fixes.join(" or ")
        ))
    }
}

/// Returns whether `other` has all labels of `imported`, apart from the `external` labels.
fn differs_only_in(imported: &Labels, other: &Labels, external: &BTreeSet<String>) -> bool {
    imported.iter().all(|(name, value)| other.get(name) == value || external.contains(name))
}

/// Returns the flags that give `imported` the labels of `live`. Returns `None` if `imported` has a
/// label that is not external and that `live` lacks.
fn fix(imported: &Labels, live: &Labels, external: &BTreeSet<String>) -> Option<String> {
    if !differs_only_in(imported, live, external) {
        return None;
    }
    let missing = live.iter().filter(|(name, value)| imported.get(name) != *value);
    let added = missing.map(|(name, value)| format!("--external-label {name}={value}"));
    let dropped = imported.iter().filter(|(name, _)| live.get(name).is_empty());
    let dropped = dropped.map(|(name, _)| format!("--replica-label {name}"));
    Some(added.chain(dropped).collect::<Vec<_>>().join(" "))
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
        let mut sample = LabelSample::new(["cluster", "replica"].map(str::to_owned).into());
        imported.iter().map(labels).for_each(|series| sample.add(series));
        live.iter().map(labels).for_each(|series| sample.compare(&series));
        Some(sample.warning()?.rsplit_once(", use ")?.1.to_owned())
    }

    #[test]
    fn differences_in_external_labels_are_reported_with_their_fix() {
        for (imported, live, fix) in [
            (
                "job=a",
                "job=a,cluster=c,zone=z",
                "--external-label cluster=c --external-label zone=z",
            ),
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
        // One target has gained a label.
        let live = ["job=a", "job=b", "job=c,team=t"];
        assert_eq!(suggestion(&["job=a", "job=b", "job=c"], &live), None);
    }

    #[test]
    fn sample_is_bounded_and_keeps_up() {
        let mut sample = LabelSample::new(BTreeSet::new());
        for name in (0..5_000).map(|n| format!("m{n}")).chain(["up".to_owned()]) {
            sample.add(Labels::from_pairs([("__name__", name)]).expect("valid labels"));
        }
        assert_eq!(sample.names().count(), MAX_NAMES);
        assert!(sample.names().any(|name| name == "up"));
    }
}
