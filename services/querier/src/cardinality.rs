//! Cardinality analysis by label name and label value.
//!
//! The counts are exact, even if a value or a series is in several partitions. Distinct values are
//! counted in sorted pages, so that count needs no memory per value.

use std::cmp::Reverse;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::mpsc;
use varve_model::{Error, Matcher, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_query::{Session, Usage};
use varve_service::{
    CardinalityQuery, LabelCardinality, LabelNameCount, LabelNamesCardinality, LabelValueCount,
    LabelValuesCardinality, QueryResponse,
};

use crate::sources::with_coverage;

/// Maximum number of labels whose values are counted concurrently.
const CONCURRENT_LABELS: usize = 4;
/// Memory of a result entry in addition to its text, in bytes.
const BYTES_PER_ENTRY: usize = 64;

/// Counts the distinct values of each label of the selected series.
pub(crate) async fn label_names(
    session: &Arc<Session>,
    query: &CardinalityQuery,
) -> Result<QueryResponse<LabelNamesCardinality>, Error> {
    let (selectors, range) = (&[query.matchers()], query.range);
    let (sender, mut pages) = mpsc::channel::<(Vec<String>, Reservation)>(1);
    let read = async move { session.label_names(selectors, range, 0, &sender).await };
    let count = async move {
        let mut result = LabelNamesCardinality::default();
        while let Some((names, _reservation)) = pages.recv().await {
            let counts = stream::iter(names)
                .map(|name: String| count_values(session, name, selectors, range))
                .buffer_unordered(CONCURRENT_LABELS);
            let mut counts: Vec<LabelNameCount> = counts.try_collect().await?;
            // The series of a label may have left memory since its name was listed.
            counts.retain(|label| label.label_values_count > 0);
            result.label_names_count += counts.len() as u64;
            result.label_values_count_total +=
                counts.iter().map(|label| label.label_values_count).sum::<u64>();
            result.cardinality.append(&mut counts);
            result.cardinality.sort_unstable_by(|a, b| {
                let by_count = b.label_values_count.cmp(&a.label_values_count);
                by_count.then_with(|| a.label_name.cmp(&b.label_name))
            });
            result.cardinality.truncate(query.limit);
        }
        Ok::<_, Error>(result)
    };
    let ((), result) = tokio::try_join!(read, count)?;
    let bytes = result.cardinality.iter().map(|label| label.label_name.len() + BYTES_PER_ENTRY);
    let budget: Arc<dyn MemoryBudget> = session.budget();
    let reservation = Some(Arc::new(Reservation::new(&budget, bytes.sum())?));
    Ok(QueryResponse { reservation, ..with_coverage(session, result) })
}

async fn count_values(
    session: &Arc<Session>,
    label_name: String,
    selectors: &[Vec<Matcher>],
    range: TimeRange,
) -> Result<LabelNameCount, Error> {
    let (sender, mut pages) = mpsc::channel::<(Vec<String>, Reservation)>(1);
    let name = &label_name;
    let read = async move { session.label_values(name, selectors, range, 0, &sender).await };
    let count = async move {
        let mut count = 0;
        while let Some((values, _reservation)) = pages.recv().await {
            count += values.len() as u64;
        }
        count
    };
    let (result, label_values_count) = tokio::join!(read, count);
    result.map(|()| LabelNameCount { label_name, label_values_count })
}

/// Counts the selected series for each value of the labels `names`.
pub(crate) async fn label_values(
    session: &Arc<Session>,
    names: Vec<String>,
    query: &CardinalityQuery,
) -> Result<QueryResponse<LabelValuesCardinality>, Error> {
    let budget: Arc<dyn MemoryBudget> = session.budget();
    let (matchers, mut reservation) = (query.matchers(), Reservation::new(&budget, 0)?);
    let total = |usage: &Usage| usage.by_value.values().map(|one| one.series).sum();
    let mut result = LabelValuesCardinality::default();
    for name in names {
        let usage = session.usage(&matchers, query.range, &name).await?;
        result.series_count_total = total(&usage);
        let label = summarize(name, &usage, query.limit);
        let bytes = label.cardinality.iter().map(|one| one.label_value.len() + BYTES_PER_ENTRY);
        reservation.grow(bytes.sum())?;
        if label.series_count > 0 {
            result.labels.push(label);
        }
    }
    if !query.selector.is_empty() {
        // No series has a label with an empty name, so all series form one group.
        result.series_count_total = total(&session.usage(&query.access, query.range, "").await?);
    }
    result.labels.sort_unstable_by(|a, b| {
        b.series_count.cmp(&a.series_count).then_with(|| a.label_name.cmp(&b.label_name))
    });
    Ok(QueryResponse { reservation: Some(Arc::new(reservation)), ..with_coverage(session, result) })
}

/// Returns the totals of a label and its `limit` values with the most series.
fn summarize(label_name: String, usage: &Usage, limit: usize) -> LabelCardinality {
    let values = usage.by_value.iter().filter(|(value, one)| !value.is_empty() && one.series > 0);
    let mut values: Vec<_> = values.map(|(value, one)| (Reverse(one.series), value)).collect();
    let label_values_count = values.len() as u64;
    let series_count = values.iter().map(|(series, _)| series.0).sum();
    if values.len() > limit {
        values.select_nth_unstable(limit);
        values.truncate(limit);
    }
    values.sort_unstable();
    let cardinality = values.into_iter().map(|(Reverse(series_count), value)| LabelValueCount {
        label_value: value.clone(),
        series_count,
    });
    let cardinality = cardinality.collect();
    LabelCardinality { label_name, label_values_count, series_count, cardinality }
}
