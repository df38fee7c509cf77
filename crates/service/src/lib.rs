//! Interfaces between Varve's public APIs and the roles that implement them.
//!
//! The HTTP API, the Thanos StoreAPI and the ruler call these traits. No type in this crate
//! depends on a transport.
//!
//! | Trait | Purpose | Implemented by |
//! |---|---|---|
//! | [`Writer`] | Ingests samples. | `varve-distributor` |
//! | [`Querier`] | Evaluates queries and lists series. | `varve-querier` |
//! | [`Rules`] | Lists and manages rule groups. | `varve-ruler` |
//! | [`PushStore`] | Accepts metrics from batch jobs. | `varve-pushgateway` |
//! | [`Senders`] | Reports the status of senders. | `varve-sender-monitor` |
//! | [`Tenants`] | Reports the usage of tenants and deletes tenants. | `varve-tenants` |
//! | [`Admin`] | Reports readiness and runs maintenance operations. | `varve` |

mod admin;
mod backfill;
mod blocked_query;
mod cardinality;
mod internal;
mod label_origin;
mod pushes;
mod querier;
mod request_pool;
mod response_memory;
mod rules;
mod sender_capacity;
mod senders;
mod tenants;
mod unused_metrics;
mod write_limits;
mod writer;

use std::sync::{Arc, OnceLock};

pub use admin::{Admin, CompactionReport, DeletionReceipt, MemoryComponent, MemoryUsage, Settings};
pub use backfill::{BackfillProgress, BackfillReport, BackfillRequest, BackfilledAlert};
pub use blocked_query::{BlockedQuery, QueryIdentity};
pub use cardinality::{
    CardinalityQuery, LabelCardinality, LabelNameCount, LabelNamesCardinality, LabelValueCount,
    LabelValuesCardinality,
};
pub use internal::{OutputSample, internal_query, write_samples};
pub use label_origin::{LabelOrigin, label_origin};
pub use pushes::{Push, PushStore};
pub use querier::{
    Batches, BlockSummary, Caller, ClusterOptions, InstantQuery, MetadataQuery, PartsQuery,
    Querier, Query, QueryLimits, QueryResponse, RangeQuery, ReadLimits, SamplesQuery,
    SeriesExemplars, SeriesQuery, SeriesStream, Stats, StorageUsage, UsageQuery, ValueUsage,
    builtin_querier,
};
pub use request_pool::{RequestPool, decode_message, parse_request, resize_lease};
pub use response_memory::ResponseMemory;
pub use rules::Rules;
pub use sender_capacity::SenderCapacity;
pub use senders::{
    Location, MemberLabel, Progress, RemoteProgress, SenderProgress, Senders, TenantProgress,
    sampled_series_id,
};
pub use tenants::{
    DeletedTenants, DeletionState, KnownTenants, MAX_TENANTS_PER_QUERY, OTHER_TENANTS,
    TENANT_LABEL, TenantCreator, TenantDeletion, TenantList, TenantRegistry, TenantStatus, Tenants,
    UsageMeter,
};
pub use unused_metrics::{BroadSelector, UnusedMetrics, UnusedMetricsQuery};
pub use varve_wire::v1::Cardinality;
pub use write_limits::{NamedLimit, WriteLimits};
pub use writer::{Admission, Producer, RefusalSummary, WriteFailure, WriteResult, Writer};

/// A shared slot that is empty until its service has started.
///
/// The HTTP listener starts before the roles do, and returns 503 for routes whose slot is empty.
pub type ServiceSlot<T> = Arc<OnceLock<Arc<T>>>;
