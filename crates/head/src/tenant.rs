//! The series of one tenant in a partition, and the rules for accepting or refusing their samples.
//!
//! Whether a sample is accepted depends on its series, the tenant's newest timestamp and the
//! current out-of-order window. All three are derived from the log.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::sync::{Arc, LazyLock};

use hashbrown::DefaultHashBuilder;
use smallvec::SmallVec;
use varve_block::SourceId;
use varve_model::{
    HashRange, Histogram, Labels, MAX_METADATA, Matcher, Metadata, WINDOW_MS, window_end,
};
use varve_wire::batch::{BatchSeries, Sample, Samples};

use crate::RefusalReason;
use crate::Result;
use crate::active_counts::{ActiveCounts, RemovedSeries};
use crate::buffer::{Buffer, Value};
use crate::chunk::{Chunk, Data};
use crate::dictionary::PairId;
use crate::footprint;
use crate::ha_dedup::{SeriesEnd, ServerId, Writer};
use crate::hash_counts::HashCounts;
use crate::hash_index::HashIndex;
use crate::index::Index;
use crate::page_activity::{INACTIVE, age_at};
use crate::sealed::Files;
use crate::series::Series;
use crate::series_map::SeriesMap;
use crate::sweep::Unswept;
use crate::windows::Windows;

/// Timestamps must be strictly between `-MAX_TIME` and `MAX_TIME`, so that their window cannot
/// overflow.
pub(crate) const MAX_TIME: i64 = i64::MAX / 2;
/// The out-of-order window of a tenant before its first `Config` entry.
pub(crate) const DEFAULT_OUT_OF_ORDER: i64 = WINDOW_MS;
/// Number of released cuts that are remembered per tenant, to detect their loss from the catalog.
const MAX_RELEASED_CUTS: usize = 16;
/// Maximum number of metric families whose metadata is stored.
const MAX_FAMILIES: usize = 100_000;
/// Number of series whose hashes a select loads at a time.
const FILTER_GROUP_SERIES: usize = 256;

/// One tenant's series and their index.
#[derive(Debug)]
pub(crate) struct Tenant {
    /// The identity under which queriers remember the labels of references.
    pub(crate) source: SourceId,
    pub(crate) series: SeriesMap,
    /// Series references, keyed by label hash.
    by_labels: HashIndex<u64>,
    pub(crate) index: Index,
    hash_counts: HashCounts,
    pub(crate) active: ActiveCounts,
    pub(crate) metadata: BTreeMap<Arc<str>, Vec<Metadata>>,
    /// Newest timestamp of any accepted sample, or `i64::MIN` if there is none.
    pub(crate) max_time: i64,
    pub(crate) out_of_order: i64,
    /// The highest catalog version that contains samples that the head has dropped after shipping.
    pub(crate) released_at: u64,
    /// The window end and the number of the most recently released cuts, oldest first. A cut of the
    /// latest released window is always included.
    pub(crate) released_cuts: Vec<(i64, u64)>,
    /// The progress of the last seal's sweep.
    pub(crate) unswept: Unswept,
    /// Newest timestamp in any sealed chunk, or `i64::MIN` if there is none.
    pub(crate) sealed_until: i64,
    /// Memory used by the series, in bytes.
    pub(crate) memory: usize,
    /// The part of `memory` that appends have added since the entry of the last durable seal.
    pub(crate) unsealed: usize,
    /// The value of `unsealed` at the last `Seal` entry.
    pub(crate) sealing: usize,
    /// The [footprint] of `metadata`, in bytes.
    pub(crate) metadata_footprint: u64,
}

/// The result of applying one series of a batch.
#[derive(Debug, Default)]
pub(crate) struct SeriesOutcome {
    pub(crate) samples: u64,
    pub(crate) histograms: u64,
    pub(crate) exemplars: u64,
    pub(crate) refused: Vec<RefusedSamples>,
}

/// The samples of one series that were refused for one reason.
#[derive(Debug)]
pub(crate) struct RefusedSamples {
    pub(crate) reason: RefusalReason,
    /// Timestamp of the first refused sample.
    pub(crate) time: i64,
    pub(crate) count: u32,
    /// The tenant's newest timestamp when the first sample was refused.
    pub(crate) max_time: i64,
}

