//! The memory and the CPU time that the public APIs spend on parsing requests
//! (docs/design/isolation.md).

use varve_model::{Error, ErrorKind, RequestMemory};
use varve_runtime::config::ByteSize;
use varve_runtime::cpu::CpuShare;
use varve_runtime::memory::{Lease, MemoryPool, MemoryUse};
use varve_runtime::{run_cpu_intensive, run_parser};

/// Bytes of each request that are not reserved from the pool. Ordinary queries need less, so a full
/// pool does not affect them.
const UNRESERVED_BYTES: usize = 128 << 10;
/// Maximum size of a write message that is decoded on a serving thread, in bytes.
const MAX_INLINE_MESSAGE: usize = 2 << 20;
/// Minimum default size of the pool. It admits a dashboard whose queries list thousands of pods.
const MIN_DEFAULT_SIZE: ByteSize = ByteSize(24 << 20);

/// The memory for the bodies, parameters, syntax trees and matchers of all requests other than
/// writes, and for the send buffers of responses. Clones share the memory.
#[derive(Clone, Debug)]
pub struct RequestPool(MemoryPool);

impl RequestPool {
    /// Creates a pool of the given size, the setting `server.max_inflight_request_bytes`.
    pub fn new(size: ByteSize) -> Self {
        Self(MemoryPool::of_process(MemoryUse::Requests, size.0))
    }

    /// Returns the default of `server.max_inflight_request_bytes`.
    pub fn default_size() -> ByteSize {
        ByteSize(MemoryUse::Requests.default_size().0.max(MIN_DEFAULT_SIZE.0))
    }

    /// Returns the maximum memory of one request in bytes. The rest remains for other tenants.
    pub fn request_limit(&self) -> usize {
        usize::try_from(self.0.limit() / 4 * 3).unwrap_or(usize::MAX)
    }

    /// Reserves `bytes` of the share of `tenant` until the lease is dropped.
    ///
    /// # Errors
    /// Returns `Unavailable` if the share is exhausted.
    pub fn reserve(&self, tenant: &str, bytes: usize) -> Result<Lease, Error> {
        let lease = self.0.tenant(tenant).lease();
        resize_lease(&lease, bytes)?;
        Ok(lease)
    }

    /// Returns whether more than half of the pool is in use.
    pub fn is_scarce(&self) -> bool {
        self.0.used() > self.0.limit() / 2
    }

    /// Returns an empty account for a request of `tenant`. Its charges fail with `Unavailable` while
    /// the tenant's share of the pool is exhausted.
    pub fn admit(&self, tenant: &str) -> RequestMemory {
        let (pool, tenant, mut lease) = (self.0.clone(), tenant.to_owned(), None);
        let setting = "three quarters of server.max_inflight_request_bytes";
        RequestMemory::new(self.request_limit(), setting, move |bytes| {
            match bytes.saturating_sub(UNRESERVED_BYTES) {
                0 => drop(lease.take()),
                bytes => {
                    resize_lease(lease.get_or_insert_with(|| pool.tenant(&tenant).lease()), bytes)?;
                }
            }
            Ok(())
        })
    }
}

impl Default for RequestPool {
    fn default() -> Self {
        Self::new(Self::default_size())
    }
}

/// Sets the size of the lease behind a [`RequestMemory`].
///
/// # Errors
/// Returns `Unavailable` if the lease cannot grow.
pub fn resize_lease(lease: &Lease, bytes: usize) -> Result<(), Error> {
    let Some(more @ 1..) = (bytes as u64).checked_sub(lease.bytes()) else {
        lease.set(bytes as u64);
        return Ok(());
    };
    lease.grow(more).map_err(|error| {
        Error::new(ErrorKind::Unavailable, format!("too many in-flight requests: {error}"))
    })
}

/// Runs `decode`, whose CPU time is proportional to a message of `size` bytes. A large message is
/// decoded without delaying other tasks, and tenants take turns.
pub async fn decode_message<T>(tenant: &str, size: usize, decode: impl FnOnce() -> T) -> T {
    if size > MAX_INLINE_MESSAGE {
        return run_cpu_intensive(tenant, decode).await;
    }
    let share = CpuShare::of(tenant);
    share.turn().await;
    share.run(decode)
}

/// Runs `parse`, which must charge the account that it receives. Large input is parsed without
/// delaying other tasks, and tenants take turns. `parse` may run twice.
///
/// # Errors
/// Returns the error of a failed charge, in place of the result of `parse`.
pub async fn parse_request<T>(
    tenant: &str,
    memory: &RequestMemory,
    parse: impl Fn(&RequestMemory) -> T,
) -> Result<T, Error> {
    if let Some(parsed) = memory.run_if_small(&parse) {
        return memory.check().map(|()| parsed);
    }
    let parsed = run_parser(tenant, || parse(memory)).await;
    memory.shrink_to_fit();
    memory.check().map(|()| parsed)
}
