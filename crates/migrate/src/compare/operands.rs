//! Finds lost series that a filter hides.
//!
//! Noise decides which points pass a filter such as `topk` or `x > 1`, so a missing point proves
//! nothing. The operands of the filter have every point of every series.

use super::Comparison;
use super::difference::Difference;
use super::rule::{Rule, filter_operands};

/// Maximum number of points in the result of an operand, which can be far larger than any panel.
const MAX_POINTS: f64 = 2e6;

impl Comparison {
    /// Returns the series and periods that the new server lacks in an operand of the filters of
    /// `query`, if there are any.
    ///
    /// # Errors
    /// Returns the reason if an operand is too large or its query fails.
    pub(super) async fn lost_in_operands(&self, query: &str) -> Result<Option<Difference>, String> {
        let ([old, new], range, options) = (&self.servers, self.range, &self.options);
        let mut result = Ok(None);
        for operand in filter_operands(query) {
            let compare = async {
                let counts = old.query_range(&format!("count({operand})"), range).await?;
                let counts = counts.iter().flat_map(|series| &series.values);
                let points: f64 = counts.filter_map(|(_, text)| text.parse::<f64>().ok()).sum();
                if points > MAX_POINTS {
                    return Err(format!("it has {points} points; use a longer --step"));
                }
                let (old, new) = tokio::try_join!(
                    old.query_range(&operand, range),
                    new.query_range(&operand, range)
                )?;
                let rule = Rule::new(&operand, range, options.tolerance, options.resolution_ms);
                Ok(Difference::between(old, new, &options.ignored_labels, rule))
            };
            match compare.await.map(|difference| difference.into_losses(&operand)) {
                Ok(lost) if lost.is_fault() => return Ok(Some(lost)),
                Ok(_) => {}
                Err(error) => {
                    result = Err(format!("failed to check {operand} for lost series: {error}"));
                }
            }
        }
        result
    }
}
