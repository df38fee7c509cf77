//! Skips the rollups that would be about as large as their raw samples, and keeps these samples.
//!
//! A rollup stores at least three samples and several aggregates per window. The number of samples
//! per window, the *density*, therefore determines whether the rollup is smaller. The density of a
//! day is estimated from its largest raw block. If that block compresses well, a `trial` must also
//! show that the rollup is smaller.

use std::collections::{BTreeMap, HashMap, HashSet};

use parking_lot::Mutex;
use ulid::Ulid;
use varve_block::{BlockEntry, Density};
use varve_model::rollup::Resolution;
use varve_model::{Error, TenantId};

use super::plan::{Day, Days};
use super::{ROLLUPS, RollupPass};
use crate::compaction::is_permanent;
use crate::{Compactor, Retention};

/// Minimum number of samples per hour for one-hour rollups. A rollup of noisy values is as large as
/// its raw samples at about 15, and a rollup of values that compress well at a higher density.
const MIN_HOUR_DENSITY: f64 = 24.0;
/// The number of typical raw samples that are as large as one window of a rollup. See
/// `benches/results/rollup.md`.
const FIVE_MINUTE_WINDOW_SAMPLES: f64 = 7.5;
const HOUR_WINDOW_SAMPLES: f64 = 20.0;
/// Maximum size of a rollup per raw byte. Windows with very few samples are smaller than the others.
const MAX_RELATIVE_SIZE: f64 = 2.0;
/// The raw bytes per window above which a rollup needs no trial, because few windows of a rollup are
/// that large. Typical series exceed this size in one hour, which saves a read of the whole block.
const MAX_WINDOW_BYTES: f64 = 64.0;
/// A block below both limits consists mostly of file headers. Its day gets a one-hour rollup and
/// expires at any density, which costs a few kilobytes. A gap would keep the rollups of other days
/// from being joined.
const TINY_BLOCK_SERIES: u64 = 16;
const TINY_BLOCK_BYTES: u64 = 16 << 10;

/// The estimates for one raw block.
#[derive(Clone, Default)]
struct Estimates {
    density: Option<Density>,
    /// The result of the trial of each resolution.
    trials: BTreeMap<Resolution, Option<f64>>,
}

/// The estimates for raw blocks, by tenant. A skipped day is due again in every run.
#[derive(Default)]
pub(crate) struct Densities(Mutex<HashMap<TenantId, HashMap<Ulid, Estimates>>>);

impl Densities {
    fn get(&self, tenant: &TenantId, block: Ulid) -> Estimates {
        let tenants = self.0.lock();
        tenants.get(tenant).and_then(|blocks| blocks.get(&block)).cloned().unwrap_or_default()
    }

    fn update(&self, tenant: &TenantId, block: Ulid, change: impl FnOnce(&mut Estimates)) {
        change(self.0.lock().entry(tenant.clone()).or_default().entry(block).or_default());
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
    /// Returns whether `day` has too little data per window for a rollup of `resolution`.
    ///
    /// # Errors
    /// Fails if the bucket or the disk is unavailable.
    pub(super) async fn is_sparse(&self, day: &Day, resolution: Resolution) -> Result<bool, Error> {
        let min_density = self.retention.min_density;
        let block = day
            .largest_block()
            .filter(|block| min_density > 0 && !(resolution == Resolution::Hour && is_tiny(block)));
        let Some(block) = block else { return Ok(false) };
        if self.compactor.has_few_samples(self.tenant, block, resolution, min_density).await? {
            return Ok(true);
        }
        let ratio = self.compactor.measured_ratio(self.tenant, block, resolution).await?;
        Ok(ratio.is_some_and(|ratio| ratio >= 1.0))
    }
}

impl Compactor {
    /// Returns whether a merge of `day` should not attempt a rollup of `resolution`. The merge
    /// measures the size of the rollup, so the catalog counts suffice if they show a high density.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub(super) async fn is_sparse_for_merge(
        &self,
        tenant: &TenantId,
        day: &Day,
        resolution: Resolution,
        min_density: u64,
    ) -> Result<bool, Error> {
        let is_uncertain = |block: &&BlockEntry| {
            min_density > 0
                && counted_density(block, resolution) < threshold(resolution, min_density)
        };
        let Some(block) = day.largest_block().filter(is_uncertain) else { return Ok(false) };
        self.has_few_samples(tenant, block, resolution, min_density).await
    }

    async fn has_few_samples(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
        resolution: Resolution,
        min_density: u64,
    ) -> Result<bool, Error> {
        let density = self.density(tenant, block).await?;
        Ok(density
            .is_some_and(|d| window_samples(d, resolution) < threshold(resolution, min_density)))
    }

