//! Settings with which a process cannot work if they are 0.
//!
//! Operators write 0 to disable a timeout or a limit. For these settings, 0 would instead fail every
//! request, return empty results or start a busy loop. A section that has its own `validate` method
//! checks further settings there.

use crate::Config;

impl Config {
    /// Returns an error that names the first of these settings that is 0.
    pub(super) fn reject_zeros(&self) -> Result<(), String> {
        let Self { server, bucket, rpc, distributor, querier, .. } = self;
        let reads = &querier.reads;
        let durations = [
            ("bucket.client.timeout", bucket.client.timeout),
            ("bucket.client.first_byte_timeout", bucket.client.first_byte_timeout),
            ("rpc.connect_timeout", rpc.connect_timeout),
            ("rpc.keepalive", rpc.keepalive),
            ("distributor.request_timeout", distributor.request_timeout),
            ("distributor.min_backoff", distributor.min_backoff),
            ("ingester.ship_max_backoff", self.ingester.ship_max_backoff),
            ("querier.lookback_delta", querier.lookback_delta),
            ("querier.default_evaluation_interval", querier.default_evaluation_interval),
            ("querier.timeout", querier.timeout),
            ("querier.reads.call_timeout", reads.call_timeout),
            ("compactor.interval", self.compactor.interval),
        ];
        let clusters = self.federation.clusters.iter();
        let clusters = clusters.map(|cluster| ("federation.clusters[].timeout", cluster.timeout));
        let sizes = [
            ("server.max_write_body", server.max_write_body),
            ("server.max_inflight_request_bytes", server.max_inflight_request_bytes),
            ("distributor.max_inflight_bytes", distributor.max_inflight_bytes),
            ("distributor.max_request_memory", distributor.max_request_memory),
            ("querier.reads.max_memory", reads.max_memory),
            ("querier.reads.max_memory_per_tenant", reads.max_memory_per_tenant),
            ("querier.reads.max_memory_per_query", reads.max_memory_per_query),
        ];
        let counts = [
            ("querier.max_outstanding_per_tenant", querier.max_outstanding_per_tenant),
            ("querier.reads.batch_samples", reads.batch_samples),
        ];
        let zero = (durations.into_iter().chain(clusters))
            .map(|(name, duration)| (name, duration.0.is_zero()))
            .chain(sizes.map(|(name, size)| (name, size.0 == 0)))
            .chain(counts.map(|(name, count)| (name, count == 0)))
            .find(|(_, is_zero)| *is_zero);
        zero.map_or(Ok(()), |(name, _)| Err(format!("{name} must be greater than 0")))
    }
}
