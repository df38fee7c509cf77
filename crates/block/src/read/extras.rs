//! Readers for the exemplars and metric metadata of a block.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::{BinaryArray, Float64Array, RecordBatch, StringArray};
use futures::stream::TryStreamExt;
use parquet::arrow::async_reader::ParquetRecordBatchStreamBuilder;
use varve_model::{Exemplar, Labels, Metadata, MetricType, TimeRange};

use super::column::{column, longs};
use super::row_selection::group_selections;
use super::source::{Source, batches, from_parquet};
use crate::schema::{EXEMPLARS, METADATA};
use crate::{BlockError, Result};

/// The number of exemplars per decoded batch.
const BATCH_ROWS: usize = 4096;
/// The number of metadata entries per decoded batch. An entry can have kilobytes of text.
const METADATA_BATCH_ROWS: usize = 256;

/// Reads the exemplars in `range` for the given series, which are keyed by their row in
/// `series.parquet`.
pub(super) async fn exemplars(
    source: &Source,
    series: &HashMap<i64, Labels>,
    range: TimeRange,
) -> Result<HashMap<i64, Vec<Exemplar>>> {
    let mut out: HashMap<i64, Vec<Exemplar>> = HashMap::new();
    let stream =
        ParquetRecordBatchStreamBuilder::new_with_metadata(source.clone(), source.metadata.clone())
            .with_batch_size(BATCH_ROWS)
            .build()
            .map_err(|e| from_parquet(EXEMPLARS, e))?;
    let mut stream = batches(EXEMPLARS, stream);
    while let Some(batch) = stream.try_next().await? {
        let filter =
            |series_id: i64, time: i64| range.contains(time) && series.contains_key(&series_id);
        parse(&batch, filter, |series_id, exemplar| {
            out.entry(series_id).or_default().push(exemplar);
        })?;
    }
    Ok(out)
}

/// Reads a range of rows from `exemplars.parquet` as pairs of series number and exemplar.
pub(super) async fn exemplar_rows(
    source: &Source,
    rows: Range<u64>,
) -> Result<Vec<(i64, Exemplar)>> {
    let mut out = Vec::new();
    let stream =
        ParquetRecordBatchStreamBuilder::new_with_metadata(source.clone(), source.metadata.clone())
            .with_batch_size(BATCH_ROWS)
            .with_row_group_selections(group_selections(source, &[rows])?)
            .build()
            .map_err(|e| from_parquet(EXEMPLARS, e))?;
    let mut stream = batches(EXEMPLARS, stream);
    while let Some(batch) = stream.try_next().await? {
        parse(&batch, |_, _| true, |series_id, exemplar| out.push((series_id, exemplar)))?;
    }
    Ok(out)
}

/// Calls `add` for each exemplar in a batch whose series number and timestamp satisfy `filter`.
fn parse(
    batch: &RecordBatch,
    filter: impl Fn(i64, i64) -> bool,
    mut add: impl FnMut(i64, Exemplar),
) -> Result<()> {
    let (series_id, time) = (longs(EXEMPLARS, batch, "series")?, longs(EXEMPLARS, batch, "time")?);
    let value = column::<Float64Array>(EXEMPLARS, batch, "value")?.values();
    let labels = column::<BinaryArray>(EXEMPLARS, batch, "labels")?;
    for i in (0..series_id.len()).filter(|i| filter(series_id[*i], time[*i])) {
        let labels =
            Labels::from_bytes(labels.value(i)).map_err(|e| BlockError::corrupt(EXEMPLARS, e))?;
        add(series_id[i], Exemplar { labels, value: value[i], timestamp: time[i] });
    }
    Ok(())
}

/// Calls `add` for each metadata entry, in order of the metric names.
pub(super) async fn metadata(source: &Source, mut add: impl FnMut(&str, Metadata)) -> Result<()> {
    let stream =
        ParquetRecordBatchStreamBuilder::new_with_metadata(source.clone(), source.metadata.clone())
            .with_batch_size(METADATA_BATCH_ROWS)
            .build()
            .map_err(|e| from_parquet(METADATA, e))?;
    let mut stream = batches(METADATA, stream);
    while let Some(batch) = stream.try_next().await? {
        let text = |name: &str| column::<StringArray>(METADATA, &batch, name);
        let (metric, kind) = (text("metric")?, text("type")?);
        let (help, unit) = (text("help")?, text("unit")?);
        for i in 0..batch.num_rows() {
            let (help, unit) = (Arc::from(help.value(i)), Arc::from(unit.value(i)));
            let kind = MetricType::from_name(kind.value(i));
            add(metric.value(i), Metadata { kind, help, unit });
        }
    }
    Ok(())
}
