//! The division of the process's memory among its roles.

use std::cell::Cell;

use super::limit::{assumed_memory, without_baseline};
use crate::config::ByteSize;

/// A purpose for which a process uses memory that grows with the data or the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryUse {
    /// The series in the heads: their labels, index and metadata.
    Series,
    /// The samples that are not sealed yet.
    OpenSamples,
    /// The appends that an ingester has not written to its log yet.
    Appends,
    /// The entries that wait to be written to the WAL.
    WalQueue,
    /// The series that in-flight reads of the heads have selected.
    HeadReads,
    /// The in-flight write requests of a distributor.
    Writes,
    /// The series references that a distributor caches.
    ReferenceCache,
    /// The bodies and parsed parameters of all other requests.
    Requests,
    /// The data that running queries hold.
    Queries,
    /// The cached results of range queries.
    ResultsCache,
    /// The label sets that a querier remembers for recent selectors.
    SeriesCache,
    /// The active alerts of a ruler.
    Alerts,
    /// The alerts in the queues of all Alertmanagers. The limit is [`FULL_ALERT_QUEUES`] times the
    /// setting.
    AlertQueues,
    /// The labels of the series that recording rules have last written.
    RuleOutput,
    /// The blocks that a store-gateway is reading.
    BlockReads,
    /// The cached footers, pages and labels of blocks.
    ReaderCache,
    /// The cached ranges of block files.
    FileCache,
    /// The cached leaves of catalogs.
    CatalogCache,
    /// The read buffers of compactions.
    Compactions,
}

/// How a use shares memory with the other uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    /// The component enforces its limit itself, and the whole limit is reserved.
    Fixed,
    /// The whole limit is guaranteed. Other uses borrow the unused part.
    Lending,
    /// A quarter of the limit is guaranteed, and the rest is borrowed.
    Borrowing,
    /// Half of the limit is guaranteed, and the rest is borrowed. A single request may exceed the
    /// limit, so that it can make progress.
    Progressing,
}

/// One row of the plan.
pub(super) struct Row {
    setting: &'static str,
    /// The default limit, in 125ths of the memory of a process that runs all roles.
    parts: u64,
    pub(super) sharing: Sharing,
    roles: &'static [&'static str],
}

/// Ratio of the memory of all Alertmanager queues to the memory of one queue. Each replica of an
/// Alertmanager cluster needs its own copy of the alerts, and a cluster usually has three replicas.
pub const FULL_ALERT_QUEUES: u64 = 3;

/// The sum of the [planned](MemoryUse::planned) parts of all uses.
const ALL_PARTS: u64 = 125;
/// Minimum number of parts into which the memory is divided. In a process with few uses, the rest
/// remains for the allocator and for memory that no pool counts.
const MIN_PARTS: u64 = 50;

thread_local! {
    static PARTS: Cell<u64> = const { Cell::new(ALL_PARTS) };
    static ASSUMED_MEMORY: Cell<Option<u64>> = const { Cell::new(None) };
}

impl MemoryUse {
    /// All uses.
    pub const ALL: [Self; 19] = [
        Self::Series,
        Self::OpenSamples,
        Self::Appends,
        Self::WalQueue,
        Self::HeadReads,
        Self::Writes,
        Self::ReferenceCache,
        Self::Requests,
        Self::Queries,
        Self::ResultsCache,
        Self::SeriesCache,
        Self::Alerts,
        Self::AlertQueues,
        Self::RuleOutput,
        Self::BlockReads,
        Self::ReaderCache,
        Self::FileCache,
        Self::CatalogCache,
        Self::Compactions,
    ];