/// File ID and offset of a sealed chunk.
type ChunkLocation = (u64, u64);

/// Sealed chunks that were read before the state was locked for writing.
pub(crate) type PreloadedChunks = HashMap<ChunkLocation, Arc<Buffer>>;

/// Returns the location of a chunk if it is sealed.
pub(crate) fn chunk_location(chunk: &Chunk) -> Option<ChunkLocation> {
    match &chunk.data {
        Data::Sealed(sealed) => Some((sealed.file.id, sealed.offset)),
        _ => None,
    }
}

/// Returns the hash of a label set. It is seeded per process, so senders cannot cause collisions.
pub(crate) fn label_hash(labels: &Labels) -> u64 {
    static HASHER: LazyLock<DefaultHashBuilder> = LazyLock::new(DefaultHashBuilder::default);
    HASHER.hash_one(labels.as_bytes())
}

/// The decision to store, skip or refuse one sample.
enum Admission {
    /// The sample was stored.
    Stored,
    /// The same value is already stored at this timestamp.
    AlreadyStored,
    Refused(RefusalReason),
}

impl Default for Tenant {
    fn default() -> Self {
        Self {
            source: SourceId::new_head(),
            series: SeriesMap::default(),
            by_labels: HashIndex::default(),
            index: Index::default(),
            hash_counts: HashCounts::default(),
            active: ActiveCounts::default(),
            metadata: BTreeMap::new(),
            max_time: i64::MIN,
            out_of_order: DEFAULT_OUT_OF_ORDER,
            released_at: 0,
            released_cuts: Vec::new(),
            unswept: Unswept::default(),
            sealed_until: i64::MIN,
            memory: 0,
            unsealed: 0,
            sealing: 0,
            metadata_footprint: 0,
        }
    }
}

impl Tenant {
    /// Returns the reference of the series with the given labels.
    pub(crate) fn find(&self, labels: &Labels) -> Option<u64> {
        let hash = label_hash(labels);
        let is = |r| self.series.get(r).is_some_and(|s| self.index.is(&s.pairs, labels));
        self.by_labels.find(hash, is)
    }

    /// Returns the reference of a series with the given [`label_hash`].
    pub(crate) fn find_hash(&self, hash: u64) -> Option<u64> {
        let is = |r| self.series.get(r).is_some_and(|s| s.hash == hash);
        self.by_labels.find(hash, is)
    }

    /// Records the release of a cut, given as its window end and number, that catalog `version` has.
    pub(crate) fn record_release(&mut self, cut: (i64, u64), version: u64) {
        self.released_at = self.released_at.max(version);
        self.released_cuts.push(cut);
        if self.released_cuts.len() > MAX_RELEASED_CUTS {
            // A backlog releases many older windows. HA deduplication still needs the latest one.
            let (first_end, _) = self.released_cuts[0];
            let is_latest = self.released_cuts[1..].iter().all(|(end, _)| *end < first_end);
            self.released_cuts.remove(usize::from(is_latest));
        }
    }

    /// Adds a series. `reference` must be higher than all previous ones.
    pub(crate) fn add(&mut self, reference: u64, labels: &Labels) {
        let pairs = labels.iter().map(|(name, value)| self.index.intern(name, value));
        let pairs: SmallVec<[PairId; 32]> = pairs.collect();
        self.add_interned(reference, labels, &pairs);
    }

    /// Adds a series whose labels are already interned as `pairs`. The series keeps any chunks that
    /// were loaded for its reference.
    pub(crate) fn add_interned(&mut self, reference: u64, labels: &Labels, pairs: &[PairId]) {
        let series = self.series.get_or_insert(reference);
        (series.hash, series.pairs) = (label_hash(labels), pairs.into());
        let stable_hash = labels.hash64();
        series.hash_prefix = (stable_hash >> (u64::BITS - u16::BITS)) as u16;
        self.index.add(reference, pairs);
        self.by_labels.insert(series.hash, reference);
        self.hash_counts.add(series.first_hash());
        self.memory += series.memory();
        self.active.remove_released(stable_hash);
        self.set_age(reference, 0);
    }

