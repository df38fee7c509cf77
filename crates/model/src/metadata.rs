//! Metric family metadata: type, help text and unit.

use std::sync::Arc;

/// The maximum number of distinct metadata entries kept per metric family.
pub const MAX_METADATA: usize = 16;

/// The type of a metric family, as defined by the exposition formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum MetricType {
    /// The type is not specified.
    #[default]
    Unknown = 0,
    /// A value that only increases, except when it resets.
    Counter = 1,
    /// A value that can increase and decrease.
    Gauge = 2,
    /// Observations counted in buckets.
    Histogram = 3,
    /// A histogram whose bucket counts can increase and decrease.
    GaugeHistogram = 4,
    /// Quantiles computed by the client.
    Summary = 5,
    /// Information about the target in labels, with the constant value 1.
    Info = 6,
    /// A set of boolean states.
    StateSet = 7,
}

impl MetricType {
    /// All types, ordered by their remote write enum values.
    pub const ALL: [Self; 8] = [
        Self::Unknown,
        Self::Counter,
        Self::Gauge,
        Self::Histogram,
        Self::GaugeHistogram,
        Self::Summary,
        Self::Info,
        Self::StateSet,
    ];

    /// Returns the name used in Prometheus' metadata API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::GaugeHistogram => "gaugehistogram",
            Self::Summary => "summary",
            Self::Info => "info",
            Self::StateSet => "stateset",
        }
    }

    /// Returns the type with this name, or `Unknown` if the name is not recognized.
    pub fn from_name(name: &str) -> Self {
        Self::ALL.into_iter().find(|kind| kind.as_str() == name).unwrap_or_default()
    }

    /// Returns the type with this remote write enum value, or `Unknown` if the value is not
    /// recognized.
    pub fn from_number(n: i32) -> Self {
        usize::try_from(n).ok().and_then(|n| Self::ALL.get(n).copied()).unwrap_or_default()
    }
}

/// The type, help text and unit of a metric family.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Metadata {
    /// The metric type.
    pub kind: MetricType,
    /// The help text.
    pub help: Arc<str>,
    /// The unit, or an empty string if it is not specified.
    pub unit: Arc<str>,
}
