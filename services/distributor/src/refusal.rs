//! Permanently refused samples: the reasons, the counts and a few examples.

use std::collections::BTreeMap;

use varve_wire::v1;

/// Maximum number of example refusals in a response. Each has a different reason.
const MAX_EXAMPLES: usize = 3;

/// The reason why samples, or a whole series, were permanently refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The labels are malformed, for example with invalid UTF-8 or invalid symbol references.
    InvalidLabels,
    /// The metric name is missing or empty.
    MissingMetricName,
    /// A label name occurs twice.
    DuplicateLabel,
    /// The series has too many labels.
    TooManyLabels,
    /// A label name is too long.
    LabelNameTooLong,
    /// A label value is too long.
    LabelValueTooLong,
    /// The timestamp is too far in the future.
    FarFuture,
    /// The sample is older than the retention period.
    TooOld,
    /// The sample is older than the retention period for raw samples.
    RawExpired,
    /// The histogram is inconsistent.
    InvalidHistogram,
    /// The histogram has too many buckets.
    TooManyBuckets,
    /// The exemplar's labels are malformed or too long.
    InvalidExemplar,
    /// The exemplar is too old relative to the tenant's newest sample.
    ExemplarTooOld,
    /// The metadata's family name is missing or too long.
    InvalidMetadata,
    /// The sample is out of order and outside the out-of-order window.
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
    /// A reason that this version does not recognize, sent by a newer ingester.
    Other,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 21] = [
        Self::InvalidLabels,
        Self::MissingMetricName,
        Self::DuplicateLabel,
        Self::TooManyLabels,
        Self::LabelNameTooLong,
        Self::LabelValueTooLong,
        Self::FarFuture,
        Self::TooOld,
        Self::RawExpired,
        Self::InvalidHistogram,
        Self::TooManyBuckets,
        Self::InvalidExemplar,
        Self::ExemplarTooOld,
        Self::InvalidMetadata,
        Self::OutOfOrder,
        Self::Duplicate,
        Self::SeriesLimit,
        Self::MetricSeriesLimit,
        Self::GroupSeriesLimit,
        Self::MemoryLimit,
        Self::Other,
    ];

    /// Returns a stable snake-case name for metrics, logs and responses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InvalidLabels => "invalid_labels",
            Self::MissingMetricName => "missing_metric_name",
            Self::DuplicateLabel => "duplicate_label",
            Self::TooManyLabels => "too_many_labels",
            Self::LabelNameTooLong => "label_name_too_long",
            Self::LabelValueTooLong => "label_value_too_long",
            Self::FarFuture => "far_future",
            Self::TooOld => "too_old",
            Self::RawExpired => "raw_expired",
            Self::InvalidHistogram => "invalid_histogram",
            Self::TooManyBuckets => "too_many_buckets",
            Self::InvalidExemplar => "invalid_exemplar",
            Self::ExemplarTooOld => "exemplar_too_old",
            Self::InvalidMetadata => "invalid_metadata",
            Self::OutOfOrder => "out_of_order",
            Self::Duplicate => "duplicate_timestamp",
            Self::SeriesLimit => "series_limit",
            Self::MetricSeriesLimit => "metric_series_limit",
            Self::GroupSeriesLimit => "group_series_limit",
            Self::MemoryLimit => "memory_limit",
            Self::Other => "other",
        }
    }

    /// Returns the name of the limit that causes this refusal, if it is always the same limit.
    pub fn setting(self) -> Option<&'static str> {
        match self {
            Self::TooManyLabels => Some("max_label_names_per_series"),
            Self::LabelNameTooLong => Some("max_label_name_length"),
            Self::LabelValueTooLong => Some("max_label_value_length"),
            Self::FarFuture => Some("creation_grace_period"),
            Self::TooOld => Some("retention"),
            Self::RawExpired => Some("raw_retention"),
            Self::TooManyBuckets => Some("max_native_histogram_buckets"),
            Self::InvalidMetadata => Some("max_metadata_length"),
            Self::OutOfOrder | Self::ExemplarTooOld => Some("out_of_order_window"),
            Self::SeriesLimit => Some("max_series"),
            _ => None,
        }
    }

    /// Converts the reason in an ingester's response.
    pub(crate) fn from_proto(reason: i32) -> Self {
        match v1::refusal::Reason::try_from(reason) {
            Ok(v1::refusal::Reason::OutOfOrder) => Self::OutOfOrder,
            Ok(v1::refusal::Reason::Duplicate) => Self::Duplicate,
            Ok(v1::refusal::Reason::SeriesLimit) => Self::SeriesLimit,
            Ok(v1::refusal::Reason::MetricSeriesLimit) => Self::MetricSeriesLimit,
            Ok(v1::refusal::Reason::GroupSeriesLimit) => Self::GroupSeriesLimit,
            Ok(v1::refusal::Reason::MemoryLimit) => Self::MemoryLimit,
            Ok(v1::refusal::Reason::TooOld) => Self::TooOld,
            Ok(v1::refusal::Reason::ExemplarTooOld) => Self::ExemplarTooOld,
            Ok(v1::refusal::Reason::Unspecified) | Err(_) => Self::Other,
        }
    }
}