    /// Returns a hash range that contains all series, or `None` if there are no series.
    pub(crate) fn hash_range(&self) -> Option<HashRange> {
        self.hash_counts.covering()
    }

    /// Returns the sorted references of the series in `hashes` that match all matchers.
    pub(crate) fn select(&self, matchers: &[Matcher], hashes: HashRange) -> Vec<u64> {
        if self.hash_counts.get(hashes) == 0 {
            return Vec::new();
        }
        let references = self.index.select(matchers, |r| Some(&*self.series.get(r)?.pairs));
        if hashes == HashRange::ALL {
            return references;
        }
        let (mut inside, mut group) = (Vec::new(), Vec::new());
        for references in references.chunks(FILTER_GROUP_SERIES) {
            // No branch depends on these loads, so their cache misses overlap.
            group.extend(
                self.series.get_all(references).map(|series| (series, series.first_hash())),
            );
            let matching = group.drain(..).filter(|(_, hash)| hashes.contains(*hash));
            inside.extend(matching.map(|(series, _)| series.reference));
        }
        inside.shrink_to_fit();
        inside
    }

    /// Returns the labels of a series, or empty labels if it does not exist.
    pub(crate) fn labels(&self, reference: u64) -> Labels {
        let series = self.series.get(reference);
        series.map_or_else(Labels::empty, |s| self.index.dictionary().labels(&s.pairs))
    }

    /// Removes a series. An active series keeps its place under the series limits, and a recent
    /// series may return. The caller must purge the index afterwards.
    pub(crate) fn remove(&mut self, reference: u64) {
        let age = self.series.age(reference);
        let is_recent = |series: &Series| age_at(self.max_time, series.newest) < INACTIVE;
        let may_return = age < INACTIVE || self.series.get(reference).is_some_and(is_recent);
        let hash = may_return.then(|| self.labels(reference).hash64());
        self.set_age(reference, INACTIVE);
        let Some(series) = self.series.remove(reference) else { return };
        let pairs = (age < INACTIVE).then(|| self.index.dictionary().cloned(&series.pairs));
        let before = self.index.footprint();
        self.index.remove(&series.pairs);
        match (hash, pairs) {
            (Some(hash), Some(pairs)) => {
                let end = SeriesEnd { newest: series.newest, writer: series.writer, interval: 0 };
                let footprint = before - self.index.footprint();
                self.active.add_released(
                    hash,
                    reference,
                    RemovedSeries { pairs, age, end, footprint },
                );
            }
            (Some(hash), None) => self.active.add_released_hash(hash, false),
            (None, _) => {}
        }
        self.by_labels.remove(series.hash, reference);
        self.hash_counts.remove(series.first_hash());
        self.memory = self.memory.saturating_sub(series.memory());
    }

    /// Stores metadata for a metric family, keeping the newest last.
    pub(crate) fn add_metadata(&mut self, metric: &str, metadata: Metadata) {
        if !self.metadata.contains_key(metric) && self.metadata.len() >= MAX_FAMILIES {
            return;
        }
        let versions = self.metadata.entry(metric.into()).or_default();
        if versions.last() == Some(&metadata) {
            return;
        }
        match versions.iter().position(|m| *m == metadata) {
            Some(position) => drop(versions.remove(position)),
            None => self.metadata_footprint += footprint::of_metadata(metric, &metadata),
        }
        versions.push(metadata);
        if versions.len() > MAX_METADATA {
            self.metadata_footprint -= footprint::of_metadata(metric, &versions.remove(0));
        }
    }

    /// Replaces all metadata.
    pub(crate) fn set_metadata(&mut self, metadata: BTreeMap<Arc<str>, Vec<Metadata>>) {
        let entries =
            metadata.iter().flat_map(|(metric, all)| all.iter().map(move |m| (metric, m)));
        self.metadata_footprint =
            entries.map(|(metric, m)| footprint::of_metadata(metric, m)).sum();
        self.metadata = metadata;
    }

