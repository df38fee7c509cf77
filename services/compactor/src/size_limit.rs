//! Removes the oldest blocks when `compactor.max_bucket_size` is exceeded.
//!
//! The week block or joined rollup in which the removal ends is first split. If that fails, the
//! removal waits for a few runs, because it would take days that still fit.
//!
//! A joined rollup outlives the raw blocks of its first days. Before these blocks are removed, their
//! late samples are shipped and added to the rollup. If that fails, the removal also waits for a few
//! runs. A rollup that still lacks a hash range or late samples is removed with the raw blocks,
//! because queries would return wrong results.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::Ordering;

use varve_block::BlockEntry;
use varve_bucket::catalog::{BlockKey, Cause, Change};
use varve_model::{DAY_MS, Error, ErrorKind, TenantId, TimeRange, TimeRanges, WEEK_MS};

use crate::plan::{covers_hashes, day_end, day_of};
use crate::tenant_run::{TenantRun, Trigger};
use crate::{CompactionSummary, Compactor};

/// Maximum number of consecutive runs in which the removal waits for a split or a rollup update.
const MAX_POSTPONED_RUNS: u32 = 3;

/// A block that may be removed to free space. Ordered from oldest to newest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    /// The time of the last sample. For a rollup, the overlapping raw blocks count too, because a
    /// rollup that is removed before them would be built again.
    max_time: i64,
    resolution: i64,
    size: u64,
    is_derived_rollup: bool,
    listed: BlockKey,
    range: TimeRange,
    /// Whether the block is a raw block whose rollups would gain data if they were rebuilt.
    has_outdated_rollup: bool,
    /// Whether the block is a raw block of a day whose rollups lack some of its samples.
    has_late_samples: bool,
    /// Whether the block is a rollup whose period has raw blocks in hash ranges without a rollup.
    is_partial: bool,
    /// Whether the block is a readable week block or joined rollup.
    can_be_split: bool,
    tenant: &'a TenantId,
}

/// The blocks to remove from one tenant.
struct Eviction<'a> {
    tenant: &'a TenantId,
    oldest: Vec<Candidate<'a>>,
    /// The derived rollups that are not among the oldest blocks.
    rollups: Vec<Candidate<'a>>,
}

impl Compactor {
    /// Removes the oldest blocks of all tenants until the rest fit in `compactor.max_bucket_size`.
    /// Adds the changes to `summaries`.
    pub(crate) async fn enforce_bucket_size(
        &self,
        tenants: &[TenantId],
        summaries: &mut BTreeMap<TenantId, CompactionSummary>,
    ) -> Result<(), Error> {
        let limit = self.max_bucket_size();
        if limit == 0 {
            return Ok(());
        }
        let (mut split, mut split_rollups) = (HashSet::new(), HashSet::new());
        let (mut shipped, mut attempted) = (HashSet::new(), HashSet::new());
        let mut failure = None;
        let evictions = loop {
            let evictions = self.plan_evictions(tenants, limit).await?;
            if let Some(week) = last_week(&evictions)
                && split.insert(week)
            {
                for tenant in tenants {
                    add_changes(summaries, tenant, self.split_week(tenant, week).await?);
                }
                continue;
            }
            if let Some(last) = last_block(&evictions)
                && last.resolution != 0
                && last.can_be_split
                && split_rollups.insert(last.listed.id)
            {
                add_changes(summaries, last.tenant, self.split_rollup(last).await?);
                continue;
            }
            let mut horizons = evictions.iter().filter_map(|e| Some((e.tenant, e.raw_horizon()?)));
            if let Some((tenant, horizon)) = horizons.find(|horizon| shipped.insert(*horizon)) {
                let range = TimeRange::new(i64::MIN, horizon);
                if let Err(error) = (self.ship)(tenant.clone(), range).await {
                    failure = Some(format!(
                        "failed to ship the late samples of tenant {tenant}: {error}"
                    ));
                }
                continue;
            }
            let weeks = evictions.iter().flat_map(Eviction::outdated_weeks);
            let weeks: Vec<(&TenantId, TimeRange)> =
                weeks.filter(|(tenant, week)| attempted.insert((*tenant, week.end))).collect();
            if weeks.is_empty() {
                break evictions;
            }
            for (tenant, week) in weeks {
                let (summary, result) = self.update_rollups(tenant, week).await;
                add_changes(summaries, tenant, summary);
                if let Err(error) = result {
                    failure =
                        Some(format!("failed to update the rollups of tenant {tenant}: {error}"));
                }
            }
        };
        self.postpone(failure.or_else(|| failed_split(&evictions)))?;
        for eviction in evictions {
            let (tenant, change) = (eviction.tenant, eviction.into_change());
            let ids: Vec<_> = change.remove.iter().map(|block| block.id).collect();
            match self.catalog.commit(tenant, change).await {
                Ok(_) => {}
                // Another compactor has replaced a rollup. The next run plans again.
                Err(error) if error.kind() == ErrorKind::Conflict => continue,
                Err(error) => return Err(error.into()),
            }
            tracing::info!(%tenant, blocks = ids.len(), limit, "removed the oldest blocks to stay within compactor.max_bucket_size");
            self.metrics.expired.inc_by(ids.len() as u64);
            summaries.entry(tenant.clone()).or_default().expired.extend(ids);
        }
        Ok(())
    }

