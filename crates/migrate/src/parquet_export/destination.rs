//! The layout of an export, and the state that makes the export resumable.
//!
//! ```text
//! date=2026-01-31/data.parquet   the rows of a day
//! _varve/export.json             the arguments, written before the first day
//! _varve/2026-01-31.json         the record of a day, written after its rows
//! ```
//!
//! Readers of Hive-style datasets ignore names that start with an underscore.

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use varve_runtime::failpoint;

use super::days::Day;
use super::merge::merge;
use crate::error::Result;
use crate::{Location, MigrateError, Scratch};

const STATE_DIR: &str = "_varve";
const ARGUMENTS_NAME: &str = "export";
const PARTITION_PREFIX: &str = "date=";

/// A description of the file of one day and of its sources.
#[derive(Serialize, Deserialize)]
pub(crate) struct DayRecord {
    pub(crate) rows: u64,
    /// The size of the file.
    pub(super) bytes: u64,
    /// The catalog version whose blocks were read.
    pub(super) catalog_version: u64,
    /// The number of samples in the chunks that the ingesters returned.
    pub(super) unshipped_samples: u64,
    /// The resolution of imported windows that are missing, because they are longer than a row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) omitted_resolution: Option<String>,
    /// The IDs of the blocks whose samples are missing.
    pub(crate) quarantined_blocks: Vec<String>,
}

impl DayRecord {
    /// Returns whether the file has all data that Varve stored for the day.
    pub(crate) fn is_complete(&self) -> bool {
        self.quarantined_blocks.is_empty() && self.omitted_resolution.is_none()
    }

    /// Returns whether the file already includes the day's unshipped samples, and the samples that
    /// were committed up to the catalog version `data_version`.
    pub(super) fn includes(&self, data_version: u64, unshipped_samples: u64) -> bool {
        self.is_complete()
            && (unshipped_samples == 0 || unshipped_samples == self.unshipped_samples)
            && data_version <= self.catalog_version
    }
}

/// The directory or bucket that receives an export.
pub(super) struct Destination {
    location: Location,
    /// The directory of incomplete files. For a local destination, it is on the same file system.
    staging: Scratch,
}

impl Destination {
    pub(super) fn open(location: Location, scratch_dir: &Path) -> Result<Self> {
        let staging = match &location {
            Location::Dir(root) => Scratch::create(&root.join(STATE_DIR))?,
            Location::Bucket(_) => Scratch::create(scratch_dir)?,
        };
        Ok(Self { location, staging })
    }

    /// Stores `arguments`, a JSON object, or checks that an earlier run had the same arguments.
    pub(super) async fn claim(&self, arguments: &Value) -> Result<()> {
        let conflict = if let Some(stored) = self.read_state::<Value>(ARGUMENTS_NAME).await? {
            let mut fields = arguments.as_object().into_iter().flatten();
            let Some((name, value)) = fields.find(|(name, value)| stored[*name] != **value) else {
                return Ok(());
            };
            format!("an export whose {name} is {} instead of {value}", stored[name])
        } else if self.location.dirs("").await?.iter().any(|d| d.starts_with(PARTITION_PREFIX)) {
            "the partitions of another dataset".to_owned()
        } else {
            return self.write_state(ARGUMENTS_NAME, arguments).await;
        };
        Err(self.error(format!("the destination holds {conflict}; use an empty destination")))
    }

    /// Returns the days that have a partition.
    pub(super) async fn days(&self) -> Result<Vec<Day>> {
        let dirs = self.location.dirs("").await?;
        Ok(dirs.iter().filter_map(|dir| Day::parse(dir.strip_prefix(PARTITION_PREFIX)?)).collect())
    }

    /// Returns the record of a day, unless the day's file is missing or has a different size.
    pub(super) async fn record(&self, day: Day) -> Result<Option<DayRecord>> {
        let record = self.read_state::<DayRecord>(&day.to_string()).await?;
        let size = self.location.size(&data_path(day)).await?;
        Ok(record.filter(|record| size.map_or(record.rows == 0, |size| size == record.bytes)))
    }

    /// Returns the local path at which the file of a day is written.
    pub(super) fn staged_file(&self) -> PathBuf {
        self.staging.path().join("data.tmp")
    }

    /// Merges the staged file, which `record` describes, with the day's archived file. Publishes
    /// the result unless it has no rows, and then its record, which is returned.
    pub(super) async fn publish(&self, day: Day, mut record: DayRecord) -> Result<DayRecord> {
        let (path, staged) = (data_path(day), self.staged_file());
        let [copy, merged] = ["archived.tmp", "merged.tmp"].map(|n| self.staging.path().join(n));
        if let Some(archived) = self.location.local_file(&path, &copy).await? {
            let at_path =
                |error| MigrateError::AtPath { path: path.clone(), source: Box::new(error) };
            let size = merge(&archived, &staged, &merged).map_err(at_path)?;
            (record.rows, record.bytes) = (size.rows, size.bytes);
            std::fs::rename(&merged, &staged).map_err(MigrateError::io("replace", &staged))?;
        }
        failpoint!("export.before-publish");
        if record.rows > 0 {
            self.location.publish(&staged, &path).await?;
        }
        self.write_state(&day.to_string(), &record).await?;
        Ok(record)
    }

    async fn read_state<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let path = state_path(name);
        let state = self.location.get(&path).await?.map(|json| serde_json::from_slice(&json));
        state.transpose().map_err(|error| self.error(format!("failed to parse {path}: {error}")))
    }

    async fn write_state(&self, name: &str, state: &impl Serialize) -> Result<()> {
        let file = self.staging.path().join("state.tmp");
        let json = serde_json::to_vec_pretty(state).map_err(std::io::Error::from);
        let written = json.and_then(|json| std::fs::write(&file, json));
        written.map_err(MigrateError::io("write", &file))?;
        self.location.publish(&file, &state_path(name)).await
    }

    fn error(&self, detail: String) -> MigrateError {
        MigrateError::Location { location: self.location.to_string(), detail }
    }
}

fn data_path(day: Day) -> String {
    format!("{PARTITION_PREFIX}{day}/data.parquet")
}

fn state_path(name: &str) -> String {
    format!("{STATE_DIR}/{name}.json")
}
