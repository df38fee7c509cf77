//! Streams of batches. Every vector operator returns a stream, and operators that need a whole
//! vector collect it first.

use futures::StreamExt;
use futures::stream::BoxStream;
use varve_model::{Error, LabelMap};

use super::context::Context;
use super::distinct::are_distinct;
use super::row::{Batch, Cell, Row};

/// The stream of batches that make up one vector.
pub(crate) type BatchStream<'a> = BoxStream<'a, Result<Batch, Error>>;

/// A step that receives the batches of a selector or range function in order, while they are in the CPU
/// cache. It returns a batch to pass it on to the stream.
pub(crate) type Consumer<'a> = Box<dyn FnMut(Batch) -> Result<Option<Batch>, Error> + Send + 'a>;

/// Returns the consumer that passes every batch on.
pub(crate) fn pass_on<'a>() -> Consumer<'a> {
    Box::new(|batch| Ok(Some(batch)))
}

/// The Prometheus error message for two series with the same labels in one vector.
pub(crate) const DUPLICATE_LABELS: &str = "vector cannot contain metrics with the same labelset";

/// Collects all batches of a stream into one batch.
pub(crate) async fn collect_batch(
    ctx: &Context<'_>,
    mut stream: BatchStream<'_>,
) -> Result<Batch, Error> {
    let mut all: Option<Batch> = None;
    while let Some(batch) = stream.next().await {
        let batch = batch?;
        ctx.check()?;
        match &mut all {
            None => all = Some(batch),
            Some(all) => {
                all.rows.extend(batch.rows);
                all.guard.merge(batch.guard);
            }
        }
    }
    match all {
        Some(all) => Ok(all),
        None => ctx.batch(Vec::new()),
    }
}

/// Merges rows with equal labels. The merged row takes `drop_name` from the row whose samples start
/// first.
///
/// # Errors
/// Fails if two rows with equal labels have a sample at the same step.
pub(crate) fn merge_duplicates(rows: Vec<Row>) -> Result<Vec<Row>, Error> {
    merge(rows, |into, row| {
        let begins = |r: &Row| (0..r.floats.len()).position(|s| r.has(s)).unwrap_or(usize::MAX);
        if begins(row) < begins(into) {
            into.drop_name = row.drop_name;
        }
        merge_into(into, row)
    })
}

/// Merges rows with equal labels. The merged row takes `drop_name` from the first row.
///
/// Use this where Prometheus merges whole series: in range functions, `label_replace`, negation,
/// and at the end of a query.
///
/// # Errors
/// Fails if two rows with equal labels have a sample at the same step.
pub(crate) fn merge_series(rows: Vec<Row>) -> Result<Vec<Row>, Error> {
    merge(rows, merge_into)
}

fn merge(
    rows: Vec<Row>,
    into: impl Fn(&mut Row, &Row) -> Result<(), Error>,
) -> Result<Vec<Row>, Error> {
    if are_distinct(rows.iter().map(|row| &row.labels)) {
        return Ok(rows);
    }
    let mut seen: LabelMap<usize> = LabelMap::default();
    let mut merged: Vec<Row> = Vec::with_capacity(rows.len());
    for row in rows {
        match seen.get(&*row.labels) {
            None => {
                seen.insert(row.labels.clone().into_text(), merged.len());
                merged.push(row);
            }
            Some(&i) => into(&mut merged[i], &row)?,
        }
    }
    Ok(merged)
}

fn merge_into(into: &mut Row, row: &Row) -> Result<(), Error> {
    for step in 0..row.floats.len() {
        match row.cell(step) {
            Cell::Absent => {}
            _ if into.has(step) => return Err(Error::execution(DUPLICATE_LABELS)),
            cell => into.set(step, cell),
        }
    }
    Ok(())
}
