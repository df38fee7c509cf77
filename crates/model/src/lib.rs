//! The values that metrics consist of: labels, matchers, samples, histograms,
//! exemplars, tenants and time. No I/O, no async, no clock.
//!
//! Everything that crosses a crate boundary in Varve is made of these types,
//! so that a sample means the same in the log, a block, and an answer.

mod column;
pub mod date;
mod deletion;
mod error;
mod exemplar;
mod extremes;
mod ha_dedup;
mod histogram;
mod labels;
mod matcher;
mod metadata;
mod page;
pub mod rollup;
mod sample;
mod seen;
mod series_filter;
mod sum;
mod tenant;
mod time;
mod time_ranges;
pub mod varint;

pub use column::Column;
pub use deletion::Deletion;
pub use error::{Error, ErrorKind, with_causes};
pub use exemplar::Exemplar;
pub use extremes::{greatest, least};
pub use ha_dedup::HaDedup;
pub use histogram::{
    CUSTOM_BUCKETS_SCHEMA, Counts, Histogram, HistogramError, MAX_EXPONENTIAL_SCHEMA,
    MAX_SENT_SCHEMA, MIN_EXPONENTIAL_SCHEMA, ResetHint, Span, bucket_indices, coarser_bucket,
    spans_of,
};
pub use labels::{
    LabelMap, LabelSet, Labels, LabelsBuilder, LabelsError, METRIC_NAME, Renaming,
    is_metadata_label,
};
pub use matcher::{MatchOp, Matcher, MatcherError, compile_regex, compile_search, expand};
pub use metadata::{MAX_METADATA, Metadata, MetricType};
pub use page::{Page, PageBuilder};
pub use sample::{FloatSamples, HistogramSamples, STALE_NAN_BITS, Series, is_stale, stale_nan};
pub use seen::Seen;
pub use series_filter::SeriesFilter;
pub use sum::Sum;
pub use tenant::{TenantError, TenantId};
pub use time::{TimeRange, WINDOW_MS, window_end};
pub use time_ranges::TimeRanges;
