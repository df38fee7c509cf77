//! Finds the metrics that are younger than a period. The lack of reads shows nothing about them.

use std::sync::Arc;

use varve_model::{DAY_MS, Error, METRIC_NAME, MatchOp, Matcher, TimeRange, literal_pattern};
use varve_query::Session;

/// The times before the period in which earlier samples are searched. The first search is cheap, and
/// finds all metrics that are sent continuously.
const LOOKBACKS_MS: [i64; 2] = [3_600_000, 31 * DAY_MS];

/// Returns the `names` that have no known sample up to `since_ms`.
pub(super) async fn younger_than<'a>(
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
