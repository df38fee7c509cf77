//! HA deduplication: when the servers of an HA pair send the same series, each scrape is stored
//! once. [`varve_block::ha`] defines the rule.
//!
//! The partition's leader removes duplicates before it writes a batch to the log, so duplicates
//! never reach the log or other replicas. Decisions are based on the stored samples. The leader
//! keeps a summary of each series in memory, and rebuilds it after a restart or a leader change.
//! The log and the seals record which server wrote the newest sample of each series.

mod in_flight;
mod last_batches;
mod late_markers;
mod lookup;
mod marker_recorder;
mod markers;
mod series_end;
mod shipped;
mod stored;
mod summaries;

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use varve_block::ha::{HaDedup, Point, Source};
use varve_model::{HashRange, Histogram, TenantId, WINDOW_MS, is_stale};
use varve_wire::batch::{BatchSeries, Sample, SeriesId, WriteBatch};

use self::in_flight::InFlight;
use self::last_batches::LastBatches;
pub(crate) use self::late_markers::remove_late_markers;
use self::lookup::find_group;
use self::marker_recorder::MarkerRecorder;
use self::shipped::ShippedChunks;
pub use self::shipped::{ShippedQuery, ShippedSamples};
use self::stored::StoredSeries;
use self::summaries::{Summaries, SummaryKey};
use crate::admission::sequencer::{Sequencer, Ticket};
use crate::admission::skipped::{SkipReason, SkippedSeries};
use crate::chunk::sealed::Files;
use crate::series::Series;
use crate::series::end::SeriesEnd;
use crate::series::prefetch::GROUP_SERIES;
use crate::series::writer::ServerId;
use crate::state::State;
use crate::state::dropped_markers::{DroppedMarker, TenantMarkers};
use crate::state::tenant::{MAX_TIME, Tenant};
use crate::{AppendOutcome, HeadError, Result};

/// Number of summaries by which a tenant may always grow before they are pruned again.
const PRUNE_SLACK: usize = 1_024;

/// The server of an HA pair that sent a batch.
#[derive(Clone, Copy)]
pub(crate) struct HaSender<'a> {
    pub(crate) server: ServerId,
    /// Hash of the labels that identify the server's pair, or 0 if they are unknown.
    pub(crate) pair: u64,
    /// The arrival time of the batch, in milliseconds since the Unix epoch.
    pub(crate) now_ms: i64,
    /// The source of stored samples that the head does not have.
    pub(crate) shipped: &'a dyn ShippedSamples,
}

/// The HA deduplication state of a partition's leader.
#[derive(Default)]
pub(crate) struct HaDeduplicator {
    tenants: Mutex<HashMap<TenantId, HaTenant>>,
    sequencer: Sequencer,
}

/// The HA deduplication state of one tenant.
#[derive(Default)]
struct HaTenant {
    numbers: ServerNumbers,
    summaries: Summaries,
    /// Number of summaries that remained after the last pruning.
    pruned_len: usize,
    /// Number of batches that had failed when `summaries` was last reset. If another batch fails,
    /// `summaries` is reset again, because it may record samples that were never stored.
    failures: u64,
    /// The log term in which `summaries` was last used, or 0. In a later term, another leader may
    /// have written samples that the summaries lack.
    term: u64,
    in_flight: InFlight,
    last_batches: LastBatches,
    /// The hash range of the last batch, if this replica has received one.
    range: Option<HashRange>,
    /// The log term in which the dropped markers were last checked.
    waits_term: u64,
}

/// Assigns a small number to each HA server of a tenant, starting at 1.
#[derive(Default)]
struct ServerNumbers {
    by_server: HashMap<ServerId, u16>,
    /// The servers in the order of their numbers.
    servers: Vec<ServerId>,
}

/// The duplicates removed from one batch.
pub(crate) struct RemovedDuplicates<'a> {
    /// Counts of removed float samples, histograms and exemplars.
    counts: [u64; 3],
    /// The dropped stale markers that the batch's log entry must have.
    markers: Vec<DroppedMarker>,
    /// Declared before `ticket`, so that a failed batch's samples are removed before its failure is
    /// counted. A later batch that was compared with them then sees the failure.
    _accepted: InFlightGuard<'a>,
    ticket: Ticket<'a>,
}