/// An example refusal that is included in the response.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) reason: Reason,
    /// The index of the series in the request, or `None` if the refusal is not about a series.
    pub(crate) ordinal: Option<u32>,
    /// The timestamp of the first refused sample.
    pub(crate) time: Option<i64>,
    /// A human-readable description with the offending value and the limit.
    pub(crate) detail: String,
}

/// All refusals of one request.
#[derive(Clone, Debug, Default)]
pub(crate) struct Refusals {
    /// The numbers of refused samples, exemplars and metadata entries.
    pub(crate) counts: BTreeMap<Reason, u64>,
    /// The numbers of exemplars included in `counts`.
    exemplars: BTreeMap<Reason, u64>,
    pub(crate) examples: Vec<Refusal>,
}

impl Refusals {
    /// Records `count` refused items of a series. `detail` is called only if the refusal is kept
    /// as an example for the response.
    pub(crate) fn add(
        &mut self,
        reason: Reason,
        count: u64,
        (ordinal, time): (Option<u32>, Option<i64>),
        detail: impl FnOnce() -> String,
    ) {
        *self.counts.entry(reason).or_default() += count;
        if self.needs_example(reason) {
            self.examples.push(Refusal { reason, ordinal, time, detail: detail() });
        }
    }

    /// Records that `count` of the items that were added with `reason` are exemplars.
    pub(crate) fn mark_exemplars(&mut self, reason: Reason, count: u64) {
        *self.exemplars.entry(reason).or_default() += count;
    }

    /// Returns whether a refusal with this reason should be kept as an example.
    fn needs_example(&self, reason: Reason) -> bool {
        self.examples.len() < MAX_EXAMPLES && self.examples.iter().all(|r| r.reason != reason)
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (reason, count) in other.counts {
            *self.counts.entry(reason).or_default() += count;
        }
        for (reason, count) in other.exemplars {
            self.mark_exemplars(reason, count);
        }
        for refused in other.examples {
            if self.needs_example(refused.reason) {
                self.examples.push(refused);
            }
        }
    }

    /// Returns the numbers of refused float and histogram samples by reason.
    pub(crate) fn of_samples(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.counts.iter().filter_map(|(reason, items)| {
            let samples = items - self.exemplars.get(reason).copied().unwrap_or(0);
            (samples > 0 && *reason != Reason::InvalidMetadata)
                .then_some((reason.as_str(), samples))
        })
    }

    pub(crate) fn remove(&mut self, reason: Reason) {
        self.counts.remove(&reason);
        self.exemplars.remove(&reason);
        self.examples.retain(|refusal| refusal.reason != reason);
    }

    pub(crate) fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    pub(crate) fn samples(&self) -> u64 {
        self.of_samples().map(|(_, count)| count).sum()
    }

    pub(crate) fn exemplars(&self) -> u64 {
        self.exemplars.values().sum()
    }
}
