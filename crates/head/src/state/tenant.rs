//! The series of one tenant in a partition, with their index and metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_block::SourceId;
use varve_model::{HashRange, Labels, MAX_METADATA, Metadata, WINDOW_MS};

use crate::activity::counts::{ActiveCounts, RemovedSeries};
use crate::activity::page::{INACTIVE, age_at};
use crate::activity::written_range::WrittenRange;
use crate::index::Index;
use crate::index::dictionary::{PairId, Pairs};
use crate::index::hash::label_hash;
use crate::index::hash_counts::HashCounts;
use crate::index::hash_index::HashIndex;
use crate::series::Series;
use crate::series::end::SeriesEnd;
use crate::series::map::SeriesMap;
use crate::state::footprint::{self, SeriesCosts};
use crate::state::sweep::Unswept;

/// Timestamps must be strictly between `-MAX_TIME` and `MAX_TIME`, so that their window cannot
/// overflow.
pub(crate) const MAX_TIME: i64 = i64::MAX / 2;
/// The out-of-order window of a tenant before its first `Config` entry.
pub(crate) const DEFAULT_OUT_OF_ORDER: i64 = WINDOW_MS;
/// Number of released cuts that are remembered per tenant, to detect their loss from the catalog.
const MAX_RELEASED_CUTS: usize = 16;
/// Maximum number of metric families whose metadata is stored.
const MAX_FAMILIES: usize = 100_000;

/// One tenant's series and their index.
#[derive(Debug)]
pub(crate) struct Tenant {
    /// The identity under which queriers remember the labels of references.
    pub(crate) source: SourceId,
    pub(crate) series: SeriesMap,
    /// Series references, keyed by label hash.
    by_labels: HashIndex<u64>,
    pub(crate) index: Index,
    pub(crate) hash_counts: HashCounts,
    pub(crate) active: ActiveCounts,
    pub(crate) written: WrittenRange,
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
    /// Number of series whose newest sample is from a server of an HA pair.
    pub(crate) ha_series: u64,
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
            written: WrittenRange::default(),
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
            ha_series: 0,
        }
    }
}

impl Tenant {
    /// Returns the reference of the series with the given labels.
    pub(crate) fn find(&self, labels: &Labels) -> Option<u64> {
        let hash = label_hash(labels);
        let is = |r| self.series.get(r).is_some_and(|s| self.index.is(&s.record.pairs(), labels));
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
        let pairs: Pairs = labels.byte_pairs().map(|pair| self.index.intern(pair)).collect();
        self.add_interned(reference, labels, &pairs);
    }

    /// Adds a series whose labels are already interned as `pairs`. The series keeps any chunks that
    /// were loaded for its reference.
    pub(crate) fn add_interned(&mut self, reference: u64, labels: &Labels, pairs: &[PairId]) {
        let series = self.series.get_or_insert(reference);
        series.record.set_pairs(pairs);
        let stable_hash = labels.hash64();
        series.hash = label_hash(labels);
        series.hash_prefix = (stable_hash >> (u64::BITS - u16::BITS)) as u16;
        self.by_labels.insert(series.hash, reference);
        self.index.add(reference, pairs);
        self.active.remove_released(stable_hash);
        self.register(reference);
    }

    /// Counts a series that has been added to the index, and makes it active.
    pub(crate) fn register(&mut self, reference: u64) {
        let Some((series, activity)) = self.series.get_with_activity(reference) else { return };
        self.hash_counts.add(series.first_hash());
        self.memory += series.memory();
        if activity.set_age(reference, 0) {
            self.active.update(series, self.index.dictionary(), true);
        }
    }

    /// Makes the series that an index file has provided findable by their labels. In a separate loop,
    /// the cache misses of the insertions overlap.
    pub(crate) fn fill_lookup(&mut self) {
        self.by_labels.reserve(self.series.len());
        for series in self.series.values_mut() {
            self.by_labels.insert(series.hash, series.reference);
        }
    }

    /// Returns a hash range that contains all series, or `None` if there are no series.
    pub(crate) fn hash_range(&self) -> Option<HashRange> {
        self.hash_counts.covering()
    }

    /// Returns the labels of a series, or empty labels if it does not exist.
    pub(crate) fn labels(&self, reference: u64) -> Labels {
        let series = self.series.get(reference);
        series.map_or_else(Labels::empty, |s| self.index.dictionary().labels(&s.record.pairs()))
    }

    /// Removes a series. An active series keeps its place under the series limits, and a recent
    /// series may return. The caller must purge the index afterwards.
    pub(crate) fn remove(&mut self, reference: u64, format: u32) {
        let age = self.series.age(reference);
        let is_recent = |series: &Series| age_at(self.max_time, series.newest) < INACTIVE;
        let may_return = age < INACTIVE || self.series.get(reference).is_some_and(is_recent);
        let labels = may_return.then(|| self.labels(reference));
        self.set_age(reference, INACTIVE);
        let Some(series) = self.series.remove(reference) else { return };
        let (costs, pairs) = (SeriesCosts::in_format(format), series.record.pairs());
        self.ha_series -= series.writer.ha_series();
        let before = self.index.footprint(costs);
        self.index.remove(&pairs);
        match labels {
            Some(labels) if age < INACTIVE => {
                let end = SeriesEnd { newest: series.newest, writer: series.writer, interval: 0 };
                let (hash, footprint) = (labels.hash64(), before - self.index.footprint(costs));
                let of_pairs = footprint - costs.of(1, pairs.len() as u64);
                let footprint = footprint + costs.ha_summary * series.writer.ha_series();
                let removed = RemovedSeries { labels, age, end, footprint, of_pairs };
                self.active.add_released(hash, reference, removed);
            }
            Some(labels) => self.active.add_released_hash(labels.hash64(), false),
            None => {}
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
}