    /// Adds to `out` the sealed chunks that [`Tenant::apply`] needs to detect duplicate samples.
    pub(crate) fn sealed_at(
        &self,
        reference: u64,
        batch: &BatchSeries,
        files: &Files,
        out: &mut Vec<(Chunk, Labels)>,
    ) {
        let Some(series) = self.series.get(reference) else { return };
        let mut needed: HashMap<ChunkLocation, Chunk> = HashMap::new();
        let floats = batch.floats.iter().map(|s| s.time);
        let times = floats.chain(batch.histograms.iter().map(|s| s.time));
        for time in times.filter(|t| *t <= series.newest) {
            let existing = series.chunks_at(files, time);
            needed.extend(existing.filter_map(|c| Some((chunk_location(&c)?, c))));
        }
        out.extend(needed.into_values().map(|chunk| (chunk, self.labels(reference))));
    }

    /// Applies one series of the batch at log index `index`. `server` is the HA server that sent it.
    pub(crate) fn apply(
        &mut self,
        reference: u64,
        batch: BatchSeries,
        (index, server): (u64, Option<ServerId>),
        windows: &mut Windows,
        (files, loaded): (&Files, &PreloadedChunks),
    ) -> Result<SeriesOutcome> {
        let mut outcome = SeriesOutcome::default();
        let Some((series, activity)) = self.series.get_with_activity(reference) else {
            return Ok(outcome);
        };
        let mut has_ended = false;
        // An append does not change existing chunks, so their size is not computed.
        let chunks = series.unsealed().len();
        let memory_before = series.memory_after(chunks);
        series.convert_closed(windows);
        for Sample { time, value, start } in in_order(batch.floats, batch.histograms) {
            let is_float = matches!(value, Value::Float(_));
            let previous = series.newest;
            has_ended = value.is_stale() && time >= previous;
            let admission = AdmissionContext {
                series: &mut *series,
                max_time: &mut self.max_time,
                out_of_order: self.out_of_order,
                windows: &mut *windows,
                files,
                loaded,
                index,
            }
            .sample(time, value, start)?;
            match admission {
                Admission::Stored if previous == i64::MIN => series.writer = Writer::first(server),
                Admission::Stored => series.writer.record(server, time > previous),
                Admission::AlreadyStored | Admission::Refused(_) => {}
            }
            match admission {
                Admission::Refused(reason) => outcome.refuse(reason, time, self.max_time),
                Admission::Stored | Admission::AlreadyStored if is_float => outcome.samples += 1,
                Admission::Stored | Admission::AlreadyStored => outcome.histograms += 1,
            }
        }
        // Accept exemplars up to two hours before the tenant's newest sample, even with a shorter
        // out-of-order window. An exemplar is often older than the scrape that carried it.
        let oldest = self.max_time.saturating_sub(self.out_of_order.max(WINDOW_MS));
        for exemplar in batch.exemplars {
            let time = exemplar.timestamp;
            if time <= oldest.max(-MAX_TIME) || time >= MAX_TIME {
                outcome.refuse(RefusalReason::ExemplarTooOld, time, self.max_time);
            } else {
                outcome.exemplars += 1;
                if series.push_exemplar(exemplar, index) {
                    windows.add_uncut(window_end(time), 1);
                }
            }
        }
        self.memory = (self.memory + series.memory_after(chunks)).saturating_sub(memory_before);
        if activity.set_age(reference, if has_ended { INACTIVE } else { 0 }) {
            self.active.update(series, self.index.dictionary(), !has_ended);
        }
        Ok(outcome)
    }
}

/// The result of looking up a sample's timestamp in the closed chunks.
struct ChunkLookup {
    /// The decision for the sample, or `None` if the closed chunks do not determine it.
    admission: Option<Admission>,
    /// Whether a cut already contains the same value.
    was_cut: bool,
}

/// The state needed to decide whether to store a sample, and to store it.
struct AdmissionContext<'a> {
    series: &'a mut Series,
    max_time: &'a mut i64,
    out_of_order: i64,
    windows: &'a mut Windows,
    files: &'a Files,
    loaded: &'a PreloadedChunks,
    index: u64,
}

