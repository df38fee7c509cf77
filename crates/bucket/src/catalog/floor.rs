//! Reads and raises the *floor*, which is the highest catalog version that has been garbage
//! collected.
//!
//! Each time the floor is raised, a new object is created. These objects have consecutive sequence
//! numbers, so a process finds the newest one by probing upward. Commits rely on this to detect
//! that their version number was already collected (invariant C-3 in `docs/formats/catalog.md`).
//!
//! Old objects are deleted (`floor_gc.rs`), so probing may end at a gap. A process therefore trusts
//! the result only if all later objects would be too young to be deleted, and otherwise lists the
//! directory (invariant C-13).

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use varve_model::{DAY_MS, TenantId};

use super::error::{CatalogError, Result};
use super::format::{self, FloorObject};
use super::tenant::{Inner, Tenant};
use crate::bucket::PutOutcome;
use crate::{Bucket, paths};

/// Maximum size of a floor object.
const MAX_FLOOR_BYTES: u64 = 4096;
/// Minimum age at which a floor object is deleted, in milliseconds.
pub(super) const MIN_DELETION_AGE_MS: i64 = 7 * DAY_MS;
/// Time for which a process assumes that a new floor object exists, in milliseconds. The difference
/// to [`MIN_DELETION_AGE_MS`] allows for clock skew.
const ASSUMED_LIFETIME_MS: u64 = DAY_MS.unsigned_abs();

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

impl Inner {
    /// Reads the current floor from the bucket and caches it.
    pub(crate) fn read_floor<'a>(
        &'a self,
        tenant: &'a TenantId,
        state: &'a Tenant,
    ) -> BoxFuture<'a, Result<Floor>> {
        self.read_floor_from(tenant, state, 0)
    }

    /// Like [`Self::read_floor`], but starts at the sequence number `hinted` if the cached floor is
    /// older.
    pub(crate) fn read_floor_from<'a>(
        &'a self,
        tenant: &'a TenantId,
        state: &'a Tenant,
        hinted: u64,
    ) -> BoxFuture<'a, Result<Floor>> {
        Box::pin(async move {
            let mut started_ms = self.clock.now_ms();
            let (known, confirmed_ms) = {
                let cache = state.cache.lock();
                (cache.floor, cache.floor_confirmed_ms)
            };
            let mut found = if known.sequence < hinted {
                probe_from(&self.bucket, tenant, hinted).await?
            } else {
                probe(&self.bucket, tenant, known).await?
            };
            // Any object after `found` was created after this time. A search from the first object
            // meets no gap, because the objects on its path are kept.
            let is_from_first = known.sequence == 0 && hinted <= 1;
            let mut since_ms = if is_from_first { started_ms } else { confirmed_ms };
            while !self.is_too_young_to_delete(since_ms)
                && !self.is_too_young_to_delete(found.created_ms)
            {
                started_ms = self.clock.now_ms();
                since_ms = started_ms;
                let last = list(&self.bucket, tenant).await?.pop().unwrap_or(0);
                if last > found.sequence {
                    found = get(&self.bucket, tenant, last).await?.unwrap_or(found);
                }
            }
            let mut cache = state.cache.lock();
            if found.sequence >= cache.floor.sequence {
                (cache.floor, cache.floor_confirmed_ms) = (found, started_ms);
            }
            Ok(cache.floor)
        })
    }

    /// Creates the floor object after `before`. Returns `false` if another process raised the floor
    /// first.
    pub(crate) async fn raise_floor(
        &self,
        tenant: &TenantId,
        state: &Tenant,
        before: Floor,
        version: u64,
        observed_version: u64,
    ) -> Result<bool> {
        debug_assert!(
            (before.version..=observed_version).contains(&version),
            "C-3: the floor moves from {} to {version} at version {observed_version}",
            before.version
        );
        // A stalled process may create a deleted object again. Readers would trust that object if
        // its timestamp were recent, so the timestamp must precede a check of the floor.
        let created_ms = self.clock.now_ms();
        if self.read_floor(tenant, state).await? != before {
            return Ok(false);
        }
        let raised = Floor { sequence: before.sequence + 1, version, observed_version, created_ms };
        let object = FloorObject {
            format: format::write_version(),
            version,
            observed_version,
            token: self.token().to_string(),
            created_ms,
        };
        let (path, bytes) = (paths::floor(tenant, raised.sequence), format::encode(&object)?);
        if self.bucket.put_if_absent(&path, bytes).await? == PutOutcome::Exists {
            return Ok(false);
        }
        if !self.is_too_young_to_delete(created_ms) {
            return Ok(self.read_floor(tenant, state).await? == raised);
        }
        let mut cache = state.cache.lock();
        if raised.sequence > cache.floor.sequence {
            cache.floor = raised;
        }
        Ok(true)
    }

    /// Returns the floor of a damaged or partly copied catalog. First replaces the unreadable objects
    /// at which a search for the newest floor object would end early.
    pub(super) async fn repair_floors(&self, tenant: &TenantId) -> Result<Floor> {
        let last = list(&self.bucket, tenant).await?.pop().unwrap_or(0);
        // A search reads at most two objects per bit of the sequence number.
        let positions =
            (1..u64::BITS).flat_map(|bits| [1 << bits, last.saturating_add(1) >> bits << bits]);
        let searched = positions.filter_map(|position: u64| position.checked_sub(1)).chain([last]);
        let mut floor = Floor::default();
        for sequence in searched.filter(|n| (1..=last).contains(n)).collect::<BTreeSet<_>>() {
            floor = match get(&self.bucket, tenant, sequence).await {
                Ok(Some(found)) => found,
                Ok(None) | Err(CatalogError::Corrupt { .. }) => {
                    let Floor { version, observed_version, created_ms, .. } = floor;
                    let (format, token) = (format::write_version(), self.token().to_string());
                    let object =
                        FloorObject { format, version, observed_version, token, created_ms };
                    self.bucket
                        .put(&paths::floor(tenant, sequence), format::encode(&object)?)
                        .await?;
                    Floor { sequence, ..floor }
                }
                Err(error) => return Err(error),
            };
        }
        Ok(floor)
    }

    /// Returns whether every floor object that was created after `then_ms` still exists.
    fn is_too_young_to_delete(&self, then_ms: i64) -> bool {
        self.clock.now_ms().abs_diff(then_ms) < ASSUMED_LIFETIME_MS
    }
}

