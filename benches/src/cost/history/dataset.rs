//! The datasets of the history benchmark, stored as Prometheus blocks in a directory.

use std::io;
use std::path::{Path, PathBuf};

use varve_tsdb::block::{BlockMeta, META_JSON};

use crate::clock::{DAY_MS, HOUR_MS, now_ms};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::process::link;
use crate::load::blocks;
use crate::load::kube::{ClusterSpec, POD_SERIES, Pod};

/// Two weeks, in milliseconds. Datasets start at a multiple of this duration since the Unix epoch.
///
/// Thanos aligns its two-week blocks in the same way, and downsamples only these blocks to one-hour
/// resolution.
const TWO_WEEKS_MS: i64 = 14 * DAY_MS;
/// Maximum jitter of a scrape timestamp in either direction.
const JITTER_MS: u32 = 5;
/// Fraction of pods replaced per hour, about one third per month.
const SLOW_CHURN: f64 = 0.0005;
/// Fraction of pods replaced per hour if each pod lives for one day.
const DAILY_CHURN: f64 = 1.0 / 24.0;

/// The definition of a synthetic cluster's history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dataset {
    /// Number of active series.
    pub(super) series: u32,
    /// Scrape interval, in seconds.
    pub(super) interval: u32,
    /// Length of the history, in days.
    pub(super) days: u32,
    /// Length of each block, in hours.
    pub(super) block_hours: u32,
    /// Whether each pod is replaced daily. Otherwise, a third of the pods are replaced per month.
    pub(super) daily_churn: bool,
    /// Suffix of the metric names to store. An empty suffix selects all series.
    pub(super) metric_suffix: &'static str,
}

/// The Prometheus blocks of a dataset.
#[derive(Debug)]
pub(super) struct Blocks {
    /// The directory that contains the blocks.
    pub(super) dir: PathBuf,
    /// The metadata of the blocks, sorted by time.
    pub(super) metas: Vec<BlockMeta>,
}

impl Dataset {
    /// Returns a name for use in directory names.
    pub(super) fn name(&self) -> String {
        let churn = if self.daily_churn { "-churn" } else { "" };
        format!(
            "history-{}-{}s-{}d{churn}{}",
            self.series, self.interval, self.days, self.metric_suffix
        )
    }

    /// Returns a human-readable description.
    pub(super) fn describe(&self) -> String {
        let interval = match self.interval {
            seconds if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
            seconds => format!("{seconds} s"),
        };
        let churn = if self.daily_churn { ", pods replaced daily" } else { "" };
        let metrics = match self.metric_suffix {
            "" => String::new(),
            suffix => format!(", only `*{suffix}`"),
        };
        format!("{} series, {} days, {interval} interval{churn}{metrics}", self.series, self.days)
    }

    /// Returns the dataset's blocks, generating them on first use.
    ///
    /// # Errors
    /// Fails if the blocks cannot be written or read.
    pub(super) fn blocks(&self, bench: &Bench) -> io::Result<Blocks> {
        let dir = bench.temp.join(self.name());
        if !dir.exists() {
            log_progress(&format!("{}: generating blocks", self.describe()));
            let partial = dir.with_extension("partial");
            if partial.exists() {
                std::fs::remove_dir_all(&partial)?;
            }
            let days = i64::from(self.days);
            // End the history more than a day ago, so that no compactor skips the last day as too
            // recent.
            let latest = now_ms() - (days + 2) * DAY_MS;
            let start = latest.div_euclid(TWO_WEEKS_MS) * TWO_WEEKS_MS;
            let block_ms = i64::from(self.block_hours) * HOUR_MS;
            let count = (days * DAY_MS / block_ms) as u64;
            blocks::write(&self.cluster(start), self.metric_suffix, block_ms, count, &partial)?;
            std::fs::rename(&partial, &dir)?;
        }
        Blocks::open(dir)
    }

    /// Returns the name of the oldest pod that still exists at the end of the history.
    pub(super) fn pod(&self) -> String {
        let cluster = self.cluster(0);
        let scrapes = u64::from(self.days) * 86_400 / u64::from(self.interval);
        let generation = |pod: &u32| cluster.generation(*pod, scrapes.saturating_sub(1));
        let pod = (0..cluster.pods).min_by_key(generation).unwrap_or(0);
        let pod = Pod::new(&cluster, pod, generation(&pod), |_| {});
        let labels = pod.label_sets(&cluster);
        labels.first().map_or("", |labels| labels.get("pod")).to_owned()
    }

    fn cluster(&self, start_ms: i64) -> ClusterSpec {
        ClusterSpec {
            pods: self.series.div_ceil(POD_SERIES as u32).max(1),
            seed: 1,
            // Keep the first scrape after the start, despite jitter.
            start_ms: start_ms + i64::from(JITTER_MS) + 1,
            interval_ms: i64::from(self.interval) * 1000,
            jitter_ms: JITTER_MS,
            churn: if self.daily_churn { DAILY_CHURN } else { SLOW_CHURN },
            rollout: None,
            replica: None,
        }
    }
}

impl Blocks {
    fn open(dir: PathBuf) -> io::Result<Self> {
        let mut metas = Vec::new();
        for entry in std::fs::read_dir(&dir)? {
            let json = std::fs::read(entry?.path().join(META_JSON))?;
            metas.push(BlockMeta::from_json(&json).map_err(io::Error::other)?);
        }
        metas.sort_by_key(|meta| meta.min_time);
        Ok(Self { dir, metas })
    }

    /// Returns the end of the history, in Unix milliseconds.
    pub(super) fn end_ms(&self) -> i64 {
        self.metas.last().map_or(0, |meta| meta.max_time)
    }

    /// Returns the total number of samples in the blocks.
    pub(super) fn samples(&self) -> u64 {
        self.metas.iter().map(|meta| meta.stats.num_samples).sum()
    }

    /// Hard-links the files of all blocks into another directory.
    ///
    /// # Errors
    /// Fails if that directory is on another file system.
    pub(super) fn link(&self, into: &Path) -> io::Result<()> {
        link(&self.dir, into)
    }
}
