//! Detects HA pairs whose replicas label the same series differently (`SenderReplicaMismatch`).
//! Deduplication cannot match such series, so they are stored twice.
//!
//! Two live series are evidence if they differ only in the spelling of a number, or if they belong to
//! one target and each comes from different replicas.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use varve_alerting::alerts::Condition;
use varve_model::{Error, Labels, METRIC_NAME, Matcher, Series, TimeRange, is_stale};
use varve_service::sampled_series_id;

use crate::builtin;
use crate::stored_series::{StoredSeries, any_of};
use crate::table::SenderId;

pub(crate) const ALERT: &str = "SenderReplicaMismatch";

/// The displayed expression, which finds the common cases.
pub(crate) const DISPLAY_EXPR: &str = r#"count by (cluster, prometheus) ((count by (cluster, prometheus, __name__, job, instance) ({le="1"}) and count by (cluster, prometheus, __name__, job, instance) ({le="1.0"})) or count by (cluster, prometheus, job, instance) (up) > 1)"#;

/// The labels whose numbers Prometheus 3 rewrites, and Prometheus 2 does not.
const NUMERIC_LABELS: [&str; 2] = ["le", "quantile"];
/// Maximum number of examined values of a numeric label.
const MAX_NUMBERS: usize = 10_000;
/// The time in which two series must both have samples, in milliseconds.
const WINDOW_MS: i64 = 3 * 60_000;
/// Minimum number of sampled series that show from which replicas a label value comes. Fewer series can
/// be on one shard by chance.
const MIN_SAMPLED: usize = 5;
/// Maximum number of differences between targets whose replicas are determined.
const MAX_CANDIDATES: usize = 4;

/// The labels in which two series differ, each with both values.
type Difference = Vec<(String, [String; 2])>;

/// Returns the alert for `server`, if its replicas disagree. `samples` has the IDs of the sampled series
/// of each replica, and `end_ms` is the time up to which they have sent samples.
pub(crate) async fn find(
    server: &SenderId,
    stored: &StoredSeries,
    samples: &[BTreeSet<u64>],
    end_ms: i64,
) -> Result<Option<(Labels, Condition)>, Error> {
    let range = TimeRange::new(end_ms - WINDOW_MS, end_ms);
    let mut difference = find_in_numbers(stored, range).await?;
    if difference.is_none() && samples.iter().any(|sample| *sample != samples[0]) {
        difference = find_in_targets(stored, samples, range).await?;
    }
    Ok(difference.and_then(|difference| {
        let describe =
            |(name, [a, b]): &(String, [String; 2])| format!("{name} ({a:.100?} and {b:.100?})");
        let labels: Vec<String> = difference.iter().map(describe).collect();
        let summary = format!(
            "The replicas of {} disagree in the label {}, so these series are stored twice.",
            server.describe_server(),
            labels.join(", the label ")
        );
        builtin::alert((ALERT, "warning"), server.server(), summary, "1".to_owned())
    }))
}

/// Finds two series that differ only in the spelling of a number.
async fn find_in_numbers(
    stored: &StoredSeries,
    range: TimeRange,
) -> Result<Option<Difference>, Error> {
    let number = |text: &str| text.parse().ok().map(f64::to_bits);
    for name in NUMERIC_LABELS {
        let mut spellings = BTreeMap::<u64, Vec<String>>::new();
        for value in stored.label_values(name, range, MAX_NUMBERS).await? {
            number(&value)
                .into_iter()
                .for_each(|bits| spellings.entry(bits).or_default().push(value.clone()));
        }
        // Different exporters can use different spellings, so the series must be compared.
        spellings.retain(|_, values| values.len() > 1);
        if spellings.is_empty() {
            continue;
        }
        let matcher = any_of(name, spellings.values().flatten().map(String::as_str))?;
        let key = |labels: &Labels| {
            (labels.filter(|other| other != name).hash64(), number(labels.get(name)))
        };
        if let Some([a, b]) = twins(stored, matcher, range, key).await?.first() {
            return Ok(Some(difference(a, b)));
        }
    }
    Ok(None)
}