/// A guard that keeps a batch's accepted samples in [`InFlight`] until the append ends.
struct InFlightGuard<'a> {
    deduplicator: &'a HaDeduplicator,
    tenant: TenantId,
    batch: u64,
}

impl HaDeduplicator {
    /// Removes duplicates from `batch`, and adds the series that become empty to `skipped`.
    /// `range_bits` is [`crate::AppendLimits::range_bits`].
    ///
    /// # Errors
    /// Returns the error of [`ShippedSamples::read`]. The batch is then unchanged.
    pub(crate) async fn remove_duplicates(
        &self,
        state: &RwLock<State>,
        (sender, range_bits): (HaSender<'_>, u32),
        batch: &mut WriteBatch,
        skipped: &mut SkippedSeries,
    ) -> Result<RemovedDuplicates<'_>> {
        let range = first_hash(state, batch).map(|hash| HashRange::of(hash, range_bits));
        self.record_arrival(&batch.tenant, sender, range);
        let shipped = match self.shipped_query(state, sender, batch, skipped) {
            Some(query) => shipped::by_hash(sender.shipped.read(query).await?),
            None => ShippedChunks::new(),
        };
        Ok(self.filter(state, (sender, &shipped), batch, skipped))
    }

    /// Frees the summaries that released series have left behind, also of tenants that no longer write.
    pub(crate) fn prune_released(&self, state: &RwLock<State>) {
        for (id, ha) in self.tenants.lock().iter_mut() {
            if let Some(tenant) = state.read().tenants.get(id)
                && ha.exceeds_footprints(tenant)
            {
                ha.prune(tenant);
            }
        }
    }

    fn record_arrival(&self, tenant: &TenantId, sender: HaSender<'_>, range: Option<HashRange>) {
        let mut tenants = self.tenants.lock();
        let ha = tenants.entry(tenant.clone()).or_default();
        ha.last_batches.record(sender.pair, sender.server, sender.now_ms);
        ha.range = range.or(ha.range);
    }

    fn filter(
        &self,
        state: &RwLock<State>,
        (sender, shipped): (HaSender<'_>, &ShippedChunks),
        batch: &mut WriteBatch,
        skipped: &mut SkippedSeries,
    ) -> RemovedDuplicates<'_> {
        let mut tenants = self.tenants.lock();
        let ha = tenants.entry(batch.tenant.clone()).or_default();
        let (ticket, server) = (self.sequencer.begin(), ha.number(sender.server));
        let state = state.read();
        let tenant = state.tenants.get(&batch.tenant);
        if !ha.is_current(state.term, ticket.failures()) {
            ha.summaries.clear();
        }
        (ha.term, ha.failures) = (state.term, ticket.failures());
        if let Some(tenant) = tenant.filter(|_| ha.summaries.len() > with_slack(ha.pruned_len)) {
            ha.prune(tenant);
        }
        ha.in_flight.begin(ticket.number());
        let released_until = shipped::released_until(tenant);
        let mut dropped = state.dropped_markers.lock();
        let new_markers = || TenantMarkers::new(&batch.tenant, &state.marker_memory);
        let markers = dropped.entry(batch.tenant.clone()).or_insert_with(new_markers);
        let mut recorder = MarkerRecorder { markers, sender, number: server, recorded: Vec::new() };
        let mut counts = [0; 3];
        let mut group = [None; GROUP_SERIES];
        for position in 0..batch.series.len() {
            if position % GROUP_SERIES == 0 {
                group = find_group(tenant, Some(&ha.summaries), &batch.series[position..]);
            }
            let found = group[position % GROUP_SERIES].filter(|_| skipped.get(position).is_none());
            let Some((hash, series)) = found else { continue };
            let sent = &mut batch.series[position];
            let (files, in_flight) = (&state.files, &ha.in_flight);
            let mut stored =
                StoredSeries { hash, series, files, in_flight, may_be_ahead: true, shipped };
            let summary = ha.summaries.get_or_insert(SummaryKey::new(hash, series));
            // The summary is new, a sender without a replica label has written to the series, or
            // later blocks have been read.
            if summary.newest() == i64::MIN || summary.newest() < stored.newest() {
                *summary = match series {
                    Some(series) => {
                        HaDedup::resume(&stored, ha.numbers.source(series, files, released_until))
                    }
                    None => ha.numbers.resume_absent(&stored, SeriesEnd::of(tenant, &sent.id)),
                };
            }
            stored.may_be_ahead = series.is_none_or(|s| s.newest < summary.newest());
            let before = sample_counts(sent);
            let id = series.map_or_else(|| sent.id.clone(), |s| SeriesId::Known(s.reference));
            retain_in_time_order(sent, |sample| {
                // Applying the batch refuses timestamps outside the supported range.
                if sample.time.unsigned_abs() >= MAX_TIME.unsigned_abs() {
                    return true;
                }
                let was_other_scraping = summary.is_other_scraping();
                let is_accepted = match is_stale(sample.value) {
                    true => recorder.accept((&id, &stored), (&mut *summary, &ha.numbers), sample),
                    false => summary.accept(server, sample, &stored),
                };
                if !was_other_scraping && summary.is_other_scraping() {
                    recorder.set_other_ended(hash, false);
                }
                if is_accepted {
                    in_flight.push(hash, sample);
                }
                is_accepted
            });
            if !summary.may_be_source(server) {
                sent.exemplars.clear();
            }
            for (sum, (before, after)) in
                counts.iter_mut().zip(before.iter().zip(sample_counts(sent)))
            {
                *sum += (before - after) as u64;
            }
            if sent.is_empty() {
                skipped.insert(position, SkipReason::Duplicate(series.map_or(0, |s| s.reference)));
            }
        }
        let (tenant, batch) = (batch.tenant.clone(), ticket.number());
        RemovedDuplicates {
            counts,
            markers: if state.has_durable_markers() { recorder.recorded } else { Vec::new() },
            ticket,
            _accepted: InFlightGuard { deduplicator: self, tenant, batch },
        }
    }
}

