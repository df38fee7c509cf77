//! HA deduplication: when the servers of an HA pair send the same series, only one server's samples
//! are stored.
//!
//! The partition's leader removes duplicates before it writes a batch to the log, so duplicates
//! never reach the log or other replicas. The deduplication state exists only in the leader's
//! memory. A new leader rebuilds the state from the newest sample of each series, and may store one
//! duplicate per series.

use std::collections::HashMap;

use parking_lot::{Mutex, RwLock};
use varve_model::{HaDedup, TenantId, is_stale};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use crate::sequencer::{Sequencer, Ticket};
use crate::series::Series;
use crate::skipped::{SkipReason, SkippedSeries};
use crate::state::State;
use crate::tenant::Tenant;
use crate::{AppendOutcome, HeadError, Result};

/// Scrape interval assumed for a series with one sample, in milliseconds. The interval is short, so
/// that the next sample is accepted from any server.
const INITIAL_INTERVAL_MS: u32 = 5_000;
/// Number of additional entries that the deduplication state may hold before it is pruned. The
/// entries of removed series are dropped once the number of entries exceeds twice the number of
/// series plus this value.
const PRUNE_SLACK: usize = 1_024;

/// The HA deduplication state of a partition's leader.
#[derive(Default)]
pub(crate) struct HaDeduplicator {
    tenants: Mutex<HashMap<TenantId, HaServers>>,
    sequencer: Sequencer,
}

/// The HA servers of one tenant.
#[derive(Default)]
struct HaServers {
    /// Maps the hashed name of each HA server to a small number, starting at 1.
    numbers: HashMap<u64, u16>,
    /// Deduplication state by series reference. Empty while there is only one server.
    series: hashbrown::HashMap<u64, HaDedup>,
    /// Number of batches that had failed when `series` was last reset. If another batch fails,
    /// `series` is reset again, because it may record samples that were never stored.
    failures: u64,
}

/// The duplicates removed from one batch.
pub(crate) struct RemovedDuplicates<'a> {
    deduplicator: &'a HaDeduplicator,
    tenant: TenantId,
    ticket: Ticket<'a>,
    /// Counts of removed float samples, histograms and exemplars.
    counts: [u64; 3],
    /// Deduplication state of series that are not in the head yet, by position among the batch's
    /// new series.
    new_series: Vec<(usize, HaDedup)>,
}

impl HaDeduplicator {
    /// Removes duplicates from `batch`. `server` is the hashed name of its sender.
    pub(crate) fn remove_duplicates(
        &self,
        state: &RwLock<State>,
        server: u64,
        batch: &mut WriteBatch,
        skipped: &mut SkippedSeries,
    ) -> RemovedDuplicates<'_> {
        let mut tenants = self.tenants.lock();
        let servers = tenants.entry(batch.tenant.clone()).or_default();
        let (ticket, tenant) = (self.sequencer.begin(), batch.tenant.clone());
        let (counts, new_series) = ([0; 3], Vec::new());
        let mut out = RemovedDuplicates { deduplicator: self, tenant, ticket, counts, new_series };
        let server = servers.number(server);
        if servers.numbers.len() < 2 {
            return out;
        }
        let state = state.read();
        let tenant = state.tenants.get(&batch.tenant);
        servers.prune(tenant, out.ticket.failures());
        let mut new = 0..;
        for (position, series) in batch.series.iter_mut().enumerate() {
            let (reference, new) = match &series.id {
                SeriesId::Known(reference) => (Some(*reference), None),
                SeriesId::New(labels) => (tenant.and_then(|t| t.find(labels)), new.next()),
            };
            if skipped.contains_key(&position) {
                continue;
            }
            let existing = reference.and_then(|reference| tenant?.series.get(reference));
            match (existing, new) {
                (Some(existing), _) => {
                    out.filter_series(series, server, servers.state_of(existing));
                }
                (None, Some(new)) => {
                    let mut dedup = HaDedup::default();
                    out.filter_series(series, server, &mut dedup);
                    out.new_series.push((new, dedup));
                }
                // The series was just removed. The append will report its reference as unknown.
                (None, None) => continue,
            }
            if series.is_empty() {
                skipped.insert(position, SkipReason::Duplicate(reference.unwrap_or(0)));
            }
        }
        out
    }
}

impl HaServers {
    fn number(&mut self, server: u64) -> u16 {
        if self.numbers.len() == usize::from(u16::MAX) {
            *self = Self::default();
        }
        let next = self.numbers.len() as u16 + 1;
        *self.numbers.entry(server).or_insert(next)
    }

    /// Drops the deduplication state of removed series. Drops the state of all series if a batch
    /// has failed since the last call.
    fn prune(&mut self, tenant: Option<&Tenant>, failures: u64) {
        if self.failures != failures {
            (self.series, self.failures) = (hashbrown::HashMap::new(), failures);
        }
        let existing = tenant.map_or(0, |tenant| tenant.series.len());
        if self.series.len() > PRUNE_SLACK + 2 * existing {
            self.series.retain(|r, _| tenant.is_some_and(|tenant| tenant.series.contains(*r)));
        }
    }

    /// Returns the deduplication state of a series. The state is reset if the series has a newer
    /// sample than the state records, for example after a leader change.
    fn state_of(&mut self, series: &Series) -> &mut HaDedup {
        let begin =
            || HaDedup::resumed(0, series.newest, series.interval().unwrap_or(INITIAL_INTERVAL_MS));
        let entry = self.series.entry(series.reference).or_insert_with(begin);
        if entry.newest() < series.newest {
            *entry = begin();
        }
        entry
    }
}

impl RemovedDuplicates<'_> {
    fn filter_series(&mut self, series: &mut BatchSeries, server: u16, dedup: &mut HaDedup) {
        let count = |s: &BatchSeries| [s.floats.len(), s.histograms.len(), s.exemplars.len()];
        let before = count(series);
        series.floats.retain(|s| dedup.accept(server, s.time, is_stale(s.value)));
        series.histograms.retain(|s| dedup.accept(server, s.time, s.value.is_stale()));
        if ![0, server].contains(&dedup.source()) {
            series.exemplars.clear();
        }
        for (sum, (before, after)) in self.counts.iter_mut().zip(before.iter().zip(count(series))) {
            *sum += (before - after) as u64;
        }
    }

    /// Returns whether nothing was removed from the batch.
    pub(crate) fn is_empty(&self) -> bool {
        self.counts == [0; 3]
    }

    /// Waits until the original samples are durable, then counts the duplicates as accepted in
    /// `outcome`. Returns the number of duplicates.
    ///
    /// # Errors
    /// Fails if the originals may not be durable. The sender must retry, and its samples are then
    /// stored.
    pub(crate) async fn confirm(self, outcome: &mut AppendOutcome) -> Result<u64> {
        if let Some(servers) = self.deduplicator.tenants.lock().get_mut(&self.tenant) {
            for (new, dedup) in self.new_series {
                if let Some(reference) = outcome.references.get(new).filter(|r| **r != 0) {
                    servers.series.entry(*reference).or_insert(dedup);
                }
            }
        }
        let originals_durable = self.counts == [0; 3] || self.ticket.wait_for_earlier().await;
        // This batch's own samples are durable, so later batches may safely drop duplicates of
        // them.
        self.ticket.succeed();
        if !originals_durable {
            return Err(HeadError::HaOriginalLost);
        }
        outcome.samples += self.counts[0];
        outcome.histograms += self.counts[1];
        outcome.exemplars += self.counts[2];
        Ok(self.counts.iter().sum())
    }
}