/// Returns the last floor before a missing object, probing forward from `known`.
async fn probe(bucket: &Bucket, tenant: &TenantId, known: Floor) -> Result<Floor> {
    // Double the step until an object is missing, then bisect. In steady state this takes one
    // request. `floor_gc::is_on_search_path` depends on the order of the requests.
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

/// Reads one floor object. Returns `None` if it does not exist.
pub(super) async fn get(
    bucket: &Bucket,
    tenant: &TenantId,
    sequence: u64,
) -> Result<Option<Floor>> {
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

/// Like [`probe`], but starts from a sequence number that is known to have been used.
async fn probe_from(bucket: &Bucket, tenant: &TenantId, sequence: u64) -> Result<Floor> {
    // Start one step back, so that the object at `sequence` is read too: the caller does not know
    // its version. If that object does not exist, start from the beginning. This can happen when
    // the hint is newer than a bucket that was restored from a backup.
    let before = Floor { sequence: sequence.saturating_sub(1), ..Floor::default() };
    let found = probe(bucket, tenant, before).await?;
    if found.version == 0 && before.sequence > 0 {
        return probe(bucket, tenant, Floor::default()).await;
    }
    Ok(found)
}

/// Returns the sequence numbers of all floor objects, in ascending order.
pub(super) async fn list(bucket: &Bucket, tenant: &TenantId) -> Result<Vec<u64>> {
    let objects = bucket.list_dir(&paths::floors(tenant)).await?.objects;
    let mut sequences: Vec<u64> =
        objects.iter().filter_map(|object| object.path.file_name().parse().ok()).collect();
    sequences.sort_unstable();
    Ok(sequences)
}