/// Returns the leading bits of the stable hash of a batch's first series.
fn first_hash(state: &RwLock<State>, batch: &WriteBatch) -> Option<u64> {
    match &batch.series.first()?.id {
        SeriesId::New(labels) => Some(labels.hash64()),
        SeriesId::Known(reference) => {
            state.read().tenants.get(&batch.tenant)?.series.get(*reference).map(Series::first_hash)
        }
    }
}

fn sample_counts(series: &BatchSeries) -> [usize; 3] {
    [series.floats.len(), series.histograms.len(), series.exemplars.len()]
}

fn float_point(sample: &Sample<f64>) -> Point {
    Point::float(sample.time, sample.value).with_start(sample.start)
}

fn histogram_point(sample: &Sample<Arc<Histogram>>) -> Point {
    Point::histogram(sample.time, &sample.value).with_start(sample.start)
}

/// Returns the float samples of a series, followed by its histograms.
fn points(series: &BatchSeries) -> impl Iterator<Item = Point> + '_ {
    series.floats.iter().map(float_point).chain(series.histograms.iter().map(histogram_point))
}

/// Keeps the samples for which `keep` returns `true`. If the series has both floats and histograms,
/// they are passed in time order, because a float stale marker can end a histogram series.
fn retain_in_time_order(series: &mut BatchSeries, mut keep: impl FnMut(Point) -> bool) {
    if series.histograms.is_empty() {
        return series.floats.retain(|s| keep(float_point(s)));
    }
    if series.floats.is_empty() {
        return series.histograms.retain(|s| keep(histogram_point(s)));
    }
    let mut samples: Vec<(usize, Point)> = points(series).enumerate().collect();
    samples.sort_by_key(|(_, sample)| sample.time);
    let mut is_kept = vec![false; samples.len()];
    for (position, sample) in samples {
        is_kept[position] = keep(sample);
    }
    let mut is_kept = is_kept.into_iter();
    series.floats.retain(|_| is_kept.next() == Some(true));
    series.histograms.retain(|_| is_kept.next() == Some(true));
}

