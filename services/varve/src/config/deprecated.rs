//! The table of renamed configuration keys. Configuration files and limits files that use an old
//! key still load, with a warning.

use varve_runtime::config::{Conversion, DeprecatedKey};

const MILLISECONDS: Conversion = Conversion::AppendUnit("ms");
const SECONDS: Conversion = Conversion::AppendUnit("s");
const STATUS: Conversion = Conversion::BoolToNumber { if_true: 429, if_false: 503 };

/// All deprecated keys. Old sizes need no conversion, because a bare number still means bytes.
pub(crate) const DEPRECATED_KEYS: &[DeprecatedKey] = &[
    renamed("server", "advertise", "advertise_address"),
    converted("bucket.client", "timeout_seconds", "timeout", SECONDS),
    converted("bucket.client", "retry_pause_ms", "min_backoff", MILLISECONDS),
    converted("bucket.client", "retry_max_pause_ms", "max_backoff", MILLISECONDS),
    renamed("bucket.client", "part_bytes", "part_size"),
    converted("catalog", "fresh_ms", "max_staleness", MILLISECONDS),
    converted("catalog", "pin_ms", "max_pin_duration", MILLISECONDS),
    converted("catalog", "grace_ms", "deletion_delay", MILLISECONDS),
    converted("catalog", "orphan_ms", "orphan_min_age", MILLISECONDS),
    converted("catalog", "commit_ms", "commit_timeout", MILLISECONDS),
    converted("catalog", "cut_memory_ms", "commit_dedup_window", MILLISECONDS),
    renamed("catalog", "leaf_cache_bytes", "leaf_cache_size"),
    renamed("cluster", "replication", "replication_factor"),
    converted("limits.inline.defaults", "ingestion_rate_drops", "rate_limit_status_code", STATUS),
    converted("limits.inline.tenants.*", "ingestion_rate_drops", "rate_limit_status_code", STATUS),
    renamed("distributor", "retry_backoff", "min_backoff"),
    renamed("distributor", "reference_cache", "reference_cache_size"),
    renamed("distributor", "inflight", "max_inflight_bytes"),
    renamed("ingester", "seal_memory", "seal_memory_threshold"),
    renamed("ingester", "hold", "shipped_retention"),
    renamed("ingester", "disk_high_water", "disk_high_watermark"),
    renamed("ingester", "log_segment", "wal_segment_size"),
    renamed("ingester", "log_queue", "wal_queue_size"),
    renamed("ingester", "retained_log", "wal_retention_size"),
    renamed("ingester", "append_room", "max_inflight_append_bytes"),
    renamed("querier", "answer_cache", "results_cache_size"),
    renamed("querier", "remote_read_frame", "remote_read_frame_size"),
    renamed("federation", "value", "label_value"),
    renamed("federation.clusters[]", "value", "label_value"),
    renamed("federation.clusters[]", "deadline", "timeout"),
    renamed("store_gateway.cache", "memory_bytes", "memory_size"),
    renamed("store_gateway.cache", "disk_bytes", "disk_size"),
    renamed("store_gateway.cache", "page_bytes", "page_size"),
    renamed("store_gateway.cache", "fetch_bytes", "max_fetch_size"),
    renamed("store_gateway", "reader_memory", "reader_cache_size"),
    renamed("compactor", "concurrency", "tenant_concurrency"),
    renamed("compactor", "compactions", "compaction_concurrency"),
    renamed("ruler", "catch_up", "catch_up_window"),
    renamed("ruler", "silent_after", "sender_down_after"),
    renamed("ruler", "flood_series", "series_growth_threshold"),
];

const fn renamed(section: &'static str, old: &'static str, new: &'static str) -> DeprecatedKey {
    converted(section, old, new, Conversion::Unchanged)
}

const fn converted(
    section: &'static str,
    old: &'static str,
    new: &'static str,
    conversion: Conversion,
) -> DeprecatedKey {
    DeprecatedKey { section, old, new, conversion }
}
