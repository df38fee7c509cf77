//! Cardinality analysis by label name and label value.
//!
//! The counts are exact, even if a value or a series is in several partitions. Without a selector,
//! distinct values are counted in sorted pages of the index, which needs no memory per value. With a
//! selector, each page would scan the selected series, so one scan counts the values of all labels.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::mpsc;
use varve_model::{Error, LabelHashSet, Labels, Matcher, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_query::{Session, Usage};
use varve_runtime::TimeSlice;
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
    let (matchers, mut result) = (query.matchers(), LabelNamesCardinality::default());
    let mut add = |mut counts: Vec<LabelNameCount>| {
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
    };
    match matchers.is_empty() {
        true => count_in_index(session, query.range, &mut add).await?,
        false => add(count_in_series(session, matchers, query.range).await?),
    }
    let bytes = result.cardinality.iter().map(|label| label.label_name.len() + BYTES_PER_ENTRY);
    let budget: Arc<dyn MemoryBudget> = session.budget();
    let reservation = Some(Arc::new(Reservation::new(&budget, bytes.sum())?));
    Ok(QueryResponse { reservation, ..with_coverage(session, result) })
}

/// Counts the values of all labels of the matching series in one scan.
async fn count_in_series(
    session: &Arc<Session>,
    matchers: Vec<Matcher>,
    range: TimeRange,
) -> Result<Vec<LabelNameCount>, Error> {
    let budget: Arc<dyn MemoryBudget> = session.budget();
    let (sender, mut batches) = mpsc::channel::<(Vec<Labels>, Reservation)>(1);
    let read = async move { session.series(&[matchers], range, 0, &sender).await };
    let count = async move {
        let mut values: HashMap<String, LabelHashSet> = HashMap::new();
        let (mut reservation, mut slice) = (Reservation::new(&budget, 0)?, TimeSlice::default());
        while let Some((series, _reservation)) = batches.recv().await {
            let mut bytes = 0;
            for (name, value) in series.iter().flatten() {
                let known = match values.get_mut(name) {
                    Some(known) => known,
                    None => {
                        bytes += name.len() + 2 * BYTES_PER_ENTRY;
                        values.entry(name.to_owned()).or_default()
                    }
                };
                bytes +=
                    usize::from(known.insert(value.as_bytes())) * LabelHashSet::BYTES_PER_ENTRY;
            }
            reservation.grow(bytes)?;
            slice.checkpoint().await;
        }
        let count = |(label_name, known): (String, LabelHashSet)| LabelNameCount {
            label_name,
            label_values_count: known.len() as u64,
        };
        Ok::<_, Error>(values.into_iter().map(count).collect())
    };
    Ok(tokio::try_join!(read, count)?.1)
}

/// Counts the values of each label of all series, and passes the counts to `add` in several parts.
async fn count_in_index(
    session: &Arc<Session>,
    range: TimeRange,
    add: &mut (dyn FnMut(Vec<LabelNameCount>) + Send),
) -> Result<(), Error> {
    let (sender, mut pages) = mpsc::channel::<(Vec<String>, Reservation)>(1);
    let read = async move { session.label_names(&[], range, 0, &sender).await };
    let count = async move {
        while let Some((names, _reservation)) = pages.recv().await {
            let counts = stream::iter(names)
                .map(|name: String| count_values(session, name, range))
                .buffer_unordered(CONCURRENT_LABELS);
            add(counts.try_collect().await?);
        }
        Ok(())
    };
    tokio::try_join!(read, count).map(drop)
}

async fn count_values(
    session: &Arc<Session>,
    label_name: String,
    range: TimeRange,
) -> Result<LabelNameCount, Error> {
    let (sender, mut pages) = mpsc::channel::<(Vec<String>, Reservation)>(1);
    let name = &label_name;
    let read = async move { session.label_values(name, &[], range, 0, &sender).await };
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
