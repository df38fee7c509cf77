//! Skips the rollups that would be about as large as their raw samples, while these samples are
//! kept.
//!
//! A rollup stores at least three samples and several aggregates per window. The number of samples
//! per window, the *density*, therefore determines whether the rollup is smaller. The density of a
//! day is estimated from its largest raw block.

use std::collections::{HashMap, HashSet};

use parking_lot::Mutex;
use ulid::Ulid;
use varve_block::Density;
use varve_model::rollup::Resolution;
use varve_model::{Error, TenantId};

use super::RollupPass;
use super::plan::Day;
use crate::compaction::is_permanent;

/// Minimum number of samples per hour for one-hour rollups. A rollup of noisy values is as large as
/// its raw samples at about 15, and a rollup of values that compress well at a higher density.
const MIN_HOUR_DENSITY: f64 = 24.0;
/// A block below both limits consists mostly of file headers. Its day always gets a one-hour rollup,
/// which costs a few kilobytes. A gap would keep the rollups of other days from being joined.
const TINY_BLOCK_SERIES: u64 = 16;
const TINY_BLOCK_BYTES: u64 = 16 << 10;

/// The densities of raw blocks, by tenant. A skipped day is due again in every run.
#[derive(Default)]
pub(crate) struct Densities(Mutex<HashMap<TenantId, HashMap<Ulid, Density>>>);

impl Densities {
    fn get(&self, tenant: &TenantId, block: Ulid) -> Option<Density> {
        self.0.lock().get(tenant)?.get(&block).copied()
    }

    fn insert(&self, tenant: &TenantId, block: Ulid, density: Density) {
        self.0.lock().entry(tenant.clone()).or_default().insert(block, density);
    }

    /// Evicts the tenant's blocks that are not `listed`.
    pub(super) fn retain(&self, tenant: &TenantId, listed: &HashSet<Ulid>) {
        let mut tenants = self.0.lock();
        let mut blocks = tenants.remove(tenant).unwrap_or_default();
        blocks.retain(|block, _| listed.contains(block));
        if !blocks.is_empty() {
            tenants.insert(tenant.clone(), blocks);
        }
    }
}

impl RollupPass<'_> {
    /// Returns whether `day` has too few samples per window for a rollup of `resolution`.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub(super) async fn is_sparse(&self, day: &Day, resolution: Resolution) -> Result<bool, Error> {
        let (compactor, tenant) = (self.compactor, self.tenant);
        let Some(block) = day.readable().max_by_key(|block| (block.size(), block.id)) else {
            return Ok(false);
        };
        let is_tiny = block.series < TINY_BLOCK_SERIES && block.size() < TINY_BLOCK_BYTES;
        if self.retention.min_density == 0 || (resolution == Resolution::Hour && is_tiny) {
            return Ok(false);
        }
        let density = match compactor.densities.get(tenant, block.id) {
            Some(density) => density,
            None => match compactor.reader(tenant, block).density().await {
                Ok(density) => density,
                // The rollup job quarantines the block.
                Err(error) if is_permanent(error.kind()) => return Ok(false),
                Err(error) => return Err(error.into()),
            },
        };
        compactor.densities.insert(tenant, block.id, density);
        Ok(match resolution {
            Resolution::Hour => density.hour < MIN_HOUR_DENSITY,
            _ => density.five_minutes < self.retention.min_density as f64,
        })
    }
}
