//! Keeps the series of every replica within its node's `ingester.max_series_memory`
//! (docs/design/isolation.md).
//!
//! A follower must apply all entries, so the leader decides for all replicas. Each ingester reports
//! its limit and the size of its replicas to its peers. For the groups that both nodes host, a leader
//! uses its own sizes, which a lagging or stopped follower will reach later.

mod baselines;
mod early_ship;
mod grant;
mod monitor;
mod peer_report;
mod policy;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use prometheus::{Gauge, Registry};
use tokio::time::Instant;
use varve_cluster::Address;
use varve_model::{TenantId, format};
use varve_runtime::memory::{MemoryPool, MemoryUse};
use varve_wire::v1::SeriesMemoryReport;

use self::baselines::TenantSizes;
pub(crate) use self::early_ship::EarlyShipment;
pub(crate) use self::grant::ReplicaMemory;
use self::peer_report::PeerReport;
use crate::Config;

/// The state of an ingester's series memory.
pub(crate) struct SeriesMemoryState {
    /// The pool to which the heads charge their series.
    pub(crate) pool: MemoryPool,
    /// See [`Config::rollback_series_memory`].
    rollback_limit: Option<u64>,
    /// The result of [`Self::spare_for_samples`] at the last report.
    spare: AtomicU64,
    /// The grants whose batches are not applied yet, by tenant. Locked while a grant is decided.
    pending: Mutex<MemoryPool>,
    /// The latest report of each peer, by address.
    peers: Mutex<HashMap<Address, PeerReport>>,
    baselines: Mutex<TenantSizes>,
    baselines_path: PathBuf,
    /// The time and the description of each tenant's last refusal.
    refusals: Mutex<BTreeMap<TenantId, (Instant, String)>>,
    used: Gauge,
    threshold: Gauge,
}

impl SeriesMemoryState {
    pub(crate) fn new(
        config: &Config,
        dir: &Path,
        registry: &Registry,
    ) -> prometheus::Result<Self> {
        let used = Gauge::new(
            "varve_ingester_series_memory_bytes",
            "Estimated peak memory of the series in the replicas that accept appends, in bytes.",
        )?;
        let threshold = Gauge::new(
            "varve_ingester_series_memory_threshold_bytes",
            "Series memory from which new series of the tenants that have grown are refused, in bytes.",
        )?;
        registry.register(Box::new(used.clone()))?;
        registry.register(Box::new(threshold.clone()))?;
        let limit = match config.max_series_memory.0 {
            0 => MemoryPool::process().limit(),
            limit => limit,
        };
        Ok(Self {
            pool: MemoryPool::of_process(MemoryUse::Series, limit),
            rollback_limit: config.rollback_series_memory,
            spare: AtomicU64::new(0),
            pending: Mutex::new(MemoryPool::new(u64::MAX)),
            peers: Mutex::default(),
            baselines: Mutex::default(),
            baselines_path: dir.join("series-baselines"),
            refusals: Mutex::default(),
            used,
            threshold,
        })
    }

    /// Creates the part of the pool for the stale markers that wait for the other server of an HA pair.
    /// It is a quarter of the reserve, so that the markers cannot block new series.
    pub(crate) fn marker_pool(&self) -> MemoryPool {
        self.pool.child("stale marker pool", MemoryUse::Series.setting(), self.pool.limit() / 12)
    }

    /// Returns the limit in the current cluster format, in bytes.
    fn limit(&self) -> u64 {
        let is_reversible = format::active() < format::COMPACT_SERIES;
        self.rollback_limit.filter(|_| is_reversible).unwrap_or_else(|| self.pool.limit())
    }

    /// Returns the series memory that the open samples may use on this node and on its peers, in bytes.
    pub(crate) fn spare_for_samples(&self) -> u64 {
        self.spare.load(Ordering::Relaxed)
    }

    /// Stores the report of a peer.
    pub(crate) fn receive(&self, report: SeriesMemoryReport) {
        if let Ok(address) = report.address.parse() {
            self.peers.lock().insert(address, PeerReport::new(report));
        }
    }

    /// Returns by how much a tenant of the given size exceeds its baseline.
    fn growth(&self, tenant: &TenantId, size: u64) -> u64 {
        size.saturating_sub(self.baselines.lock().get(tenant).copied().unwrap_or(0))
    }
}
