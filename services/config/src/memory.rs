//! The division of the process's memory according to its settings.

use varve_runtime::config::ByteSize;
use varve_runtime::memory::{FULL_ALERT_QUEUES, MemoryUse, usable_memory};

use crate::Config;

/// Divisor for the share of the memory that series get even if the other settings leave less.
const MIN_SERIES_SHARE_DIVISOR: u64 = 4;

impl Config {
    /// Returns the names of the roles of this process.
    pub fn role_names(&self) -> Vec<&'static str> {
        self.roles.iter().map(|role| role.name()).collect()
    }

    /// Returns the configured limit of one use, in bytes.
    pub fn memory_limit_of(&self, purpose: MemoryUse) -> u64 {
        let Self { distributor, ingester, querier, store_gateway: gateway, .. } = self;
        let limit = match purpose {
            MemoryUse::Series => ingester.max_series_memory,
            MemoryUse::OpenSamples => ingester.seal_memory_threshold,
            MemoryUse::Appends => ingester.max_inflight_append_bytes,
            MemoryUse::WalQueue => ingester.wal_queue_size,
            MemoryUse::HeadReads => ingester.max_inflight_read_bytes,
            MemoryUse::Writes => distributor.max_inflight_bytes,
            MemoryUse::ReferenceCache => distributor.reference_cache_size,
            MemoryUse::Requests => self.server.max_inflight_request_bytes,
            MemoryUse::Queries => querier.reads.max_memory,
            MemoryUse::ResultsCache => querier.results_cache_size,
            MemoryUse::SeriesCache => querier.reads.series_cache_size,
            MemoryUse::Alerts => self.ruler.max_alert_memory,
            MemoryUse::AlertQueues => {
                ByteSize(FULL_ALERT_QUEUES.saturating_mul(self.ruler.max_alert_memory.0))
            }
            MemoryUse::RuleOutput => self.ruler.max_output_memory,
            MemoryUse::BlockReads => gateway.max_inflight_bytes,
            MemoryUse::ReaderCache => gateway.reader_cache_size,
            MemoryUse::FileCache => gateway.cache.memory_size,
            MemoryUse::CatalogCache => self.catalog.leaf_cache_size,
            MemoryUse::Compactions => self.compactor.max_buffer_memory,
        };
        limit.0
    }

    /// Returns the bytes that are guaranteed to the included uses of this process's roles.
    pub fn guaranteed_memory(&self, is_included: impl Fn(MemoryUse) -> bool) -> u64 {
        self.sum_of_uses(is_included, MemoryUse::guaranteed)
    }

    fn sum_of_uses(
        &self,
        is_included: impl Fn(MemoryUse) -> bool,
        part: fn(MemoryUse, u64) -> u64,
    ) -> u64 {
        let roles = self.role_names();
        let uses = MemoryUse::ALL.into_iter().filter(|u| u.applies_to(&roles) && is_included(*u));
        uses.map(|u| part(u, self.memory_limit_of(u))).fold(0, u64::saturating_add)
    }

    /// Gives the series the memory that no other use needs, unless their limit is set. Returns a
    /// warning if the settings guarantee more memory than the process has.
    pub fn divide_memory(&mut self) -> Option<String> {
        let usable = usable_memory();
        if self.ingester.max_series_memory.0 == 0 {
            let [limit, rollback_limit] = [MemoryUse::guaranteed, MemoryUse::planned].map(|part| {
                let others = self.sum_of_uses(|purpose| purpose != MemoryUse::Series, part);
                usable.saturating_sub(others).max(usable / MIN_SERIES_SHARE_DIVISOR) >> 20 << 20
            });
            self.ingester.max_series_memory = ByteSize(limit);
            self.ingester.rollback_series_memory = Some(rollback_limit);
        }
        let guaranteed = self.guaranteed_memory(|_| true);
        (guaranteed > usable).then(|| {
            format!(
                "the memory settings guarantee {} MiB in total, but only {} MiB of the memory limit \
                 are usable, so the process can run out of memory; lower the settings or raise the \
                 limit",
                guaranteed >> 20,
                usable >> 20
            )
        })
    }
}