/// Finds a target that has two label sets, each from different replicas.
async fn find_in_targets(
    stored: &StoredSeries,
    samples: &[BTreeSet<u64>],
    range: TimeRange,
) -> Result<Option<Difference>, Error> {
    let target =
        |labels: &Labels| labels.filter(|name| ["job", "instance"].contains(&name)).hash64();
    // The values can be specific to each target, so the pairs are grouped by the differing names.
    let mut candidates = BTreeMap::<Vec<String>, Vec<[Labels; 2]>>::new();
    for [a, b] in twins(stored, Matcher::equal(METRIC_NAME, "up"), range, target).await? {
        let difference = difference(&a, &b);
        let is_ordered = difference.first().is_none_or(|(_, [first, second])| first < second);
        let names = difference.into_iter().map(|(name, _)| name).collect();
        candidates.entry(names).or_default().push(if is_ordered { [a, b] } else { [b, a] });
    }
    let mut candidates = Vec::from_iter(candidates);
    candidates.sort_by_key(|(_, pairs)| std::cmp::Reverse(pairs.len()));
    for (names, pairs) in candidates.into_iter().take(MAX_CANDIDATES) {
        let mut senders = [BTreeSet::new(), BTreeSet::new()];
        for (side, senders) in senders.iter_mut().enumerate() {
            let names = names.iter().map(String::as_str).chain(["job"]);
            let matchers =
                names.map(|name| any_of(name, pairs.iter().map(|pair| pair[side].get(name))));
            let matchers = matchers.collect::<Result<_, _>>()?;
            *senders = replicas_of(stored, matchers, samples, range).await?;
        }
        // If several replicas agree on each side, these are two targets of different shards.
        if senders.iter().map(BTreeSet::len).min() == Some(1) && senders[0].is_disjoint(&senders[1])
        {
            return Ok(Some(difference(&pairs[0][0], &pairs[0][1])));
        }
    }
    Ok(None)
}

/// Returns the positions of the replicas that send matching series, or none if too few are sampled.
async fn replicas_of(
    stored: &StoredSeries,
    matchers: Vec<Matcher>,
    samples: &[BTreeSet<u64>],
    range: TimeRange,
) -> Result<BTreeSet<usize>, Error> {
    let (mut replicas, mut sampled) = (BTreeSet::new(), 0);
    let visit = |labels: &Labels| {
        let id = sampled_series_id(stored.as_sent(labels).iter());
        let mut senders = (0..samples.len()).filter(|at| samples[*at].contains(&id)).peekable();
        sampled += usize::from(senders.peek().is_some());
        replicas.extend(senders);
    };
    stored.list(matchers, range, visit).await?;
    Ok(if sampled < MIN_SAMPLED { BTreeSet::new() } else { replicas })
}

/// Returns the pairs of matching series that have the same `key`, and have samples at the same time.
async fn twins<K: std::hash::Hash + Eq + Send>(
    stored: &StoredSeries,
    matcher: Matcher,
    range: TimeRange,
    key: impl Fn(&Labels) -> K + Sync,
) -> Result<Vec<[Labels; 2]>, Error> {
    let (mut seen, mut twins) = (HashMap::<K, (Labels, TimeRange)>::new(), Vec::new());
    let visit = |series: &Series| {
        let Some(span) = live_span(series) else { return };
        let (first, first_span) =
            seen.entry(key(&series.labels)).or_insert_with(|| (series.labels.clone(), span));
        if *first != series.labels && first_span.overlaps(&span) {
            twins.push([first.clone(), series.labels.clone()]);
        }
    };
    stored.read(vec![matcher], range, visit).await?;
    Ok(twins)
}

/// Returns the time from the first to the last sample, unless the series has ended.
fn live_span(Series { floats, .. }: &Series) -> Option<TimeRange> {
    let span = TimeRange::new(*floats.times.first()?, *floats.times.last()?);
    (!is_stale(*floats.values.last()?)).then_some(span)
}

fn difference(a: &Labels, b: &Labels) -> Difference {
    let names: BTreeSet<&str> = a.iter().chain(b.iter()).map(|(name, _)| name).collect();
    let differing = names.into_iter().filter(|name| a.get(name) != b.get(name));
    differing
        .map(|name| (name.to_owned(), [a, b].map(|labels| labels.get(name).to_owned())))
        .collect()
}
