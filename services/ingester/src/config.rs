//! Ingester settings. The partitions that an ingester hosts are determined by the cluster topology,
//! not by these settings.

use serde::{Deserialize, Serialize};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::memory::MemoryUse;

/// Ingester settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Interval between seals of each partition. A seal writes the samples in memory to local
    /// files, so a restart replays at most this much of the WAL. A shorter interval creates more,
    /// smaller files.
    pub seal_interval: HumanDuration,
    /// Amount of unsealed data in memory, across all partitions, that triggers an early seal. It
    /// bounds the memory used by a burst of samples or series, and the data replayed at a restart.
    /// Half of the used or of the free series memory is added, whichever is less. If the data exceeds
    /// the sum by this amount, the tenants that write most get 503 until a seal has completed.
    pub seal_memory_threshold: ByteSize,
    /// Maximum memory for the series of all replicas on this node. From two thirds of it, new series
    /// of the tenants that have grown are refused with 400. 0 means all memory that is not
    /// guaranteed to another use.
    pub max_series_memory: ByteSize,
    /// The bytes of `max_series_memory` that release 0.2.0 would have, if they differ. They are the
    /// limit while a rollback is possible.
    #[serde(skip)]
    pub rollback_series_memory: Option<u64>,
    /// Interval between checks for two-hour windows whose samples are ready to be shipped to the
    /// bucket.
    pub ship_check_interval: HumanDuration,
    /// Delay after the end of a two-hour window before its samples are written to blocks (cut) and
    /// uploaded to the bucket.
    pub cut_delay: HumanDuration,
    /// Maximum extra delay added to `ingester.cut_delay`. Each partition uses a different delay, so
    /// that partitions do not all upload their blocks at once.
    pub cut_spread: HumanDuration,
    /// Minimum interval between two cuts of the same two-hour window. Samples that arrive after
    /// their window was shipped are uploaded in additional blocks, at most this often.
    pub late_cut_interval: HumanDuration,
    /// How long shipped samples stay readable in the ingester, so that in-flight queries rarely
    /// have to restart.
    pub shipped_retention: HumanDuration,
    /// Maximum number of blocks built concurrently. Each build uses about one CPU core.
    pub build_concurrency: usize,
    /// Maximum number of blocks of 1 MiB or more uploaded concurrently, across all partitions. Each
    /// upload may buffer several parts in memory while the bucket is slow.
    pub upload_concurrency: usize,
    /// Maximum number of series reads served concurrently. Further reads wait, and tenants take
    /// turns. Each read may occupy two threads and buffer a few response frames until the querier has
    /// received the response. Lookups, such as label lookups, have a separate limit of the same size.
    pub select_concurrency: usize,
    /// Maximum memory for the series that in-flight reads have selected: up to 16 bytes per series,
    /// and up to 512 KiB per partition for their samples. A read that would exceed it fails with 503,
    /// unless it is the only one or selects fewer than 900 series.
    pub max_inflight_read_bytes: ByteSize,
    /// Maximum backoff between shipping attempts while the bucket is unavailable. The backoff
    /// starts at 1s and doubles.
    pub ship_max_backoff: HumanDuration,
    /// Whether a graceful shutdown ships all partitions that the ingester leads. This delays the
    /// shutdown and creates small blocks. Partitions without another replica are shipped in any case,
    /// unless the bucket is inside the data directory.
    pub ship_on_shutdown: bool,
    /// Fraction of the disk in use at which writes are refused with 503, which senders retry.
    /// Writes are also refused below this level if there is not enough free space for the next seal
    /// and the largest block. A value of 1 reserves no space, so the disk can fill up until an
    /// operator must free space manually.
    pub disk_high_watermark: f64,
    /// Size of each WAL segment file.
    pub wal_segment_size: ByteSize,
    /// Maximum size of the appends queued for writing to the WAL. One tenant can use at most an
    /// eighth of it.
    pub wal_queue_size: ByteSize,
    /// Whether to write the WAL on the appending threads. Used by deterministic simulations.
    #[serde(skip)]
    pub wal_stepped: bool,
    /// Maximum total size of in-flight appends, including those waiting for the WAL queue. Further
    /// appends are refused with 503, which senders retry. One tenant can use at most seven eighths
    /// of it.
    pub max_inflight_append_bytes: ByteSize,
    /// How long followers wait without contact from a partition's leader before they elect a new
    /// one. Writes to the partition pause for slightly longer than this time.
    pub election_timeout: HumanDuration,
    /// Maximum amount of WAL kept after a seal so that replicas that were unavailable can catch up.
    /// At most an eighth of the disk is used. If a replica falls further behind, its partition
    /// moves to a new replica group, and the old group ships its samples early.
    pub wal_retention_size: ByteSize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            seal_interval: HumanDuration::from_secs(10 * 60),
            seal_memory_threshold: MemoryUse::OpenSamples.default_size(),
            max_series_memory: ByteSize(0),
            rollback_series_memory: None,
            ship_check_interval: HumanDuration::from_secs(10),
            cut_delay: HumanDuration::from_secs(10 * 60),
            cut_spread: HumanDuration::from_secs(20 * 60),
            late_cut_interval: HumanDuration::from_secs(2 * 60 * 60),
            shipped_retention: HumanDuration::from_secs(5 * 60),
            build_concurrency: 2,
            upload_concurrency: 8,
            select_concurrency: 128,
            max_inflight_read_bytes: MemoryUse::HeadReads.default_size(),
            ship_max_backoff: HumanDuration::from_secs(60),
            ship_on_shutdown: false,
            disk_high_watermark: 0.95,
            wal_segment_size: ByteSize(64 << 20),
            wal_queue_size: MemoryUse::WalQueue.default_size(),
            wal_stepped: false,
            max_inflight_append_bytes: MemoryUse::Appends.default_size(),
            election_timeout: HumanDuration(std::time::Duration::from_millis(500)),
            wal_retention_size: ByteSize(512 << 20),
        }
    }
}

