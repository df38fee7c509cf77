//! Retries of a read whose blocks were garbage collected after its catalog version was pinned.

use std::sync::Arc;

use varve_bucket::Snapshot;
use varve_model::{Error, ErrorKind};

use crate::Session;

/// Maximum number of attempts of one read.
const MAX_ATTEMPTS: usize = 3;

/// Returns whether garbage collection can cause `error`.
pub(crate) fn may_be_collected(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::NotFound | ErrorKind::Conflict)
}

/// The attempts of one read.
#[derive(Default)]
pub(crate) struct BlockRetry {
    failures: usize,
}

impl BlockRetry {
    /// Handles the `error` of an attempt that read the blocks of a catalog `version`. Pins and
    /// returns a newer version for the next attempt, which lists the replacements of the blocks.
    ///
    /// # Errors
    /// Returns `error` if it has another cause or no attempt is left. Fails with `Corrupt` if there
    /// is no newer version, and with the catalog's error if the bucket is unavailable.
    pub(crate) async fn repin(
        &mut self,
        session: &Session,
        version: u64,
        error: Error,
    ) -> Result<Arc<Snapshot>, Error> {
        self.failures += 1;
        if !may_be_collected(&error) || self.failures == MAX_ATTEMPTS {
            return Err(error);
        }
        session.repin(version + 1).await.map_err(|cause| {
            if cause.kind != ErrorKind::NotFound {
                return cause;
            }
            let text =
                format!("an object that the catalog lists is missing from the bucket: {error}");
            Error::new(ErrorKind::Corrupt, text)
        })
    }
}
