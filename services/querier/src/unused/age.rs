//! Finds the metrics that are younger than a period. The lack of reads shows nothing about them.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::{DAY_MS, Error, METRIC_NAME, MatchOp, Matcher, TimeRange, literal_pattern};
use varve_query::Session;

/// The times before the period in which earlier samples are searched. The first search is cheap, and
/// finds all metrics that are sent continuously.
const LOOKBACKS_MS: [i64; 2] = [3_600_000, 31 * DAY_MS];

/// The time after the oldest retained sample in which an old metric has a sample.
const RETENTION_MARGIN_MS: i64 = 3_600_000;

/// Returns the `metrics` that are younger than `period`. Each has a name and its retention. If the
/// retention is shorter than the period, a metric is old once it has reached its retention.
pub(super) async fn young_metrics<'a>(
    session: &Arc<Session>,
    metrics: Vec<(&'a str, Option<i64>)>,
    period: TimeRange,
) -> Result<Vec<&'a str>, Error> {
    let (mut by_start, mut young) = (BTreeMap::<i64, Vec<&str>>::new(), Vec::new());
    for (name, retention_ms) in metrics {
        let retained_ms = retention_ms.map_or(i64::MIN, |ms| period.end.saturating_sub(ms));
        let start_ms = if retained_ms < period.start {
            period.start
        } else {
            retained_ms + RETENTION_MARGIN_MS
        };
        by_start.entry(start_ms).or_default().push(name);
    }
    for (start_ms, names) in by_start {
        young.extend(younger_than(session, names, start_ms).await?);
    }
    Ok(young)
}

/// Returns the `names` that have no known sample up to `since_ms`.
async fn younger_than<'a>(
    session: &Arc<Session>,
    mut names: Vec<&'a str>,
    since_ms: i64,
) -> Result<Vec<&'a str>, Error> {
    for lookback_ms in LOOKBACKS_MS {
        if names.is_empty() {
            break;
        }
        // A pattern that is too large is replaced by a search of all metrics.
        let pattern = literal_pattern(names.iter().copied());
        let matchers = Vec::from_iter(Matcher::new(MatchOp::Regex, METRIC_NAME, &pattern).ok());
        // Unlike a label lookup, the usage does not round the range to whole blocks.
        let range = TimeRange::new(since_ms.saturating_sub(lookback_ms), since_ms);
        let earlier = session.usage(&matchers, range, METRIC_NAME).await?;
        names.retain(|name| !earlier.by_value.contains_key(*name));
    }
    Ok(names)
}
