//! A tree of memory limits. Its levels are the process, a use, a tenant and a request.
//!
//! A reservation is charged to a pool and all of its ancestors, or to none of them. It fails
//! immediately if a limit would be exceeded, and can be retried later.
//!
//! A *fair* pool may hold at most seven times as much memory as its parent still has free. A lone
//! tenant can therefore use seven eighths, and busy tenants converge to equal shares. This is the
//! dynamic threshold scheme of Choudhury and Hahne, IEEE/ACM Transactions on Networking 6(2), 1998.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Weak};

use parking_lot::Mutex;

use super::plan::Sharing;
use super::{Lease, MemoryUse, usable_memory};

/// Maximum ratio of a fair pool's memory to the free memory of its parent.
const FAIR_RATIO: u64 = 7;

/// A limit on the bytes that are reserved at the same time. Clones share the limit.
#[derive(Clone, Debug)]
pub struct MemoryPool(Arc<Node>);

#[derive(Debug)]
struct Node {
    parent: Option<MemoryPool>,
    limit: Limit,
    /// Bytes that this pool can reserve even if its parent is exhausted.
    guaranteed: u64,
    is_fair: bool,
    /// Whether the only lease of this pool may exceed the limit.
    admits_oversized: bool,
    used: AtomicU64,
    /// The limit of each tenant's pool.
    tenant_limit: Limit,
    tenants: Mutex<HashMap<Box<str>, Weak<Node>>>,
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    scope: &'static str,
    setting: &'static str,
    bytes: u64,
}

/// The error returned when a pool has too little free memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{requested} more bytes would exceed the {scope}'s limit of {limit} bytes, of which {used} are \
     in use ({setting})"
)]
pub struct PoolExhausted {
    /// The level of the limit: `process`, `tenant`, or the scope of [`MemoryPool::child`].
    pub scope: &'static str,
    /// The key of the setting that determines the limit.
    pub setting: &'static str,
    /// The limit in bytes. It is lower than the setting if other tenants or uses hold the rest.
    pub limit: u64,
    /// Bytes in use at this level.
    pub used: u64,
    /// Bytes requested.
    pub requested: u64,
}

static PROCESS: LazyLock<MemoryPool> = LazyLock::new(|| MemoryPool::new(usable_memory()));

impl Node {
    fn new(parent: Option<&MemoryPool>, limit: Limit) -> Self {
        Self {
            parent: parent.cloned(),
            limit,
            guaranteed: 0,
            is_fair: false,
            admits_oversized: false,
            used: AtomicU64::new(0),
            tenant_limit: Limit { scope: "tenant", ..limit },
            tenants: Mutex::default(),
        }
    }
}

impl MemoryPool {
    /// Creates a pool of `limit` bytes without a parent. Use this for the inside of a cache.
    pub fn new(limit: u64) -> Self {
        let limit = Limit { scope: "process", setting: "memory limit", bytes: limit };
        Self(Arc::new(Node::new(None, limit)))
    }