impl Config {
    /// Validates the settings.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        let watermark = self.disk_high_watermark;
        if !(watermark > 0.0 && watermark <= 1.0) {
            return Err(format!(
                "ingester.disk_high_watermark must be greater than 0 and at most 1, got {watermark}"
            ));
        }
        let counts = [
            ("build_concurrency", self.build_concurrency),
            ("upload_concurrency", self.upload_concurrency),
            ("select_concurrency", self.select_concurrency),
        ];
        if let Some((name, _)) = counts.iter().find(|(_, count)| *count == 0) {
            return Err(format!("ingester.{name} must be at least 1"));
        }
        if !(32 << 10..u64::from(u32::MAX)).contains(&self.wal_segment_size.0) {
            let bytes = self.wal_segment_size.0;
            return Err(format!(
                "ingester.wal_segment_size must be at least 32KiB and less than 4GiB, got \
                 {bytes} bytes"
            ));
        }
        if self.wal_queue_size.0 == 0 {
            return Err("ingester.wal_queue_size must be greater than 0".to_owned());
        }
        if self.seal_memory_threshold.0 == 0 {
            return Err("ingester.seal_memory_threshold must be greater than 0".to_owned());
        }
        if self.max_inflight_append_bytes.0 == 0 {
            return Err("ingester.max_inflight_append_bytes must be greater than 0".to_owned());
        }
        if self.max_inflight_read_bytes.0 == 0 {
            return Err("ingester.max_inflight_read_bytes must be greater than 0".to_owned());
        }
        let intervals = [
            ("seal_interval", self.seal_interval),
            ("ship_check_interval", self.ship_check_interval),
            ("election_timeout", self.election_timeout),
        ];
        match intervals.iter().find(|(_, interval)| interval.0.is_zero()) {
            Some((name, _)) => Err(format!("ingester.{name} must be greater than 0")),
            None => Ok(()),
        }
    }
}
