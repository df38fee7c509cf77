//! The outcome of an append, which is returned to the distributor.
//!
//! The types mirror the protobuf message `varve.v1.AppendResponse`. A series' position is its index
//! in the batch that the distributor sent.

/// The reason a sample or series was permanently refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RefusalReason {
    /// The sample is older than the out-of-order window allows.
    OutOfOrder,
    /// The series already has a different value at this timestamp.
    Duplicate,
    /// The tenant has reached its series limit.
    SeriesLimit,
    /// The metric has reached its series limit.
    MetricSeriesLimit,
    /// A group of series has reached its limit in `series_groups`.
    GroupSeriesLimit,
    /// A replica has too little memory for new series of the tenant.
    MemoryLimit,
    /// The timestamp is outside the supported range.
    TooOld,
    /// The exemplar is too old to be stored.
    ExemplarTooOld,
}

impl RefusalReason {
    /// All refusal reasons.
    pub const ALL: [Self; 8] = [
        Self::OutOfOrder,
        Self::Duplicate,
        Self::SeriesLimit,
        Self::MetricSeriesLimit,
        Self::GroupSeriesLimit,
        Self::MemoryLimit,
        Self::TooOld,
        Self::ExemplarTooOld,
    ];

    /// Returns a stable lowercase name for metrics and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::OutOfOrder => "out_of_order",
            Self::Duplicate => "duplicate",
            Self::SeriesLimit => "series_limit",
            Self::MetricSeriesLimit => "metric_series_limit",
            Self::GroupSeriesLimit => "group_series_limit",
            Self::MemoryLimit => "memory_limit",
            Self::TooOld => "too_old",
            Self::ExemplarTooOld => "exemplar_too_old",
        }
    }
}

/// The samples of one series that were refused for one reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason for the refusal.
    pub reason: RefusalReason,
    /// Position of the series in the batch.
    pub series: u32,
    /// Timestamp of the first refused sample, or `None` if the whole series was refused.
    pub timestamp: Option<i64>,
    /// Number of refused samples and exemplars.
    pub count: u32,
    /// Human-readable description of the limit and the offending value.
    pub detail: String,
    /// The metric or group that has reached its limit, formatted like a selector. Otherwise empty.
    pub group: String,
}

/// The result of appending a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppendOutcome {
    /// Positions of the series whose reference is unknown to the head. If the list is not empty, no
    /// part of the batch was applied.
    pub unknown: Vec<u32>,
    /// References assigned to the batch's new series, in batch order. 0 means the series was
    /// refused.
    pub references: Vec<u64>,
    /// Permanently refused data. Everything else in the batch is durable.
    pub refusals: Vec<Refusal>,
    /// Number of accepted float samples, including those already stored with the same value.
    pub samples: u64,
    /// Number of accepted histogram samples, including those already stored with the same value.
    pub histograms: u64,
    /// Number of accepted exemplars, including those already stored.
    pub exemplars: u64,
}
