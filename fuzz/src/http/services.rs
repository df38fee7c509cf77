//! Services for the router that fail every call, so that a request ends after it has been decoded.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use varve_api::{Delivery, Services};
use varve_model::{Deletion, Error, ErrorKind, Labels, Matcher, Metadata, TenantId, TimeRange};
use varve_promql::engine::EngineOptions;
use varve_promql::explain::PlanNode;
use varve_promql::value::{QueryValue, ReadEstimate};
use varve_runtime::ManualClock;
use varve_service::{
    Admin, Admission, Batches, BlockSummary, Cardinality, CardinalityQuery, ClusterOptions,
    CompactionReport, DeletionReceipt, InstantQuery, LabelNamesCardinality, LabelValuesCardinality,
    MemoryUsage, MetadataQuery, Querier, QueryLimits, QueryResponse, RangeQuery, ReadLimits,
    SamplesQuery, SeriesExemplars, SeriesQuery, SeriesStream, Settings, StorageUsage,
    UnusedMetrics, UnusedMetricsQuery, UsageQuery, WriteFailure, WriteResult, Writer,
};
use varve_wire::remote_write::RawRequest;
use varve_wire::v1::{ClusterResources, ClusterStatus, QueryActivity, Sender, SenderGaps};

/// Maximum size of a write request in bytes, before and after decompression.
const MAX_BODY: usize = 1 << 20;

pub(super) fn services() -> Services {
    let registry = prometheus::Registry::new();
    let delivery =
        Delivery::new(Duration::from_secs(60), &registry).expect("the registry is empty");
    Services {
        writer: Some(Arc::new(OnceLock::from(Arc::new(Stub) as Arc<dyn Writer>))),
        querier: Some(Arc::new(OnceLock::from(Arc::new(Stub) as Arc<dyn Querier>))),
        rules: None,
        pushes: None,
        senders: None,
        tenants: Arc::default(),
        tenant_registry: Arc::default(),
        admin: Arc::new(Stub),
        registry,
        clock: Arc::new(ManualClock::new(1_800_000_000_000)),
        build: Default::default(),
        process: Default::default(),
        federation_label: None,
        external_periods: None,
        max_write_body: MAX_BODY,
        requests: Default::default(),
        delivery,
        tenant_header: Default::default(),
        tenant_from_basic_auth: true,
        access: varve_auth::AccessPolicy::new(None, Default::default(), true).expect("no files"),
        path_prefix: "/varve".to_owned(),
        cors_origins: Vec::new(),
        allowed_hosts: Vec::new(),
        trusted_proxies: Vec::new(),
    }
}

struct Stub;

fn unavailable() -> Error {
    Error::new(ErrorKind::Unavailable, "the service is a stub")
}

/// Implements a trait for [`Stub`]. The async methods after `failing` return an error.
macro_rules! stub {
    (impl $trait:ident { $($item:tt)* } failing { $($name:ident($($arg:ty),*) -> $ok:ty;)* }) => {
        #[async_trait]
        impl $trait for Stub {
            $($item)*
            $(async fn $name(&self, $(_: $arg),*) -> Result<$ok, Error> {
                Err(unavailable())
            })*
        }
    };
}

stub! {
    impl Querier {
        fn engine_options(&self) -> EngineOptions {
            EngineOptions { query_cost: true, ..EngineOptions::default() }
        }

        fn query_limits(&self, _: &TenantId) -> QueryLimits {
            QueryLimits::default()
        }

        fn read_limits(&self) -> ReadLimits {
            ReadLimits { max_samples: 1000, frame_bytes: 1000 }
        }
    }
    failing {
        instant(TenantId, InstantQuery) -> QueryResponse<QueryValue>;
        range(TenantId, RangeQuery) -> QueryResponse<QueryValue>;
        explain(TenantId, RangeQuery) -> QueryResponse<PlanNode>;
        cost(TenantId, RangeQuery) -> QueryResponse<ReadEstimate>;
        read(TenantId, SamplesQuery) -> SeriesStream;
        exemplars(TenantId, Vec<Vec<Matcher>>, TimeRange, ClusterOptions)
            -> QueryResponse<Vec<SeriesExemplars>>;
        series(TenantId, SeriesQuery) -> QueryResponse<Batches<Labels>>;
        labels(TenantId, SeriesQuery) -> QueryResponse<Batches<String>>;
        label_values(TenantId, String, SeriesQuery) -> QueryResponse<Batches<String>>;
        blocks(TenantId) -> QueryResponse<Vec<BlockSummary>>;
        cardinality(TenantId, usize) -> QueryResponse<Cardinality>;
        label_names_cardinality(TenantId, CardinalityQuery) -> QueryResponse<LabelNamesCardinality>;
        label_values_cardinality(TenantId, Vec<String>, CardinalityQuery)
            -> QueryResponse<LabelValuesCardinality>;
        active_series(TenantId, Vec<Matcher>, TimeRange) -> QueryResponse<Batches<Labels>>;
        usage(TenantId, UsageQuery) -> QueryResponse<StorageUsage>;
        metadata(TenantId, MetadataQuery) -> QueryResponse<BTreeMap<String, Vec<Metadata>>>;
    }
}

stub! {
    impl Admin {
        async fn ready(&self) -> Result<Option<String>, String> {
            Ok(None)
        }

        fn config_yaml(&self) -> String {
            String::new()
        }

        fn memory(&self) -> MemoryUsage {
            MemoryUsage::default()
        }

        fn settings(&self, _: &TenantId) -> Settings {
            Settings {
                retention: Duration::ZERO,
                retention_size: 0,
                lookback: Duration::from_secs(300),
                metadata_default_range: Some(Duration::from_secs(3600)),
                timeout: Duration::from_secs(120),
                max_concurrent: 1,
                max_samples: 1000,
                read_max_samples: 1000,
                read_frame: 1000,
                admin_api: true,
                otlp_deltas: false,
                features: Vec::new(),
                data_dir: String::new(),
                listen: ([127, 0, 0, 1], 0).into(),
            }
        }
    }
    failing {
        cpu_profile(Duration) -> Vec<u8>;
        ship() -> Vec<String>;
        compact(Option<TenantId>, bool) -> Vec<CompactionReport>;
        delete_series(TenantId, Vec<Vec<Matcher>>, TimeRange) -> String;
        clean_tombstones(TenantId) -> ();
        cluster() -> ClusterStatus;
        resources() -> ClusterResources;
        queries(Option<TenantId>, u64) -> QueryActivity;
        cancel_query(Option<TenantId>, &str) -> ();
        drain(u64, bool) -> ();
        forget(u64) -> ();
        acknowledge_loss(Vec<u64>, Option<TenantId>) -> ();
        set_replication_factor(u64) -> ();
        deletions(TenantId) -> Vec<DeletionReceipt>;
        past_deletions(TenantId) -> Arc<[Deletion]>;
        sender_gaps(Sender) -> SenderGaps;
        unused_metrics(TenantId, UnusedMetricsQuery) -> QueryResponse<UnusedMetrics>;
    }
}

#[async_trait]
impl Writer for Stub {
    fn admit(&self, _: &TenantId) -> Admission {
        Admission { max_body: MAX_BODY as u64, max_decompressed: MAX_BODY, ..Admission::default() }
    }

    async fn write(&self, _: TenantId, _: RawRequest) -> WriteResult {
        WriteFailure::from(unavailable()).into()
    }
}
