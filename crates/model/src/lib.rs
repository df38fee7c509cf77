//! The data model: labels, matchers, samples, histograms, exemplars, tenants and time ranges. This
//! crate has no I/O, no async code and no clock.
//!
//! All crates exchange data in these types, so a sample has the same meaning in the WAL, in a block
//! and in a query result.

mod access;
mod column;
pub mod date;
mod deletion;
mod deletion_index;
mod error;
mod exemplar;
mod extremes;
pub mod format;
mod hash_range;
mod histogram;
mod label_hash_set;
mod label_table;
mod labels;
mod lists;
mod matcher;
mod metadata;
mod omission;
mod page;
pub mod promql;
mod request_memory;
pub mod rollup;
mod sample;
mod series_filter;
pub mod shell;
mod sum;
mod tenant;
mod time;
mod time_ranges;
pub mod varint;

pub use access::AccessMatchers;
pub use column::Column;
pub use deletion::Deletion;
pub use deletion_index::DeletionIndex;
pub use error::{Error, ErrorKind, with_causes};
pub use exemplar::Exemplar;
pub use extremes::{nan_max, nan_min};
pub use hash_range::HashRange;
pub use histogram::{
    CUSTOM_BUCKETS_SCHEMA, Counts, Histogram, HistogramError, MAX_ACCEPTED_SCHEMA,
    MAX_EXPONENTIAL_SCHEMA, MIN_EXPONENTIAL_SCHEMA, ResetHint, Span, bucket_indices,
    coarser_bucket, spans_from_indices,
};
pub use label_hash_set::LabelHashSet;
pub use label_table::LabelTable;
pub use labels::{
    LabelMap, LabelRewriter, LabelSet, Labels, LabelsBuilder, LabelsError, METRIC_NAME,
    SCRAPE_REPORTS, check_replica_label, is_metadata_label,
};
pub use lists::{ListInterner, Lists};
pub use matcher::{
    MAX_PRUNING_MATCHERS, MatchOp, Matcher, MatcherError, Replacer, compile_regex,
    compile_regex_within, compile_search, expand, literal_pattern,
};
pub use metadata::{MAX_METADATA, Metadata, MetricType};
pub use omission::{LostPeriod, Omission, Omissions, Severity};
pub use page::{Page, PageBuilder};
pub use request_memory::RequestMemory;
pub use sample::{FloatSamples, HistogramSamples, STALE_NAN_BITS, Series, is_stale, stale_nan};
pub use series_filter::SeriesFilter;
pub use sum::Sum;
pub use tenant::{TENANT_LABEL, TenantError, TenantId};
pub use time::{DAY_MS, TimeRange, WEEK_MS, WINDOW_MS, window_end};
pub use time_ranges::TimeRanges;