impl ServerNumbers {
    /// Returns the number of a server, or `None` if the server is new and all numbers are in use.
    fn assign(&mut self, server: ServerId) -> Option<u16> {
        if let Some(number) = self.by_server.get(&server) {
            return Some(*number);
        }
        let next = u16::try_from(self.servers.len() + 1).ok()?;
        self.by_server.insert(server, next);
        self.servers.push(server);
        Some(next)
    }

    fn server(&self, number: u16) -> Option<ServerId> {
        self.servers.get(usize::from(number).checked_sub(1)?).copied()
    }

    /// Returns the server that wrote the newest sample of `series`, if it is known.
    fn source(&mut self, series: &Series, files: &Files, released_until: i64) -> Option<Source> {
        let replica = self.assign(series.writer.server()?)?;
        let alone_after = match series.oldest(files) {
            // Blocks may hold samples of other servers from before the head's samples.
            Some(oldest) if !series.writer.is_shared() => oldest.max(released_until),
            _ => series.newest,
        };
        Some(Source { replica, newest: series.newest, alone_after })
    }

    /// Returns the summary of a series that the head lacks. `end` is set if it is released or moved.
    fn resume_absent(&mut self, stored: &StoredSeries<'_>, end: Option<SeriesEnd>) -> HaDedup {
        let source = end.and_then(|SeriesEnd { newest, writer, .. }| {
            Some(Source { replica: self.assign(writer.server()?)?, newest, alone_after: newest })
        });
        let from_samples = HaDedup::resume(stored, source);
        let from_end = end.zip(source).and_then(|(end, source)| end.summary(source.replica));
        from_end.filter(|summary| summary.newest() > from_samples.newest()).unwrap_or(from_samples)
    }
}

impl HaTenant {
    /// Returns the number of a server. If all numbers are in use, the numbering starts again.
    fn number(&mut self, server: ServerId) -> u16 {
        self.numbers.assign(server).unwrap_or_else(|| {
            self.summaries.clear();
            self.numbers = ServerNumbers { by_server: [(server, 1)].into(), servers: vec![server] };
            1
        })
    }

    /// Returns whether the summaries still describe the stored samples.
    fn is_current(&self, term: u64, failures: u64) -> bool {
        [0, term].contains(&self.term) && self.failures == failures
    }

    /// Drops the summaries of released series, unless they have recent samples and the footprints of the
    /// other series cover their memory.
    fn prune(&mut self, tenant: &Tenant) {
        for recent in [tenant.max_time.saturating_sub(WINDOW_MS), i64::MAX] {
            self.summaries
                .retain(|hash, s| s.newest() > recent || tenant.find_hash(hash).is_some());
            if !self.exceeds_footprints(tenant) {
                break;
            }
        }
        self.pruned_len = self.summaries.len();
    }

    fn exceeds_footprints(&self, tenant: &Tenant) -> bool {
        let active = tenant.active.series_in(HashRange::ALL) as usize;
        self.summaries.len() > with_slack(tenant.series.len().max(active))
    }
}

/// Returns the number of summaries above which `count` summaries have grown enough to be pruned.
fn with_slack(count: usize) -> usize {
    PRUNE_SLACK + count + count / 8
}

impl RemovedDuplicates<'_> {
    /// Returns whether nothing was removed from the batch.
    pub(crate) fn is_empty(&self) -> bool {
        self.counts == [0; 3]
    }

    /// Returns the dropped stale markers, which the caller must append together with the batch.
    pub(crate) fn take_markers(&mut self) -> Vec<DroppedMarker> {
        std::mem::take(&mut self.markers)
    }

    /// Waits until the original samples are durable, then counts the duplicates as accepted in
    /// `outcome`. Returns the number of duplicates.
    ///
    /// # Errors
    /// Fails if the originals may not be durable. The sender must retry, and its samples are then
    /// stored.
    pub(crate) async fn confirm(self, outcome: &mut AppendOutcome) -> Result<u64> {
        let originals_durable = self.is_empty() || self.ticket.wait_for_earlier().await;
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

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        if let Some(ha) = self.deduplicator.tenants.lock().get_mut(&self.tenant) {
            ha.in_flight.end(self.batch);
        }
    }
}