    /// Returns the pool of the whole process, whose limit is [`usable_memory`].
    pub fn process() -> &'static Self {
        &PROCESS
    }

    /// Creates the part of this pool for one use, with a limit of `limit` bytes.
    pub fn for_use(&self, purpose: MemoryUse, limit: u64) -> Self {
        Self(Arc::new(self.use_node(purpose, limit)))
    }

    /// Like [`Self::for_use`], but also limits each tenant by the given setting and bytes.
    pub fn with_tenant_limit(
        &self,
        purpose: MemoryUse,
        limit: u64,
        (setting, bytes): (&'static str, u64),
    ) -> Self {
        let tenant_limit = Limit { scope: "tenant", setting, bytes };
        Self(Arc::new(Node { tenant_limit, ..self.use_node(purpose, limit) }))
    }

    /// Creates the part of the process's pool for one use.
    pub fn of_process(purpose: MemoryUse, limit: u64) -> Self {
        Self::process().for_use(purpose, limit)
    }

    fn use_node(&self, purpose: MemoryUse, bytes: u64) -> Node {
        Node {
            guaranteed: purpose.guaranteed(bytes),
            admits_oversized: purpose.row().sharing == Sharing::Progressing,
            ..Node::new(Some(self), Limit { scope: "process", setting: purpose.setting(), bytes })
        }
    }

    /// Returns the fair share of a tenant. It exists only while it has a clone or a lease.
    pub fn tenant(&self, tenant: &str) -> Self {
        let mut tenants = self.0.tenants.lock();
        if let Some(node) = tenants.get(tenant).and_then(Weak::upgrade) {
            return Self(node);
        }
        if tenants.len() == tenants.capacity() {
            tenants.retain(|_, node| node.strong_count() > 0);
        }
        let node = Arc::new(Node { is_fair: true, ..Node::new(Some(self), self.0.tenant_limit) });
        tenants.insert(tenant.into(), Arc::downgrade(&node));
        Self(node)
    }

    /// Creates a part of this pool with a limit of `bytes`. Its errors name `scope` and `setting`.
    pub fn child(&self, scope: &'static str, setting: &'static str, bytes: u64) -> Self {
        Self(Arc::new(Node::new(Some(self), Limit { scope, setting, bytes })))
    }

    /// Creates a fair share of this pool for one request, with a limit of `bytes`.
    pub fn request(&self, bytes: u64) -> Self {
        let limit = Limit { scope: "request", bytes, ..self.0.limit };
        Self(Arc::new(Node { is_fair: true, ..Node::new(Some(self), limit) }))
    }

    /// Returns an empty lease.
    pub fn lease(&self) -> Lease {
        Lease::new(self.clone())
    }

    /// Reserves `bytes` until the returned lease is dropped.
    ///
    /// # Errors
    /// Fails under the same conditions as [`Lease::grow`].
    pub fn reserve(&self, bytes: u64) -> Result<Lease, PoolExhausted> {
        let lease = self.lease();
        lease.grow(bytes)?;
        Ok(lease)
    }

    /// Returns the configured limit in bytes.
    pub fn limit(&self) -> u64 {
        self.0.limit.bytes
    }

    /// Returns the bytes that this pool and its descendants hold.
    pub fn used(&self) -> u64 {
        self.0.used.load(Ordering::Relaxed)
    }

    /// Returns the bytes that can be reserved at the moment.
    pub fn free(&self) -> u64 {
        let used = self.used();
        let from_parent = self.0.parent.as_ref().map_or(u64::MAX, Self::free);
        self.capacity(used, from_parent).saturating_sub(used)
    }

    /// Returns the most that this pool may hold, if it holds `used` and its parent has `free`.
    fn capacity(&self, used: u64, free: u64) -> u64 {
        let reachable = used.saturating_add(free);
        let left_to_others = if self.0.is_fair { reachable / (FAIR_RATIO + 1) } else { 0 };
        (reachable - left_to_others).max(self.0.guaranteed).min(self.limit())
    }

    /// Charges `bytes` to this pool and its ancestors. `own` is the size of the requesting lease.
    pub(super) fn try_charge(&self, bytes: u64, own: u64) -> Result<(), PoolExhausted> {
        let result = self.try_charge_within_limits(bytes);
        let is_alone = |pool: &Self| pool.0.admits_oversized && pool.used() == own;
        let level = if self.0.is_fair { self.0.parent.as_ref() } else { Some(self) };
        if result.is_err() && level.is_some_and(is_alone) {
            self.charge(bytes);
            return Ok(());
        }
        result
    }

    fn try_charge_within_limits(&self, bytes: u64) -> Result<(), PoolExhausted> {
        let Node { parent, guaranteed, is_fair, used, limit, .. } = &*self.0;
        // The parent checks its own limit below, unless this pool is a fair share or has a guarantee.
        let deciding = parent.as_ref().filter(|_| *is_fair || *guaranteed > 0);
        let free = deciding.map_or(u64::MAX, Self::free);
        let add = |used: u64| used.checked_add(bytes).filter(|n| *n <= self.capacity(used, free));
        if let Err(used) = used.try_update(Ordering::Relaxed, Ordering::Relaxed, add) {
            let capacity = self.capacity(used, free);
            // If other tenants hold the rest, the setting of the parent is the one to raise.
            let cause = deciding.filter(|_| *is_fair && capacity < limit.bytes).unwrap_or(self);
            let (scope, setting) = (limit.scope, cause.0.limit.setting);
            return Err(PoolExhausted { scope, setting, limit: capacity, used, requested: bytes });
        }
        match parent {
            Some(parent) if *guaranteed > 0 => parent.charge(bytes),
            Some(parent) => parent.try_charge_within_limits(bytes).inspect_err(|_| {
                used.fetch_sub(bytes, Ordering::Relaxed);
            })?,
            None => {}
        }
        Ok(())
    }

    pub(super) fn charge(&self, bytes: u64) {
        for pool in self.with_ancestors() {
            pool.0.used.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    pub(super) fn release(&self, bytes: u64) {
        for pool in self.with_ancestors() {
            pool.0.used.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    pub(super) fn with_ancestors(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |pool| pool.0.parent.as_ref())
    }
}
