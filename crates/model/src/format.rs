//! The cluster format: one number that selects the version of all stored and shared data.
//!
//! Encoders call [`Data::write_version`], which follows the format in the cluster table. Decoders
//! accept every version that the build supports, because another node may adopt a raised format
//! first. A process belongs to one cluster, so its format is global. `docs/formats/cluster.md`
//! describes how to add a format.

use std::sync::atomic::{AtomicU32, Ordering};

/// The cluster format of release 0.1.0, which every later release reads. Older data is rejected.
pub const FIRST: u32 = 4;
/// The oldest cluster format that this build can write.
pub const OLDEST: u32 = 4;
/// The newest cluster format of the previous minor release. A build that lacks this format cannot be
/// in one cluster with this build, even if the cluster has an older format.
pub const PREVIOUS_RELEASE: u32 = 5;
/// The first cluster format in which each hash range of a day commits its own rollups. It changes no
/// layout, but excludes release 0.1.0, whose compactor can hide a missing hash range.
pub const RANGE_ROLLUPS: u32 = 5;
/// The first cluster format with imported rollups, which release 0.1.0 would mistake for its own.
pub const IMPORTED_ROLLUPS: u32 = 5;
/// The first cluster format in which seals write an index file, and in which an ingester accepts more
/// series than release 0.2.0 could replay in the same memory.
pub const COMPACT_SERIES: u32 = 6;
/// The first cluster format in which all queriers record every kind of read. It changes no layout,
/// but excludes release 0.2.0, which omits list requests and the inputs of `info`.
pub const COMPLETE_QUERY_RECORD: u32 = 6;
/// The first cluster format in which log entries and seals can have the stale markers that HA
/// deduplication has dropped. Release 0.2.0 would reject such entries and seals.
pub const DURABLE_MARKERS: u32 = 6;
/// The newest cluster format of this release.
pub const NEWEST: u32 = 6;
/// A format for upgrade tests, which raises the version of all data and changes no layout.
pub const TEST: u32 = NEWEST + 1;

static SUPPORTED: AtomicU32 = AtomicU32::new(NEWEST);
static ACTIVE: AtomicU32 = AtomicU32::new(OLDEST);

/// Returns the newest cluster format that this process can read and write.
#[inline]
pub fn supported() -> u32 {
    SUPPORTED.load(Ordering::Relaxed)
}

/// Returns the cluster format that this process writes. It is [`OLDEST`] until [`activate`] is
/// called.
#[inline]
pub fn active() -> u32 {
    ACTIVE.load(Ordering::Relaxed)
}

/// Makes all encoders of this process write `format`, which must come from the cluster table. The
/// active format never decreases, and never exceeds [`supported`].
pub fn activate(format: u32) {
    ACTIVE.fetch_max(format.min(supported()), Ordering::Relaxed);
}

/// Makes this process act as a later release that supports [`TEST`]. Only a failpoint calls this
/// function, so a release build cannot enable the format.
pub fn support_test_format() {
    SUPPORTED.store(TEST, Ordering::Relaxed);
}

/// A kind of data that has its own version number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// A write batch.
    Batch,
    /// The payload of a log entry, and the effect of applying it.
    LogEntry,
    /// A column of a chunk.
    Chunk,
    /// A block.
    Block,
    /// An object of a catalog.
    Catalog,
    /// A group of metrics from the Pushgateway API.
    PushedGroup,
    /// A record of a tenant's deletion.
    TenantDeletion,
    /// A segment file of the WAL.
    WalSegment,
    /// The manifest of a seal.
    SealManifest,
    /// A series file of a seal.
    SealSeries,
    /// A chunk file of a seal.
    SealChunks,
    /// The index file of a seal, which exists from [`COMPACT_SERIES`] on.
    SealIndex,
}

impl Data {
    /// All kinds of data.
    pub const ALL: [Self; 12] = [
        Self::Batch,
        Self::LogEntry,
        Self::Chunk,
        Self::Block,
        Self::Catalog,
        Self::PushedGroup,
        Self::TenantDeletion,
        Self::WalSegment,
        Self::SealManifest,
        Self::SealSeries,
        Self::SealChunks,
        Self::SealIndex,
    ];

    /// Returns the version of this data in a cluster format from [`FIRST`] to [`TEST`].
    #[inline]
    pub fn version_in(self, format: u32) -> u8 {
        let released = match self {
            Self::Block => 4,
            Self::Catalog | Self::SealChunks => 3,
            Self::SealSeries => 2,
            Self::Batch
            | Self::LogEntry
            | Self::Chunk
            | Self::PushedGroup
            | Self::TenantDeletion
            | Self::WalSegment
            | Self::SealManifest
            | Self::SealIndex => 1,
        };
        released + u8::from(format == TEST)
    }

    /// Returns the version to write, which all nodes of the cluster can read. The result can rise
    /// at any time, so call this method once for each object.
    #[inline]
    pub fn write_version(self) -> u8 {
        self.version_in(active())
    }

    /// Returns the oldest version that this process can read.
    #[inline]
    pub fn oldest_version(self) -> u8 {
        self.version_in(FIRST)
    }

    /// Returns the newest version that this process can read.
    #[inline]
    pub fn newest_version(self) -> u8 {
        self.version_in(supported())
    }

    /// Returns whether this process can read `version`.
    #[inline]
    pub fn can_read(self, version: impl Into<u32>) -> bool {
        self.check_version(version).is_ok()
    }

    /// Checks that this process can read `version`.
    ///
    /// # Errors
    /// Fails if the version is too old or too new.
    #[inline]
    pub fn check_version(self, version: impl Into<u32>) -> Result<(), UnsupportedFormat> {
        let (oldest, newest) = (self.oldest_version().into(), self.newest_version().into());
        match version.into() {
            found if found < oldest => Err(UnsupportedFormat::TooOld { found, oldest }),
            found if found > newest => Err(UnsupportedFormat::TooNew { found, newest }),
            _ => Ok(()),
        }
    }
}

/// The reason why this build cannot read intact data. Callers must not treat such data as damaged,
/// because damaged data is quarantined or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedFormat {
    /// The version predates the first release.
    #[error("format {found} predates release 0.1.0; the oldest supported format is {oldest}")]
    TooOld {
        /// The version of the data.
        found: u32,
        /// The oldest version that this build reads.
        oldest: u32,
    },
    /// The version belongs to a later release.
    #[error("format {found} requires a newer build; the newest supported format is {newest}")]
    TooNew {
        /// The version of the data.
        found: u32,
        /// The newest version that this build reads.
        newest: u32,
    },
}