    /// Fails if the removal has an `obstacle`, unless it had one in too many earlier runs.
    fn postpone(&self, obstacle: Option<String>) -> Result<(), Error> {
        if let Some(obstacle) = obstacle {
            if self.postponed_evictions.fetch_add(1, Ordering::Relaxed) < MAX_POSTPONED_RUNS {
                let text = format!("failed to enforce compactor.max_bucket_size: {obstacle}");
                return Err(Error::new(ErrorKind::Unavailable, text));
            }
            tracing::warn!(
                obstacle,
                "removing the oldest blocks, because compactor.max_bucket_size is still exceeded"
            );
        }
        self.postponed_evictions.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Selects the oldest blocks, so that the rest fit in `limit` bytes.
    async fn plan_evictions<'a>(
        &self,
        tenants: &'a [TenantId],
        limit: u64,
    ) -> Result<Vec<Eviction<'a>>, Error> {
        let mut all = Vec::new();
        for tenant in tenants {
            let newest = self.catalog.refresh(tenant).await?;
            all.extend(candidates(tenant, &newest.all_blocks().await?, newest.raw_horizon()));
        }
        all.sort_unstable();
        let (mut bytes, mut periods) = (all.iter().map(|b| b.size).sum::<u64>(), HashSet::new());
        for block in &all {
            if bytes <= limit {
                break;
            }
            bytes -= block.size;
            // Remove whole periods. Otherwise queries would aggregate only some of their series.
            periods.insert(block.period());
        }
        let mut evictions = BTreeMap::new();
        for block in all {
            let tenant = block.tenant;
            let new = || Eviction { tenant, oldest: Vec::new(), rollups: Vec::new() };
            if periods.contains(&block.period()) {
                evictions.entry(tenant).or_insert_with(new).oldest.push(block);
            } else if block.is_derived_rollup {
                evictions.entry(tenant).or_insert_with(new).rollups.push(block);
            }
        }
        Ok(evictions.into_values().filter(|eviction| !eviction.oldest.is_empty()).collect())
    }

    /// Splits the week blocks of `week` into days. A failed split is only logged, because the space
    /// must still be freed.
    async fn split_week(
        &self,
        tenant: &TenantId,
        week: TimeRange,
    ) -> Result<CompactionSummary, Error> {
        let _lock = self.tenant_locks.lock(tenant).await;
        let mut run = TenantRun::new(Trigger::Request { force: false });
        let blocks = self.catalog.refresh(tenant).await?.blocks(week).await?;
        if let Err(error) = self.split_weeks(tenant, blocks, &mut run).await {
            tracing::warn!(%tenant, %error, "failed to split a week block, all of its days may be removed together");
        }
        Ok(run.summary)
    }

    /// Splits all hash ranges of a joined rollup into weeks, and its first week into days. A failed
    /// split is only logged.
    async fn split_rollup(&self, rollup: &Candidate<'_>) -> Result<CompactionSummary, Error> {
        let tenant = rollup.tenant;
        let _lock = self.tenant_locks.lock(tenant).await;
        let mut run = TenantRun::new(Trigger::Request { force: false });
        let mut blocks = self.catalog.refresh(tenant).await?.blocks(rollup.range).await?;
        blocks.retain(|block| block.resolution == rollup.resolution && can_be_split(block));
        let mut result = self.split_oldest_rollups(tenant, blocks, &mut run).await;
        if run.is_postponed {
            // A deletion affects the rollup. The next plan splits the rewritten block.
            result = result.and(self.erase_and_roll_up(tenant, true, &mut run).await);
        }
        if let Err(error) = result {
            tracing::warn!(%tenant, %error, "failed to split a rollup, all of its days may be removed together");
        }
        Ok(run.summary)
    }

    /// Rebuilds the outdated rollups of `week`. Returns the completed changes, also after a failure.
    async fn update_rollups(
        &self,
        tenant: &TenantId,
        week: TimeRange,
    ) -> (CompactionSummary, Result<(), Error>) {
        let _lock = self.tenant_locks.lock(tenant).await;
        let mut run = TenantRun::new(Trigger::Request { force: false });
        run.evicted_days = Some(week);
        // A rollup cannot be split while a deletion affects it, so apply deletions immediately.
        let result = self.erase_and_roll_up(tenant, true, &mut run).await;
        (run.summary, result)
    }
}

