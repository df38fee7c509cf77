//! The operations on the original bucket, and the model of its samples at each catalog version.

use std::collections::BTreeSet;
use std::sync::Arc;

use object_store::memory::InMemory;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tempfile::TempDir;
use ulid::Ulid;
use varve_block::{BlockEntry, BlockSpec, BlockWriter, Provenance, block_order};
use varve_bucket::{Change, CutKey};
use varve_compactor::Retention;
use varve_model::{DAY_MS, FloatSamples, Matcher, TimeRange, WEEK_MS, WINDOW_MS, window_end};
use varve_runtime::{Clock, ManualClock};

use super::site::{Sample, Samples, Site, labels, short_lived, tenant};
use crate::MigrateError;
use crate::import::new_id;
use crate::import::undo::undo;

pub(super) const HOUR_MS: i64 = 3_600_000;
pub(super) const SERIES: u8 = 4;

/// A deletion or an undone import.
pub(super) struct Removal {
    /// The ID of the deletion, or `None` for an undone import.
    pub(super) deletion: Option<Ulid>,
    /// The catalog version that removed the samples.
    pub(super) version: u64,
    pub(super) samples: Samples,
}

pub(super) struct History {
    pub(super) site: Site,
    /// The catalog version and the samples after each operation.
    pub(super) states: Vec<(u64, Samples)>,
    pub(super) removals: Vec<Removal>,
    /// All samples that were ever written.
    pub(super) written: Samples,
    /// The ID and the number of the write of each import.
    imports: Vec<(Ulid, usize)>,
}

impl History {
    pub(super) fn new(rng: &mut StdRng) -> Self {
        let mut days = |choices: &[i64]| *choices.choose(rng).unwrap() * DAY_MS;
        let retention = Retention {
            rules: vec![(short_lived(), days(&[0, 0, 3]))],
            others: days(&[0, 0, 8]),
            raw: days(&[0, 1, 2]),
            rollups_after: days(&[0, 1]),
            ..Retention::default()
        };
        let clock = Arc::new(ManualClock::new(2_800 * WEEK_MS + rng.random_range(0..WEEK_MS)));
        let site = Site { store: Arc::default(), clock, retention, dir: TempDir::new().unwrap() };
        Self {
            site,
            states: vec![(0, Samples::new())],
            removals: Vec::new(),
            written: Samples::new(),
            imports: Vec::new(),
        }
    }

    pub(super) fn version(&self) -> u64 {
        self.states[self.states.len() - 1].0
    }

    pub(super) fn current(&self) -> &Samples {
        &self.states[self.states.len() - 1].1
    }

    /// Returns the samples after the operation that created `version`.
    pub(super) fn at(&self, version: u64) -> &Samples {
        &self.states[self.states.partition_point(|(last, _)| *last < version)].1
    }

    pub(super) async fn step(&mut self, rng: &mut StdRng) {
        self.site.advance(1000);
        match rng.random_range(0..14) {
            0..4 => self.write(rng).await,
            4..6 => self.import(rng).await,
            6 => self.undo_import(rng).await,
            7..9 => self.delete(rng).await,
            _ => {
                self.site.advance(
                    *[0, HOUR_MS, 3 * HOUR_MS, 7 * HOUR_MS, 30 * HOUR_MS].choose(rng).unwrap(),
                );
                self.compact(rng.random_bool(0.3)).await;
            }
        }
    }

    /// Ships one to three consecutive windows, which are sometimes late.
    pub(super) async fn write(&mut self, rng: &mut StdRng) {
        let max_age = if rng.random_bool(0.3) { 60 } else { 8 };
        let age = rng.random_range(1..max_age);
        for window in 0..rng.random_range(1..=3) {
            let window_end = window_end(self.site.clock.now_ms()) - (age + window) * WINDOW_MS;
            let cut = CutKey { partition: 0, window_end, cut: self.states.len() as u64 };
            self.ship(cut, &[window_end], Provenance::default(), rng).await;
        }
    }

    /// Commits one job of an import, which has one block per day.
    async fn import(&mut self, rng: &mut StdRng) {
        let id = new_id(self.site.clock.now_ms());
        let last = window_end(self.site.clock.now_ms()) - rng.random_range(12..130) * WINDOW_MS;
        let cut = CutKey {
            partition: CutKey::IMPORT_PARTITION,
            window_end: last,
            cut: self.states.len() as u64,
        };
        self.imports.push((id, self.states.len()));
        self.ship(
            cut,
            &[last, last - DAY_MS][..rng.random_range(1..=2)],
            Provenance::import(id),
            rng,
        )
        .await;
    }