    #[rustfmt::skip]
    pub(super) fn row(self) -> Row {
        use Sharing::{Borrowing, Fixed, Lending, Progressing};
        const INGESTER: &[&str] = &["ingester"];
        const WRITERS: &[&str] = &["distributor", "ruler"];
        const QUERIERS: &[&str] = &["querier", "ruler"];
        const GATEWAY: &[&str] = &["store-gateway"];
        const READERS: &[&str] = &["ingester", "querier", "store-gateway", "compactor", "ruler"];
        let (setting, parts, sharing, roles): (_, _, _, &[&str]) = match self {
            Self::Series         => ("ingester.max_series_memory",         49, Lending,     INGESTER),
            Self::OpenSamples    => ("ingester.seal_memory_threshold",      8, Lending,     INGESTER),
            Self::Appends        => ("ingester.max_inflight_append_bytes",  4, Progressing, INGESTER),
            Self::WalQueue       => ("ingester.wal_queue_size",             1, Fixed,       INGESTER),
            Self::HeadReads      => ("ingester.max_inflight_read_bytes",    8, Progressing, INGESTER),
            Self::Writes         => ("distributor.max_inflight_bytes",      8, Progressing, WRITERS),
            Self::ReferenceCache => ("distributor.reference_cache_size",    6, Fixed,       WRITERS),
            Self::Requests       => ("server.max_inflight_request_bytes",   4, Progressing, QUERIERS),
            Self::Queries        => ("querier.reads.max_memory",           32, Borrowing,   QUERIERS),
            Self::ResultsCache   => ("querier.results_cache_size",          1, Fixed,       QUERIERS),
            Self::SeriesCache    => ("querier.reads.series_cache_size",     1, Fixed,       QUERIERS),
            Self::Alerts         => ("ruler.max_alert_memory",              2, Lending,     &["ruler"]),
            Self::AlertQueues    => ("ruler.max_alert_memory",              6, Lending,     &["ruler"]),
            Self::RuleOutput     => ("ruler.max_output_memory",             2, Lending,     &["ruler"]),
            Self::BlockReads     => ("store_gateway.max_inflight_bytes",    8, Borrowing,   GATEWAY),
            Self::ReaderCache    => ("store_gateway.reader_cache_size",     4, Fixed,       GATEWAY),
            Self::FileCache      => ("store_gateway.cache.memory_size",     4, Fixed,       GATEWAY),
            Self::CatalogCache   => ("catalog.leaf_cache_size",             1, Fixed,       READERS),
            Self::Compactions    => ("compactor.max_buffer_memory",        16, Borrowing,   &["compactor"]),
        };
        Row { setting, parts, sharing, roles }
    }

    /// Returns the key of the setting that limits this use.
    pub fn setting(self) -> &'static str {
        self.row().setting
    }

    /// Returns whether a process with the given roles has this use.
    pub fn applies_to(self, roles: &[&str]) -> bool {
        self.row().roles.iter().any(|role| roles.contains(role))
    }

    /// Returns whether the component enforces the limit without the pool, as a cache does.
    pub fn is_fixed(self) -> bool {
        self.row().sharing == Sharing::Fixed
    }

    /// Returns the part of `limit` that is available whatever the other uses hold.
    pub fn guaranteed(self, limit: u64) -> u64 {
        let is_borrowing = self.row().sharing == Sharing::Borrowing;
        if is_borrowing { limit / 4 } else { self.planned(limit) }
    }

    /// Returns the part of `limit` that the default sizes leave for this use. The series may take the
    /// amount by which it exceeds the guarantee.
    pub fn planned(self, limit: u64) -> u64 {
        match self.row().sharing {
            Sharing::Fixed | Sharing::Lending => limit,
            Sharing::Borrowing | Sharing::Progressing => limit / 2,
        }
    }

    /// Returns the default limit. It scales with [`default_memory`], and with the roles given to
    /// [`with_roles`]. With all roles and 8 GiB, one part of the plan is 64 MiB.
    pub fn default_size(self) -> ByteSize {
        let part_kib = default_memory().0 / PARTS.get() / 1024;
        ByteSize(part_kib * 1024 * self.row().parts)
    }
}

/// Returns the memory that the default sizes divide: the container's limit, or else the machine's
/// memory up to 8 GiB, minus the memory of an idle process.
pub fn default_memory() -> ByteSize {
    ByteSize(without_baseline(ASSUMED_MEMORY.get().unwrap_or_else(assumed_memory)))
}

/// Calls `f` with the default sizes of a process that runs only the given roles.
pub fn with_roles<T>(roles: &[&str], f: impl FnOnce() -> T) -> T {
    let uses = MemoryUse::ALL.into_iter().filter(|purpose| purpose.applies_to(roles));
    let parts: u64 = uses.map(|purpose| purpose.planned(purpose.row().parts)).sum();
    let previous = PARTS.replace(parts.max(MIN_PARTS));
    let result = f();
    PARTS.set(previous);
    result
}

/// Calls `f` with the default sizes of a process that has the given memory. This makes the
/// configuration reference independent of the machine that generates it.
#[cfg(feature = "schema")]
pub fn with_assumed_memory<T>(memory: ByteSize, f: impl FnOnce() -> T) -> T {
    let previous = ASSUMED_MEMORY.replace(Some(memory.0));
    let result = f();
    ASSUMED_MEMORY.set(previous);
    result
}
