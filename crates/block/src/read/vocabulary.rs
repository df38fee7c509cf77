//! Lists label names and values from the sorted `labels.parquet`, without scanning series.
//!
//! Small blocks do not have that file. Their labels come from the label columns and the `rest`
//! column of `series.parquet`.

use arrow_array::{RecordBatch, StringArray};
use futures::stream::{BoxStream, TryStreamExt};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::RowGroupSelection;
use parquet::arrow::async_reader::ParquetRecordBatchStreamBuilder;
use varve_model::{Matcher, PageBuilder};

use super::column::{DictionaryColumn, column};
use super::prune::{select_after, select_rows};
use super::rows::parse_rest;
use super::scan_gate::ScanGate;
use super::source::{Source, batches, from_parquet};
use crate::schema::{LABEL_PREFIX, LABELS, REST, SERIES};
use crate::{BlockError, Result};

/// The number of rows per decoded batch.
const BATCH_ROWS: usize = 4096;

/// Adds the label names to `page`.
pub(super) async fn names(source: &Source, page: &mut PageBuilder) -> Result<()> {
    let columns = ["name"];
    let Some(mut stream) = rows(source, &columns, &[], ("name", page.after()))? else {
        return Ok(());
    };
    while let Some(batch) = stream.try_next().await? {
        let mut last = None;
        for name in column::<StringArray>(LABELS, &batch, "name")?.iter().flatten() {
            if last.replace(name) != Some(name) && !page.add(name) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Adds the values of label `name` to `page`.
pub(super) async fn values(source: &Source, name: &str, page: &mut PageBuilder) -> Result<()> {
    let name_matcher = Matcher::equal("name", name);
    let columns = ["name", "value"];
    let Some(mut stream) = rows(source, &columns, &[&name_matcher], ("value", page.after()))?
    else {
        return Ok(());
    };
    while let Some(batch) = stream.try_next().await? {
        let names = column::<StringArray>(LABELS, &batch, "name")?;
        let values = column::<StringArray>(LABELS, &batch, "value")?;
        for (n, value) in names.iter().zip(values) {
            if let (Some(n), Some(value)) = (n, value)
                && n == name
                && !page.add(value)
            {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Streams the rows of `labels.parquet` that may satisfy the matchers and may sort after the
/// pagination cursor `after`, a (column, value) pair.
///
/// Pruning works on whole pages, so the caller must still filter the rows. Returns `None` if no row
/// can match.
fn rows(
    source: &Source,
    columns: &[&str],
    matchers: &[&Matcher],
    after: (&str, &str),
) -> Result<Option<BoxStream<'static, Result<RecordBatch>>>> {
    let metadata = source.metadata.clone();
    let column_of = |name: &str| {
        metadata.parquet_schema().columns().iter().position(|c| c.name() == name).unwrap_or(0)
    };
    let bounds: Vec<_> = matchers.iter().map(|m| (column_of(m.name()), *m)).collect();
    let after = (column_of(after.0), after.1);
    let groups = 0..metadata.metadata().num_row_groups();
    let selections: Vec<RowGroupSelection> = groups
        .filter_map(|g| {
            let rows = select_rows(metadata.metadata(), g, &bounds)?;
            let rows = select_after(metadata.metadata(), g, after, rows)?;
            Some(RowGroupSelection::new(g, Some(rows)))
        })
        .collect();
    if selections.is_empty() {
        return Ok(None);
    }
    let mask = ProjectionMask::columns(metadata.parquet_schema(), columns.iter().copied());
    let stream =
        ParquetRecordBatchStreamBuilder::new_with_metadata(source.clone(), metadata.clone())
            .with_batch_size(BATCH_ROWS)
            .with_row_group_selections(selections)
            .with_projection(mask)
            .build()
            .map_err(|e| from_parquet(LABELS, e))?;
    Ok(Some(batches(LABELS, stream)))
}

/// Adds the label names to `page`, for a block without `labels.parquet`.
///
/// The name of each label column can be added without reading the column, because at least one
/// series has that label.
pub(super) async fn names_of_series(
    source: &Source,
    gate: &ScanGate,
    page: &mut PageBuilder,
) -> Result<()> {
    for column in source.metadata.parquet_schema().columns() {
        if let Some(name) = column.name().strip_prefix(LABEL_PREFIX) {
            page.add(name);
        }
    }
    let add = |rest: &DictionaryColumn<'_>, key: i32| {
        for (name, _) in &parse_rest(rest.binary(key))? {
            page.add(name);
        }
        Ok(())
    };
    for_each_key(source, gate, REST, add).await
}

/// Adds the values of label `name` in a block without `labels.parquet` to `page`.
pub(super) async fn values_of_series(
    source: &Source,
    gate: &ScanGate,
    name: &str,
    page: &mut PageBuilder,
) -> Result<()> {
    let own = format!("{LABEL_PREFIX}{name}");
    let is_own = source.metadata.parquet_schema().columns().iter().any(|c| c.name() == own);
    if is_own {
        let add = |column: &DictionaryColumn<'_>, key: i32| {
            page.add(column.text(key));
            Ok(())
        };
        for_each_key(source, gate, &own, add).await
    } else {
        let add = |rest: &DictionaryColumn<'_>, key: i32| {
            page.add(parse_rest(rest.binary(key))?.get(name));
            Ok(())
        };
        for_each_key(source, gate, REST, add).await
    }
}

/// Calls `add` for each distinct dictionary key in a column of `series.parquet`, once per batch.
async fn for_each_key(
    source: &Source,
    gate: &ScanGate,
    name: &str,
    mut add: impl FnMut(&DictionaryColumn<'_>, i32) -> Result<()>,
) -> Result<()> {
    let metadata = source.metadata.clone();
    let columns = metadata.parquet_schema().columns();
    let missing = || BlockError::corrupt(SERIES, format!("column {name:?} is missing"));
    // Select by index, because a column path would be split at dots in the label name.
    let position = columns.iter().position(|c| c.name() == name).ok_or_else(missing)?;
    let groups = metadata.metadata().row_groups().iter();
    let Some(largest) = groups.max_by_key(|group| group.column(position).uncompressed_size())
    else {
        return Ok(());
    };
    let _permit = gate.admit(largest, &[position]).await;
    let mask = ProjectionMask::leaves(metadata.parquet_schema(), [position]);
    let stream = ParquetRecordBatchStreamBuilder::new_with_metadata(source.clone(), metadata)
        .with_batch_size(BATCH_ROWS)
        .with_projection(mask)
        .build()
        .map_err(|e| from_parquet(SERIES, e))?;
    let mut stream = batches(SERIES, stream);
    while let Some(batch) = stream.try_next().await? {
        let column = DictionaryColumn::new(SERIES, batch.columns().first().ok_or_else(missing)?)?;
        let mut seen = vec![false; column.values.len()];
        for &key in column.keys {
            if !std::mem::replace(&mut seen[key as usize], true) {
                add(&column, key)?;
            }
        }
    }
    Ok(())
}