impl AdmissionContext<'_> {
    fn sample(&mut self, time: i64, value: Value, start: i64) -> Result<Admission> {
        if !(-MAX_TIME < time && time < MAX_TIME) {
            return Ok(Admission::Refused(RefusalReason::TooOld));
        }
        let value = value.normalize();
        if time > self.series.newest {
            self.series.push(time, value, start, self.index)?;
        } else {
            let buffered =
                self.series.buffered(time).map(|existing| compare_values(&existing, &value));
            if let Some(Admission::AlreadyStored) = buffered {
                return Ok(Admission::AlreadyStored);
            }
            let ChunkLookup { admission, was_cut } = self.in_chunks(time, &value)?;
            match admission.or(buffered) {
                // The sample repeats a value that is already in a cut, but a different value was
                // stored for this timestamp after that cut. Accept the sample without storing it
                // again.
                Some(_) if was_cut => return Ok(Admission::AlreadyStored),
                Some(admission) => return Ok(admission),
                None => {}
            }
            if time <= self.max_time.saturating_sub(self.out_of_order) && !was_cut {
                return Ok(Admission::Refused(RefusalReason::OutOfOrder));
            }
            self.series.push_late(time, value, start, self.index)?;
        }
        *self.max_time = time.max(*self.max_time);
        self.windows.add_uncut(window_end(time), 1);
        Ok(Admission::Stored)
    }

    /// Looks for an existing sample at `time` in the closed chunks and compares it with `value`.
    ///
    /// If a shipped chunk has a different value, the new sample is not refused. The conflict is
    /// resolved when the blocks are merged.
    ///
    /// If a chunk in a cut has the same value, the new sample is stored again, because a deletion
    /// request may remove the earlier copy from that cut's block.
    fn in_chunks(&mut self, time: i64, value: &Value) -> Result<ChunkLookup> {
        let mut lookup = ChunkLookup { admission: None, was_cut: false };
        for chunk in self.series.chunks_at(self.files, time) {
            let buffer = match chunk_location(&chunk).and_then(|p| self.loaded.get(&p)) {
                Some(buffer) => Arc::clone(buffer),
                None => chunk.decode(Labels::empty)?,
            };
            let Some(existing) = buffer.get(time) else { continue };
            let cut = self.windows.cut_at(chunk.window(), chunk.last_index);
            let shipped = cut.is_some_and(|c| c.shipped.is_some());
            match compare_values(&existing, value) {
                Admission::Refused(_) if shipped => {}
                Admission::Refused(reason) => lookup.admission = Some(Admission::Refused(reason)),
                _ if cut.is_some() => lookup.was_cut = true,
                same => return Ok(ChunkLookup { admission: Some(same), ..lookup }),
            }
        }
        Ok(lookup)
    }
}

fn compare_values(existing: &Value, value: &Value) -> Admission {
    if existing.same(value) {
        Admission::AlreadyStored
    } else {
        Admission::Refused(RefusalReason::Duplicate)
    }
}

impl SeriesOutcome {
    fn refuse(&mut self, reason: RefusalReason, time: i64, max_time: i64) {
        match self.refused.iter_mut().find(|r| r.reason == reason) {
            Some(refused) => refused.count += 1,
            None => self.refused.push(RefusedSamples { reason, time, count: 1, max_time }),
        }
    }
}

/// Returns the samples sorted by time. At equal timestamps, floats come before histograms, and
/// samples of the same type stay in the order in which they were sent.
fn in_order(
    floats: Samples<f64>,
    histograms: Samples<Arc<Histogram>>,
) -> impl Iterator<Item = Sample<Value>> {
    let sorted = histograms.is_empty() && floats.is_sorted_by_key(|s| s.time);
    let float = |Sample { time, start, value }| Sample { time, start, value: Value::Float(value) };
    let histogram =
        |Sample { time, start, value }| Sample { time, start, value: Value::Histogram(value) };
    let all = floats.into_iter().map(float).chain(histograms.into_iter().map(histogram));
    let mut all: SmallVec<[Sample<Value>; 1]> = all.collect();
    if !sorted {
        all.sort_by_key(|s| s.time);
    }
    all.into_iter()
}
