//! Reads and raises the *floor*, which is the highest catalog version that has been garbage
//! collected.
//!
//! Each time the floor is raised, a new object is created. These objects have consecutive sequence
//! numbers and are never deleted. A process can therefore find the latest one by probing upward
//! from any number that it knows, even after a long stall. Commits rely on this to detect that
//! their version number was already collected (invariant C-3 in `docs/formats/catalog.md`).

use bytes::Bytes;
use ulid::Ulid;
use varve_model::TenantId;

use super::error::Result;
use super::format::{self, FloorObject};
use crate::bucket::PutOutcome;
use crate::{Bucket, paths};

/// Maximum size of a floor object.
const MAX_FLOOR_BYTES: u64 = 4096;

/// The progress of garbage collection through a tenant's catalog versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floor {
    /// Number of times the floor has been raised.
    pub sequence: u64,
    /// The highest garbage collected version, or 0 if no version has been collected.
    pub version: u64,
    /// A catalog version that is known to have existed at `created_ms`. Garbage collection uses it
    /// to prove how long ago older versions were superseded.
    pub observed_version: u64,
    /// The time when the floor was raised, in milliseconds since the epoch.
    pub created_ms: i64,
}

/// Reads the current floor, probing forward from the previously read floor `known`.
pub(crate) async fn read(bucket: &Bucket, tenant: &TenantId, known: Floor) -> Result<Floor> {
    // Sequence numbers have no gaps: double the step until one is missing, then bisect. In steady
    // state this takes one request.
    let mut low = known;
    let mut high = None;
    let mut step = 1;
    loop {
        let next = match high {
            None => low.sequence + step,
            Some(high) if high - low.sequence > 1 => low.sequence + (high - low.sequence) / 2,
            Some(_) => return Ok(low),
        };
        match get(bucket, tenant, next).await? {
            Some(floor) => low = floor,
            None => high = Some(next),
        }
        step *= 2;
    }
}

async fn get(bucket: &Bucket, tenant: &TenantId, sequence: u64) -> Result<Option<Floor>> {
    let path = paths::floor(tenant, sequence);
    match bucket.get(&path, MAX_FLOOR_BYTES).await {
        Ok(bytes) => {
            let FloorObject { version, observed_version, created_ms, .. } =
                format::decode(&path, &bytes)?;
            Ok(Some(Floor { sequence, version, observed_version, created_ms }))
        }
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Reads the current floor, starting from a sequence number that is known to have been used.
pub(crate) async fn read_from(bucket: &Bucket, tenant: &TenantId, sequence: u64) -> Result<Floor> {
    // Start one step back, so that the object at `sequence` is read too: the caller does not know
    // its version. If that object does not exist, start from the beginning. This can happen when
    // the hint is newer than a bucket that was restored from a backup.
    let before = Floor { sequence: sequence.saturating_sub(1), ..Floor::default() };
    let found = read(bucket, tenant, before).await?;
    if found.version == 0 && before.sequence > 0 {
        return read(bucket, tenant, Floor::default()).await;
    }
    Ok(found)
}

/// Creates the floor object for `raised`, whose sequence number must follow the last known one.
/// Returns `false` if another process raised the floor first.
pub(crate) async fn raise(
    bucket: &Bucket,
    tenant: &TenantId,
    raised: Floor,
    token: Ulid,
) -> Result<bool> {
    let Floor { sequence, version, observed_version, created_ms } = raised;
    let object = FloorObject {
        format: format::write_version(),
        version,
        observed_version,
        token: token.to_string(),
        created_ms,
    };
    let bytes: Bytes = format::encode(&object)?;
    let outcome = bucket.put_if_absent(&paths::floor(tenant, sequence), bytes).await?;
    Ok(outcome == PutOutcome::Created)
}