    async fn ship(
        &mut self,
        cut: CutKey,
        windows: &[i64],
        provenance: Provenance,
        rng: &mut StdRng,
    ) {
        let (mut samples, mut blocks) = (self.current().clone(), Vec::new());
        for &end in windows {
            // The samples of the first series are on the boundaries of rollup windows.
            let times = |series: u8| {
                [end - HOUR_MS, end].map(|hour| (series, hour - i64::from(series) * 600_000))
            };
            let used: BTreeSet<_> =
                self.written.iter().map(|sample| (sample.series, sample.time)).collect();
            let slots = (0..SERIES)
                .flat_map(times)
                .filter(|slot| !used.contains(slot) && rng.random_bool(0.7));
            let new: Samples = slots
                .map(|(series, time)| Sample { series, time, write: self.states.len() })
                .collect();
            if !new.is_empty() {
                blocks.push(upload(&self.site, (cut, end), provenance.clone(), &new).await);
                self.written.extend(&new);
                samples.extend(new);
            }
        }
        if !blocks.is_empty() {
            self.site.catalog().commit(&tenant(), Change::ship(cut, blocks)).await.unwrap();
        }
        self.record(samples).await;
    }

    async fn undo_import(&mut self, rng: &mut StdRng) {
        let Some(&(id, write)) = self.imports.choose(rng) else { return };
        match undo(&self.site.catalog(), &tenant(), &[id]).await {
            Err(MigrateError::Merged { .. }) => {}
            result => {
                result.unwrap();
                // The undo also covers the samples that retention has removed already.
                let samples =
                    self.written.iter().filter(|sample| sample.write == write).copied().collect();
                self.remove(None, samples).await;
            }
        }
    }

    /// Deletes a period of one series, whose inclusive ends are whole hours or the times of samples.
    async fn delete(&mut self, rng: &mut StdRng) {
        let Some(&&around) = Vec::from_iter(&self.written).choose(rng) else { return };
        let time = if rng.random() { around.time } else { around.time / HOUR_MS * HOUR_MS };
        let range = match rng.random_range(0..3) {
            0 => TimeRange::ALL,
            _ => TimeRange::between(time, time + *[0, 1, 30].choose(rng).unwrap() * HOUR_MS),
        };
        let selectors = vec![vec![Matcher::equal("series", &around.series.to_string())]];
        let id = self.site.catalog().delete(&tenant(), selectors, range).await.unwrap().id;
        let samples = self
            .written
            .iter()
            .filter(|sample| sample.series == around.series && range.contains(sample.time));
        self.remove(Some(id), samples.copied().collect()).await;
    }

    async fn remove(&mut self, deletion: Option<Ulid>, samples: Samples) {
        self.record(self.current() - &samples).await;
        self.removals.push(Removal { deletion, version: self.version(), samples });
    }

    /// Runs the compactor. The model leaves open when exactly a sample past its retention is removed.
    pub(super) async fn compact(&mut self, force: bool) {
        self.site.compact(force).await;
        let stored = self.site.samples().await;
        assert_eq!(&stored - self.current(), Samples::new(), "compaction has revived samples");
        let lost: Vec<_> = self
            .current()
            .difference(&stored)
            .filter(|sample| !self.site.may_expire(sample))
            .collect();
        assert!(lost.is_empty(), "compaction, retention or a deletion has removed {lost:?}");
        self.record(stored).await;
    }

    /// Continues the history in another bucket, with the samples of that bucket.
    pub(super) async fn replace_bucket(&mut self, store: InMemory) {
        self.site = self.site.with_store(store);
        self.record(self.site.samples().await).await;
    }

    async fn record(&mut self, samples: Samples) {
        let version = self.site.catalog().refresh(&tenant()).await.unwrap().version();
        self.states.push((version, samples));
    }
}

/// Uploads the block of a cut for the window that ends at `end`.
pub(super) async fn upload(
    site: &Site,
    (cut, end): (CutKey, i64),
    provenance: Provenance,
    samples: &Samples,
) -> BlockEntry {
    let (catalog, dir) = (site.catalog(), TempDir::new_in(site.dir.path()).unwrap());
    let spec =
        catalog.new_block_spec(&catalog.refresh(&tenant()).await.unwrap(), TimeRange::window(end));
    let spec = BlockSpec { partition: cut.partition, cut: cut.cut, index: 1, provenance, ..spec };
    let (mut writer, mut all) =
        (BlockWriter::create(dir.path(), spec).unwrap(), Vec::from_iter(0..SERIES));
    all.sort_by(|a, b| block_order(&labels(*a), &labels(*b)));
    for series in all {
        let mut floats = FloatSamples::default();
        samples
            .iter()
            .filter(|s| s.series == series)
            .for_each(|s| floats.push(s.time, s.write as f64, 0));
        writer.push(&labels(series), floats, Default::default(), &[]).unwrap();
    }
    catalog.upload_block(&tenant(), writer.finish().unwrap()).await.unwrap()
}
