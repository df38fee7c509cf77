//! An empty file whose name records the newest generation (docs/formats/wal.md, L-12).
//!
//! The remaining segments are consistent if only the newest one is deleted. The marker reveals the
//! loss.

use std::path::{Path, PathBuf};

use varve_disk::Disk;

use crate::LogError;

/// File name prefix of the marker.
pub(super) const PREFIX: &str = "newest-generation-";

/// The generation that the marker names, or 0 if there is no marker.
#[derive(Clone, Copy, Default)]
pub(crate) struct Marker(u64);

impl Marker {
    /// Finds the marker among the file names of a WAL directory.
    pub(super) fn find(names: &[String]) -> Self {
        let generations = names.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok());
        Self(generations.max().unwrap_or(0))
    }

    /// Fails if the marker names a generation after `newest`, the newest one that was found.
    pub(super) fn check(self, dir: &Path, newest: u64) -> Result<(), LogError> {
        if self.0 <= newest {
            return Ok(());
        }
        let detail = format!("the newest segment (generation {}) is missing or unreadable", self.0);
        Err(LogError::Corrupt { path: dir.to_owned(), offset: 0, detail })
    }

    /// Moves the marker to `generation`, whose header must be durable. A marker that lags is
    /// harmless, so the change is not synced and a failure is only logged.
    pub(super) fn advance(&mut self, disk: &dyn Disk, dir: &Path, generation: u64) {
        debug_assert!(generation > self.0, "L-12: the marker does not advance");
        let path = Self(generation).path(dir);
        match disk.rename(&self.path(dir), &path).or_else(|_| disk.create(&path).map(drop)) {
            Ok(()) => self.0 = generation,
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "failed to mark the newest WAL segment");
            }
        }
    }

    fn path(self, dir: &Path) -> PathBuf {
        dir.join(format!("{PREFIX}{}", self.0))
    }
}