/// Returns a message if `evictions` end with a block of several days.
fn failed_split(evictions: &[Eviction<'_>]) -> Option<String> {
    let (week, blocks) = (last_week(evictions), evictions.iter().flat_map(|e| &e.oldest));
    let weeks = blocks.filter(|block| block.resolution == 0 && Some(block.range) == week);
    let Candidate { listed, tenant, .. } =
        weeks.chain(last_block(evictions)).find(|block| block.can_be_split)?;
    Some(format!("block {} of tenant {tenant} could not be split into days", listed.id))
}

/// Returns the newest block that `evictions` remove.
fn last_block<'e, 'a>(evictions: &'e [Eviction<'a>]) -> Option<&'e Candidate<'a>> {
    evictions.iter().flat_map(|e| &e.oldest).max()
}

/// Returns the week of the newest sample that `evictions` remove.
fn last_week(evictions: &[Eviction<'_>]) -> Option<TimeRange> {
    last_block(evictions).map(|block| TimeRange::aligned(block.max_time, WEEK_MS))
}

fn can_be_split(block: &BlockEntry) -> bool {
    let is_joined = block.resolution != 0 && day_of(block.range).is_none();
    (block.is_raw_week() || is_joined) && block.quarantine_reason.is_none()
}

/// Adds the compactions in `added` to the tenant's summary.
fn add_changes(
    summaries: &mut BTreeMap<TenantId, CompactionSummary>,
    tenant: &TenantId,
    added: CompactionSummary,
) {
    if added != CompactionSummary::default() {
        let summary = summaries.entry(tenant.clone()).or_default();
        summary.replaced.extend(added.replaced);
        summary.created.extend(added.created);
        summary.quarantined.extend(added.quarantined);
    }
}

fn candidates<'a>(
    tenant: &'a TenantId,
    blocks: &[BlockEntry],
    raw_horizon: i64,
) -> Vec<Candidate<'a>> {
    let mut periods: BTreeMap<(TimeRange, i64), Vec<&BlockEntry>> = BTreeMap::new();
    for block in blocks.iter().filter(|block| block.is_derived_rollup()) {
        periods.entry((block.range, block.resolution)).or_default().push(block);
    }
    // Returns the catalog version up to which the rollups of a period are complete.
    let version = |blocks: &[&BlockEntry]| {
        let is_complete = covers_hashes(blocks.iter().copied(), 0..=u64::MAX)
            && !blocks.iter().any(|block| block.lacks_moments);
        blocks.iter().map(|block| block.source_version).min().filter(|_| is_complete).unwrap_or(0)
    };
    let rollups: Vec<(TimeRange, u64)> =
        periods.iter().map(|((range, _), blocks)| (*range, version(blocks))).collect();
    let incomplete =
        periods.iter().filter(|(_, all)| !covers_hashes(all.iter().copied(), 0..=u64::MAX));
    let partial: HashSet<(TimeRange, i64)> = incomplete
        .map(|(period, _)| *period)
        .filter(|period| lacks_hashes(*period, blocks))
        .collect();
    let mut raw: BTreeMap<TimeRange, i64> = BTreeMap::new();
    for block in blocks.iter().filter(|block| block.resolution == 0) {
        let max_time = raw.entry(block.range).or_insert(block.max_time);
        *max_time = block.max_time.max(*max_time);
    }
    let late_days = days_with_late_samples(blocks, raw_horizon);
    let candidate = |block: &BlockEntry| {
        let has_late_samples = block.resolution == 0 && late_days.overlaps(block.range);
        let mut max_time = block.max_time;
        if block.is_derived_rollup() {
            let overlapping = raw.iter().filter(|(range, _)| range.overlaps(&block.range));
            max_time = overlapping.map(|(_, time)| *time).fold(max_time, i64::max);
        }
        Candidate {
            max_time,
            resolution: block.resolution,
            size: block.size(),
            is_derived_rollup: block.is_derived_rollup(),
            listed: BlockKey::from(block),
            range: block.range,
            has_outdated_rollup: has_late_samples
                || block.resolution == 0
                    && rollups.iter().any(|(range, version)| {
                        range.overlaps(&block.range) && *version < block.data_version
                    }),
            has_late_samples,
            is_partial: partial.contains(&(block.range, block.resolution)),
            can_be_split: can_be_split(block),
            tenant,
        }
    };
    blocks.iter().map(candidate).collect()
}

