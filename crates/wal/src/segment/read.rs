//! Reads durable entries, from memory or from the segment files.

use std::ops::Range;

use super::index::{RecordLocation, Run};
use super::{PartitionState, Shared};
use crate::{Entry, LogError};

/// Reads a prefix of `range` with at most `limit` bytes of payload, but at least one entry. Returns
/// no entries if the first one is not durable yet.
///
/// # Errors
/// Can fail with `Purged`, `Corrupt` or `Io`.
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
        let locations = match run {
            Run::Purged(first) => {
                return Err(LogError::Purged { partition: state.id, index: range.start, first });
            }
            Run::Entries(entries) => return Ok(entries),
            Run::Locations(locations) => locations,
        };
        match read_locations(locations).await {
            Ok(entries) => {
                shared.config.metrics.replayed.inc_by(entries.len() as u64);
                return Ok(entries);
            }
            Err(error) => {
                // A concurrent purge or truncation may have freed the segment. Retry if so.
                let index = state.index.lock();
                if index.purged.index < range.start && index.truncations == truncations {
                    return Err(error);
                }
            }
        }
    }
}

async fn read_locations(locations: Vec<RecordLocation>) -> Result<Vec<Entry>, LogError> {
    let read = move || locations.iter().map(RecordLocation::read).collect();
    match varve_runtime::spawn_blocking(read).await {
        Ok(result) => result,
        Err(_) => Err(LogError::Closed { reason: "the runtime is shutting down".into() }),
    }
}
