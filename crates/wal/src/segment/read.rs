//! Reads durable entries, from memory or from the segment files.

use std::ops::Range;

use super::index::{RecordLocation, Run};
use super::{PartitionState, Shared};
use crate::{Entry, LogError};

/// The entries of `range`, from the first on, with at most `limit` bytes of
/// payload, but at least one; none if the first is not durable yet.
///
/// Errors: `Purged`, `Corrupt`, `Io`.
pub(super) async fn read(
    shared: &Shared,
    state: &PartitionState,
    range: Range<u64>,
    limit: usize,
) -> Result<Vec<Entry>, LogError> {
    loop {
        let (run, truncations) = {
            let index = state.index.lock();
            (index.run(range.clone(), limit), index.truncations)
        };
        let places = match run {
            Run::Purged(first) => {
                return Err(LogError::Purged { partition: state.id, index: range.start, first });
            }
            Run::Entries(entries) => return Ok(entries),
            Run::Places(places) => places,
        };
        match read_places(places).await {
            Ok(entries) => {
                shared.config.metrics.replayed.inc_by(entries.len() as u64);
                return Ok(entries);
            }
            Err(error) => {
                // A purge or truncation may have freed the segment under the
                // reader.
                let index = state.index.lock();
                if index.purged.index < range.start && index.truncations == truncations {
                    return Err(error);
                }
            }
        }
    }
}

async fn read_places(places: Vec<RecordLocation>) -> Result<Vec<Entry>, LogError> {
    let read = move || places.iter().map(RecordLocation::read).collect();
    match varve_runtime::spawn_blocking(read).await {
        Ok(result) => result,
        Err(_) => Err(LogError::Closed { reason: "the runtime is shutting down".into() }),
    }
}