/// Returns the days after `raw_horizon` in which a raw block has samples that a rollup lacks.
fn days_with_late_samples(blocks: &[BlockEntry], raw_horizon: i64) -> TimeRanges {
    let rollups: Vec<&BlockEntry> = blocks.iter().filter(|b| b.is_derived_rollup()).collect();
    let is_late = |raw: &&BlockEntry| {
        rollups.iter().any(|rollup| {
            rollup.source_version < raw.data_version
                && raw.overlaps(&rollup.range)
                && rollup.matches_hashes(raw.min_hash, raw.max_hash)
        })
    };
    let raw = blocks.iter().filter(|b| b.resolution == 0 && b.samples > 0);
    raw.filter(|b| b.range.end > raw_horizon)
        .filter(is_late)
        .map(|b| b.range.whole(DAY_MS))
        .collect()
}

/// Returns whether a raw block in `range` has hashes that no rollup of `resolution` covers.
fn lacks_hashes((range, resolution): (TimeRange, i64), blocks: &[BlockEntry]) -> bool {
    let overlapping = |resolution: i64, range: TimeRange| {
        let own = blocks.iter().filter(|b| !b.is_imported_rollup());
        own.filter(move |b| b.resolution == resolution && b.range.overlaps(&range))
    };
    overlapping(0, range).any(|raw| {
        let rollups = overlapping(resolution, raw.range);
        raw.samples > 0 && !covers_hashes(rollups, raw.min_hash..=raw.max_hash)
    })
}

impl<'a> Candidate<'a> {
    /// Returns a key that is the same for all hash ranges of one period.
    fn period(&self) -> (&'a TenantId, i64, i64) {
        (self.tenant, self.resolution, self.range.end)
    }

    fn is_before(&self, raw_horizon: Option<i64>) -> bool {
        raw_horizon.is_some_and(|horizon| self.range.start < horizon)
    }
}

impl<'a> Eviction<'a> {
    /// Returns the end of the last day that loses raw blocks but keeps a rollup. Queries must use
    /// rollups up to this time.
    fn raw_horizon(&self) -> Option<i64> {
        let rollups: TimeRanges = self.rollups.iter().map(|block| block.range).collect();
        let raw = self.oldest.iter().filter(|b| b.resolution == 0 && rollups.overlaps(b.range));
        raw.map(|block| day_end(block.range.end)).max()
    }

    /// Returns the weeks in which an outdated rollup would replace raw blocks, each with the tenant.
    fn outdated_weeks(&self) -> Vec<(&'a TenantId, TimeRange)> {
        let rollups: TimeRanges = self.rollups.iter().map(|block| block.range).collect();
        let raw = self.oldest.iter().filter(|b| b.has_outdated_rollup && rollups.overlaps(b.range));
        raw.map(|block| (self.tenant, TimeRange::aligned(block.range.end, WEEK_MS))).collect()
    }

    /// Returns the change that removes the oldest blocks.
    fn into_change(mut self) -> Change {
        let raw = self.oldest.iter().filter(|block| block.resolution == 0);
        let raw: TimeRanges = raw.map(|block| block.range).collect();
        self.oldest.extend(self.rollups.extract_if(.., |b| b.is_partial && raw.overlaps(b.range)));
        let rollups: TimeRanges = self.rollups.iter().map(|block| block.range).collect();
        if self.oldest.iter().any(|b| b.has_late_samples && rollups.overlaps(b.range)) {
            // Hash ranges can be joined differently, so no rollup of these days may remain.
            let end = self.raw_horizon();
            self.oldest.extend(self.rollups.extract_if(.., |block| block.is_before(end)));
        }
        let raw_horizon = self.raw_horizon();
        let required = self.rollups.iter().filter(|block| block.is_before(raw_horizon));
        let required = required.map(|block| block.listed).collect();
        let removed = self.oldest.iter().map(|block| block.listed);
        Change { raw_horizon, required, ..Change::remove(Cause::Retention, removed) }
    }
}
