//! Exports samples as plain Parquet files, one per UTC day.
//!
//! `days.rs` lists the days. For each day, `read.rs` collects the series from ingesters and blocks,
//! `rows.rs` converts each series to rows, and `file.rs` encodes the rows. `destination.rs`
//! publishes the file with a record that lets a later run skip the day. If the day is already
//! archived, `merge.rs` adds the new rows to the archived rows.

mod days;
mod destination;
mod file;
mod histogram;
mod merge;
mod read;
mod rows;

use std::collections::BTreeSet;
use std::path::Path;

use varve_block::{BlockEntry, block_order};
use varve_bucket::{Catalog, FileCache};
use varve_model::rollup::Resolution;
use varve_model::{Matcher, TenantId};

use self::days::Day;
use self::destination::{DayRecord, Destination};
use self::file::FileWriter;
use crate::error::Result;
use crate::export::file_cache;
use crate::location::resolve;
use crate::sorter::Sorter;
use crate::{Ingesters, Location, Scratch};

/// The data that a Parquet export selects.
///
/// The time range is `[start, end)` for raw samples. For windows, it is `(start, end]`, like the
/// windows of rollups and the ranges of PromQL.
#[derive(Clone, Debug)]
pub struct ParquetOptions {
    /// The tenant to export.
    pub tenant: TenantId,
    /// Start of the time range, in milliseconds since the epoch. `None` is unbounded.
    pub start: Option<i64>,
    /// End of the time range, in milliseconds since the epoch. `None` is unbounded.
    pub end: Option<i64>,
    /// The selectors, at least one. A series is exported if it satisfies all matchers of any selector.
    pub selectors: Vec<Vec<Matcher>>,
    /// The window that a row summarizes. `start` and `end` must be multiples of its length.
    pub resolution: Resolution,
}

impl ParquetOptions {
    /// Checks that the time range consists of whole windows.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let resolution = self.resolution;
        for (flag, time) in [("--start", self.start), ("--end", self.end)] {
            if time.is_some_and(|time| time % resolution.ms().max(1) != 0) {
                return Err(format!(
                    "{flag} must be a multiple of --resolution {resolution} in UTC"
                ));
            }
        }
        Ok(())
    }
}

/// The result of exporting one day.
pub(crate) enum DayOutcome {
    /// The day was exported. `kept_rows` of its rows exist only in the archive.
    Written { record: DayRecord, kept_rows: u64 },
    /// An earlier run exported the day, and no samples have arrived since.
    Unchanged(DayRecord),
    /// Nothing was written, because the day exists only at the `available` resolution.
    Expired { available: Resolution, archived_rows: u64 },
}

/// A Parquet export. Its methods block the calling thread.
pub(crate) struct ParquetExport {
    catalog: Catalog,
    files: FileCache,
    /// `None` if only the bucket is read.
    ingesters: Option<Ingesters>,
    scratch: Scratch,
    destination: Destination,
    options: ParquetOptions,
}

impl ParquetExport {
    /// Creates an export to `location`, which keeps its temporary files in `scratch_dir`.
    pub(crate) async fn open(
        catalog: Catalog,
        ingesters: Option<Ingesters>,
        scratch_dir: &Path,
        location: Location,
        options: ParquetOptions,
    ) -> Result<Self> {
        let (files, scratch) = (file_cache(&catalog).await?, Scratch::create(scratch_dir)?);
        let destination = Destination::open(location, scratch_dir)?;
        Ok(Self { catalog, files, ingesters, scratch, destination, options })
    }

    /// Records the arguments in the destination. Fails if it holds a different export.
    pub(crate) async fn claim_destination(&self) -> Result<()> {
        let ParquetOptions { tenant, start, end, selectors, resolution } = &self.options;
        let selectors: BTreeSet<Vec<String>> = selectors.iter().map(|s| sorted_text(s)).collect();
        // A single selector is stored without the outer list, as in release 0.1.0.
        let matchers = match selectors.len() {
            1 => serde_json::json!(selectors.first()),
            _ => serde_json::json!(selectors),
        };
        let arguments = serde_json::json!({
            "schema-version": file::SCHEMA_VERSION,
            "bucket-url": resolve(self.catalog.bucket().url()).to_string_lossy(),
            "bucket-only": self.ingesters.is_none(),
            "tenant": tenant.as_str(),
            "match": matchers,
            "start": start,
            "end": end,
            "resolution": resolution.to_string(),
        });
        self.destination.claim(&arguments).await
    }

    /// Exports one day unless its file is up to date. The file keeps its archived rows, and is
    /// durable on return. `on_rows` periodically receives the number of rows written so far.
    pub(crate) async fn export_day(&self, day: Day, on_rows: &dyn Fn(u64)) -> Result<DayOutcome> {
        let (range, dir) = (self.options.range_of(day, day), self.scratch.create_dir()?);
        let mut sorter = Sorter::new(dir.path(), block_order);
        // Read the ingesters first. A sample that they release in the meantime is in the catalog.
        let unshipped_samples = self.read_unshipped(range, &mut sorter).await?;
        let snapshot = self.catalog.refresh(&self.options.tenant).await?;
        let mut blocks = snapshot.blocks(range).await?;
        blocks.retain(|block| self.options.selectors.iter().any(|s| block.may_match(s, &range)));

        // A derived rollup can hold new samples only if the raw samples have expired.
        let (resolution, has_expired) =
            (self.options.resolution, range.start < snapshot.raw_horizon());
        let is_source = |b: &&BlockEntry| {
            !b.is_derived_rollup() || (has_expired && b.resolution == resolution.ms())
        };
        let data_version =
            blocks.iter().filter(is_source).map(|b| b.data_version).max().unwrap_or(0);
        let record = self.destination.record(day).await?;
        let archived_rows = record.as_ref().map_or(0, |record| record.rows);
        if let Some(record) =
            record.filter(|record| record.includes(data_version, unshipped_samples))
        {
            return Ok(DayOutcome::Unchanged(record));
        }
        let blocks = match self.choose_blocks(blocks, range, snapshot.raw_horizon()) {
            Ok(blocks) => blocks,
            Err(available) => return Ok(DayOutcome::Expired { available, archived_rows }),
        };
        let (mut quarantined, readable): (Vec<BlockEntry>, _) =
            blocks.into_iter().partition(|block| block.quarantine_reason.is_some());
        quarantined.retain(BlockEntry::is_unacknowledged_loss);
        let mut series = self.read_blocks(&snapshot, readable, range, sorter).await?;

        let mut file = FileWriter::create(&self.destination.staged_file(), resolution)?;
        let mut complete = resolution;
        while let Some(data) = series.next().await? {
            complete = complete.max(data.finest_complete_resolution());
            for row in data.rows(resolution) {
                // A rollup returns whole windows, which can extend beyond a range of raw samples.
                if range.contains(row.timestamp) {
                    file.push(&data.raw.labels, row)?;
                }
            }
            on_rows(file.rows());
        }
        let record = DayRecord {
            rows: file.rows(),
            bytes: file.finish()?,
            catalog_version: snapshot.version(),
            unshipped_samples,
            omitted_resolution: (complete > resolution).then(|| complete.to_string()),
            quarantined_blocks: quarantined.iter().map(|block| block.id.to_string()).collect(),
        };
        let new_rows = record.rows;
        let record = self.destination.publish(day, record).await?;
        Ok(DayOutcome::Written { kept_rows: record.rows - new_rows, record })
    }
}

fn sorted_text(matchers: &[Matcher]) -> Vec<String> {
    let mut texts: Vec<String> = matchers.iter().map(Matcher::stored_key).collect();
    texts.sort();
    texts
}