    /// Postpones the expiry of the raw samples that are smaller than the rollups that would replace
    /// them.
    ///
    /// Days expire in order, so the oldest days that together save the most space expire. A sparse
    /// day is therefore rolled up if later days compensate for it.
    ///
    /// # Errors
    /// Fails if the bucket or the disk is unavailable.
    pub(super) async fn postpone_sparse_days(
        &self,
        tenant: &TenantId,
        retention: &Retention,
        days: &mut Days,
    ) -> Result<(), Error> {
        if retention.min_density == 0 {
            return Ok(());
        }
        let (mut postponed_from, mut saved_bytes) = (None, 0.0);
        for day in days.expiring() {
            let ratio = self.missing_rollup_ratio(tenant, retention, day).await?;
            saved_bytes += day.raw_size() as f64 * (1.0 - ratio);
            if saved_bytes < 0.0 {
                postponed_from = postponed_from.or(Some(day.range.start));
            } else {
                (postponed_from, saved_bytes) = (None, 0.0);
            }
        }
        if let Some(start) = postponed_from {
            days.postpone_expiry(start);
        }
        Ok(())
    }

    /// Estimates the size of the rollups that `day` needs before it can expire, per raw byte.
    async fn missing_rollup_ratio(
        &self,
        tenant: &TenantId,
        retention: &Retention,
        day: &Day,
    ) -> Result<f64, Error> {
        let age = self.clock.now_ms().saturating_sub(day.range.end);
        let mut missing = ROLLUPS.to_vec();
        missing.retain(|r| retention.keeps_rollups(*r, age) && day.rollups_of(*r).next().is_none());
        let block = day.largest_block().filter(|block| !missing.is_empty() && !is_tiny(block));
        let Some(block) = block else { return Ok(0.0) };
        let Some(density) = self.density(tenant, block).await? else { return Ok(0.0) };
        let (mut estimated, mut measured) = (0.0_f64, 0.0_f64);
        for &resolution in &missing {
            let ratio: f64 = match resolution {
                Resolution::Hour => HOUR_WINDOW_SAMPLES / density.hour,
                _ => FIVE_MINUTE_WINDOW_SAMPLES / density.five_minutes,
            };
            estimated += ratio.min(MAX_RELATIVE_SIZE);
        }
        if estimated > 1.0 {
            return Ok(estimated);
        }
        for resolution in missing {
            measured += self.measured_ratio(tenant, block, resolution).await?.unwrap_or_default();
        }
        Ok(estimated.max(measured))
    }

    /// Returns the size of a rollup of `block` per raw byte, as a trial has measured it. Returns
    /// `None` if the block needs no trial, or if the trial has no result.
    async fn measured_ratio(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
        resolution: Resolution,
    ) -> Result<Option<f64>, Error> {
        if is_tiny(block) || !compresses_well(block) {
            return Ok(None);
        }
        let Some(density) = self.density(tenant, block).await? else { return Ok(None) };
        let sample_bytes = data_bytes(block) as f64 / block.samples as f64;
        if window_samples(density, resolution) * sample_bytes > MAX_WINDOW_BYTES {
            return Ok(None);
        }
        if let Some(ratio) = self.densities.get(tenant, block.id).trials.get(&resolution) {
            return Ok(*ratio);
        }
        let ratio = Box::pin(self.run_trial(tenant, block, resolution)).await?;
        self.densities.update(tenant, block.id, |known| {
            known.trials.insert(resolution, ratio);
        });
        Ok(ratio)
    }

    /// Returns the density of a raw block, or `None` if the block is damaged. The rollup job then
    /// quarantines the block.
    async fn density(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
    ) -> Result<Option<Density>, Error> {
        if let Some(density) = self.densities.get(tenant, block.id).density {
            return Ok(Some(density));
        }
        match self.reader(tenant, block).density().await {
            Ok(density) => {
                self.densities.update(tenant, block.id, |known| known.density = Some(density));
                Ok(Some(density))
            }
            Err(error) if is_permanent(error.kind()) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the minimum number of samples per window for a rollup of `resolution`.
fn threshold(resolution: Resolution, min_density: u64) -> f64 {
    if resolution == Resolution::Hour { MIN_HOUR_DENSITY } else { min_density as f64 }
}

fn window_samples(density: Density, resolution: Resolution) -> f64 {
    if resolution == Resolution::Hour { density.hour } else { density.five_minutes }
}

/// Returns the average number of samples per window if all series last for the whole block. Churn
/// makes the real density higher.
fn counted_density(block: &BlockEntry, resolution: Resolution) -> f64 {
    let span = block.span().whole(resolution.ms());
    let windows = span.end.abs_diff(span.start) as f64 / resolution.ms() as f64;
    block.samples as f64 / (block.series as f64 * windows)
}

fn is_tiny(block: &BlockEntry) -> bool {
    block.series < TINY_BLOCK_SERIES && block.size() < TINY_BLOCK_BYTES
}

/// Returns whether a raw block takes less than one byte per sample.
fn compresses_well(block: &BlockEntry) -> bool {
    data_bytes(block) < block.samples
}

/// Estimates the size of a block without its file headers.
fn data_bytes(block: &BlockEntry) -> u64 {
    block.size().saturating_sub(TINY_BLOCK_BYTES)
}
