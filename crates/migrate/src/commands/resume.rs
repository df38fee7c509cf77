//! Lets an interrupted import from a server skip the periods that it has committed.
//!
//! A URL does not identify the data of a server, so a finished import is never skipped.

use std::path::{Path, PathBuf};

use ulid::Ulid;
use varve_runtime::random_bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::MigrateError;
use crate::error::Result;

/// A file that holds the ID of an unfinished import.
pub(super) struct ResumeFile {
    path: PathBuf,
    pub(super) run_id: String,
}

impl ResumeFile {
    /// Reads the file for the import with the given `arguments`, or creates it with a new ID.
    pub(super) fn open(dir: &Path, arguments: &str) -> Result<Self> {
        let path = dir.join(format!("import-{:016x}.resume", xxh3_64(arguments.as_bytes())));
        let saved = std::fs::read_to_string(&path).ok().filter(|id| Ulid::from_string(id).is_ok());
        let run_id = saved.unwrap_or_else(|| Ulid::from_bytes(random_bytes()).to_string());
        std::fs::write(&path, &run_id).map_err(MigrateError::io("write", &path))?;
        Ok(Self { path, run_id })
    }

    /// Records that the import has finished.
    pub(super) fn remove(self) -> Result<()> {
        std::fs::remove_file(&self.path).map_err(MigrateError::io("remove", &self.path))
    }
}
