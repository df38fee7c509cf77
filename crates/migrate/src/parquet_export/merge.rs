//! Merges a new export of a day with the file that an earlier run has archived.
//!
//! The archive may hold the only copy of samples that retention, a deletion or a damaged block has
//! since removed from Varve. The merged file therefore has the union of the rows. Both inputs are
//! sorted by series and time, so the merge holds one batch of each.

use std::cmp::Ordering;
use std::fs::File;
use std::path::Path;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int64Type, TimestampMillisecondType};
use arrow_array::{RecordBatch, RecordBatchReader};
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use varve_block::block_order;
use varve_model::Labels;

use super::file::BatchWriter;
use crate::MigrateError;
use crate::error::Result;

/// The size of a merged file.
pub(super) struct MergedSize {
    pub(super) rows: u64,
    pub(super) bytes: u64,
}

/// Writes the rows of the files `archived` and `new` to `output`, without syncing it.
///
/// If both files have a row for a series and time, the new row is written, unless the archived row
/// summarizes more samples.
///
/// # Errors
/// Fails if `archived` is damaged, or does not have the columns and the row order of an export.
pub(super) fn merge(archived: &Path, new: &Path, output: &Path) -> Result<MergedSize> {
    let (archived, new) = (open(archived)?, open(new)?);
    if archived.schema().fields() != new.schema().fields() {
        return Err(invalid("the file has other columns"));
    }
    let mut writer = BatchWriter::create(output, new.schema())?;
    let (mut archived, mut new, mut rows) = (Cursor::new(archived)?, Cursor::new(new)?, 0);
    loop {
        let (is_archived, is_in_both) = match (&archived.row, &new.row) {
            (None, None) => return Ok(MergedSize { rows, bytes: writer.finish()? }),
            (Some(a), Some(b)) => match a.order(b) {
                Ordering::Equal => (a.samples > b.samples, true),
                order => (order.is_lt(), false),
            },
            (row, _) => (row.is_some(), false),
        };
        let (chosen, other) =
            if is_archived { (&mut archived, &mut new) } else { (&mut new, &mut archived) };
        other.write_selected(&mut writer)?;
        if is_in_both {
            other.advance(&mut writer)?;
        }
        chosen.selected += 1;
        chosen.advance(&mut writer)?;
        rows += 1;
    }
}

fn open(path: &Path) -> Result<ParquetRecordBatchReader> {
    let file = File::open(path).map_err(MigrateError::io("open", path))?;
    let reader = ParquetRecordBatchReaderBuilder::try_new(file).and_then(|builder| builder.build());
    reader.map_err(|error| invalid(&error.to_string()))
}

fn invalid(cause: &str) -> MigrateError {
    MigrateError::Archive(cause.to_owned())
}

/// The fields of a row that the merge compares.
struct RowKey {
    labels: Labels,
    timestamp: i64,
    /// The number of samples that the row summarizes.
    samples: i64,
}

impl RowKey {
    /// Reads a row of `batch`. Reuses the labels of `previous` if the series is the same. Returns
    /// `None` if the row is invalid.
    fn read(batch: &RecordBatch, row: usize, previous: Option<&Self>) -> Option<Self> {
        let maps = batch.column_by_name("labels")?.as_map_opt()?;
        let (names, values) =
            (maps.keys().as_string_opt::<i32>()?, maps.values().as_string_opt::<i32>()?);
        let entries = maps.value_offsets()[row] as usize..maps.value_offsets()[row + 1] as usize;
        let pairs = entries.map(|entry| (names.value(entry), values.value(entry)));
        let labels = match previous {
            Some(previous) if previous.labels.iter().eq(pairs.clone()) => previous.labels.clone(),
            _ => Labels::from_pairs(pairs).ok()?,
        };
        let timestamps = batch.column_by_name("timestamp")?;
        let timestamp = timestamps.as_primitive_opt::<TimestampMillisecondType>()?.value(row);
        let samples = match batch.column_by_name("count") {
            Some(counts) => counts.as_primitive_opt::<Int64Type>()?.value(row),
            None => 1,
        };
        Some(Self { labels, timestamp, samples })
    }

    fn order(&self, other: &Self) -> Ordering {
        block_order(&self.labels, &other.labels).then(self.timestamp.cmp(&other.timestamp))
    }
}

