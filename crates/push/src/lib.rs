//! Parsers for the Prometheus Pushgateway protocol: grouping labels in the URL path, and metrics in
//! the text or protobuf format.

mod path;
mod protobuf;
mod text;

use varve_model::{Labels, MetricType};

pub use path::group;
pub use protobuf::parse_protobuf;
pub use text::parse_text;

/// A metric family: the series that share a metric name.
#[derive(Clone, Debug, PartialEq)]
pub struct Family {
    /// The metric name, without a `_bucket`, `_count` or `_sum` suffix.
    pub name: String,
    /// The metric type.
    pub kind: MetricType,
    /// The help text.
    pub help: String,
    /// The series and their values. Each label set includes the full metric name.
    pub series: Vec<(Labels, f64)>,
}

/// Metric families in order of first appearance.
#[derive(Default)]
struct Families(Vec<Family>);

impl Families {
    /// Returns the family called `name`, creating it if necessary.
    fn named(&mut self, name: &str) -> &mut Family {
        let at = self.0.iter().position(|family| family.name == name);
        let at = at.unwrap_or_else(|| {
            let (name, kind, help) = (name.to_owned(), MetricType::Unknown, String::new());
            self.0.push(Family { name, kind, help, series: Vec::new() });
            self.0.len() - 1
        });
        &mut self.0[at]
    }

    /// Returns the family of a sample's metric name, which may have a histogram or summary suffix.
    fn for_metric(&mut self, metric: &str) -> &mut Family {
        let family = ["_bucket", "_count", "_sum"].iter().find_map(|suffix| {
            let name = metric.strip_suffix(suffix)?;
            let has_suffixes = |family: &Family| {
                family.name == name
                    && matches!(family.kind, MetricType::Histogram | MetricType::Summary)
            };
            self.0.iter().any(has_suffixes).then_some(name)
        });
        self.named(family.unwrap_or(metric))
    }
}
