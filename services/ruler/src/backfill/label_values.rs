//! Determines the values that a `for_each` label had in the past.

use futures::TryStreamExt;
use varve_model::{Error, MatchOp, Matcher, TimeRange};
use varve_service::{LabelOrigin, SeriesQuery, label_origin};

use super::run::Run;
use crate::for_each::{CLUSTER_LABEL, LOOKBACK_MS, LabelKey, input_matcher};
use crate::storage::SourceReader;

impl Run<'_> {
    /// Returns the values of a label that were active at some time in `range`. As in a live
    /// evaluation, rule output does not keep a value active, and exporters do not create clusters.
    pub(super) async fn label_values(
        &self,
        key: &LabelKey,
        range: TimeRange,
        allows_partial: bool,
    ) -> Result<Vec<String>, Error> {
        let label = key.label.as_str();
        let recorded = self.ruler.discovery.lock().await.recorded_metrics(key);
        let has_label = Matcher::new(MatchOp::NotEqual, label, "");
        let has_label = has_label.map_err(|e| Error::invalid(e.to_string()))?;
        let filter = [has_label, input_matcher(&recorded)?];

        let range = TimeRange { start: range.start - LOOKBACK_MS, ..range };
        let selectors = vec![filter.to_vec()];
        let query = SeriesQuery { selectors, range: Some(range), ..SeriesQuery::default() };
        let SourceReader { querier, tenant } = key.reader(&self.ruler.shared.storage)?;
        let response = querier.label_values(tenant.clone(), label.to_owned(), query).await?;
        if !allows_partial {
            response.omissions.require_complete()?;
        }
        let candidates: Vec<String> = response.value.map_ok(|batch| batch.0).try_concat().await?;
        if label != CLUSTER_LABEL {
            return Ok(candidates);
        }
        let mut clusters = Vec::new();
        for value in candidates {
            let origin = label_origin(&*querier, &tenant, (label, &value), &filter, range).await?;
            if origin.is_some_and(|origin| origin != LabelOrigin::Exporter) {
                clusters.push(value);
            }
        }
        Ok(clusters)
    }
}