/// A position in one input file.
struct Cursor {
    batches: ParquetRecordBatchReader,
    batch: RecordBatch,
    /// The index of the current row in `batch`.
    index: usize,
    /// The current row, or `None` at the end of the file.
    row: Option<RowKey>,
    /// The number of rows directly before `index` that belong to the output and are not written yet.
    selected: usize,
}

impl Cursor {
    fn new(batches: ParquetRecordBatchReader) -> Result<Self> {
        let batch = RecordBatch::new_empty(batches.schema());
        let mut cursor = Self { batches, batch, index: 0, row: None, selected: 0 };
        cursor.read_row()?;
        Ok(cursor)
    }

    /// Moves to the next row. Writes the selected rows at the end of a batch.
    fn advance(&mut self, writer: &mut BatchWriter) -> Result<()> {
        self.index += 1;
        if self.index == self.batch.num_rows() {
            self.write_selected(writer)?;
        }
        self.read_row()
    }

    fn write_selected(&mut self, writer: &mut BatchWriter) -> Result<()> {
        match std::mem::take(&mut self.selected) {
            0 => Ok(()),
            rows => writer.write(&self.batch.slice(self.index - rows, rows)),
        }
    }

    fn read_row(&mut self) -> Result<()> {
        let previous = self.row.take();
        while self.index == self.batch.num_rows() {
            let Some(batch) = self.batches.next() else { return Ok(()) };
            self.batch = batch.map_err(|error| invalid(&error.to_string()))?;
            self.index = 0;
        }
        let row = RowKey::read(&self.batch, self.index, previous.as_ref());
        let row = row.ok_or_else(|| invalid("a row has invalid labels"))?;
        if previous.is_some_and(|previous| previous.order(&row).is_ge()) {
            return Err(invalid("the rows are not sorted by series and time"));
        }
        self.row = Some(row);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use varve_model::rollup::Resolution;

    use super::*;
    use crate::parquet_export::file::FileWriter;
    use crate::parquet_export::rows::Row;

    /// The metric name, the timestamp and the sample count of a window.
    type Window = (String, i64, i64);

    fn windows(name: &str, times: std::ops::Range<i64>, samples: i64) -> Vec<Window> {
        times.map(|time| (name.to_owned(), time, samples)).collect()
    }

    fn merged(archived: &[Window], new: &[Window]) -> Result<Vec<Window>> {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["archived", "new", "output"].map(|name| dir.path().join(name));
        for (path, windows) in paths.iter().zip([archived, new]) {
            let mut file = FileWriter::create(path, Resolution::Hour).unwrap();
            for (name, timestamp, samples) in windows {
                let labels = Labels::from_pairs([("__name__", name.as_str())]).unwrap();
                let (timestamp, float_count) = (*timestamp, *samples as u32);
                file.push(&labels, Row { timestamp, float_count, ..Row::default() }).unwrap();
            }
            file.finish().unwrap();
        }
        let size = merge(&paths[0], &paths[1], &paths[2])?;
        assert_eq!(size.bytes, std::fs::metadata(&paths[2]).unwrap().len());
        assert_eq!(open(&paths[2])?.schema().fields(), open(&paths[1])?.schema().fields());
        let mut all = Vec::new();
        for batch in open(&paths[2])? {
            let batch = batch.unwrap();
            let keys = (0..batch.num_rows()).map(|row| RowKey::read(&batch, row, None).unwrap());
            all.extend(keys.map(|k| (k.labels.metric_name().to_owned(), k.timestamp, k.samples)));
        }
        assert_eq!(size.rows, all.len() as u64);
        Ok(all)
    }

    #[test]
    fn merge_keeps_all_rows_and_the_fuller_window_across_batches() {
        let archived = [windows("a", 0..1500, 2), windows("b", 0..2000, 2), windows("d", 0..3, 2)];
        let new = [windows("b", 500..900, 1), windows("b", 1000..3000, 3), windows("c", 0..3, 1)];
        let expected = [
            windows("a", 0..1500, 2),
            windows("b", 0..1000, 2),
            windows("b", 1000..3000, 3),
            windows("c", 0..3, 1),
            windows("d", 0..3, 2),
        ];
        assert_eq!(merged(&archived.concat(), &new.concat()).unwrap(), expected.concat());
        assert_eq!(merged(&archived.concat(), &[]).unwrap(), archived.concat());
    }

    #[test]
    fn merge_rejects_an_unsorted_archive() {
        let archived = [windows("b", 0..2, 1), windows("a", 0..2, 1)].concat();
        assert!(matches!(merged(&archived, &[]), Err(MigrateError::Archive(_))));
    }
}
