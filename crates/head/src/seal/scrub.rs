//! Verifies the chunk files of a partition that no query reads, such as a follower's.

use std::sync::Arc;

use super::chunks;
use crate::partition::{Inner, blocking};
use crate::{HeadError, Result};

impl Inner {
    /// Reads all chunk files, and records the damage of those that are corrupt or missing.
    pub(crate) async fn scrub(&self) -> Result<()> {
        // A file is not deleted while a handle to it exists.
        let files = self.shared.state.read().files.handles();
        if files.is_empty() {
            return Ok(());
        }
        let disk = Arc::clone(&self.sealer().await.disk);
        blocking(self.shared.partition, move || {
            for file in files {
                match chunks::open(&*disk, &file.path, file.id, true, |_, _| Ok(())) {
                    Err(HeadError::Io { ref source, .. }) if varve_disk::is_exhausted(source) => {}
                    Err(error) => drop(file.damaged(error)),
                    Ok(_) => {}
                }
            }
        })
        .await
    }
}
