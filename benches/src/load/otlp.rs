//! A minimal protobuf encoder for OTLP metrics.
//!
//! Translation turns the metrics into the series that they were made from. It creates no
//! `target_info`, because a resource has only identifying attributes.
//!
//! - `ExportMetricsServiceRequest { repeated ResourceMetrics = 1 }`
//! - `ResourceMetrics { Resource { repeated KeyValue = 1 } = 1; ScopeMetrics = 2 }`
//! - `ScopeMetrics { repeated Metric = 2 }`
//! - `Metric { name = 1; Gauge = 5; Sum = 7 }`
//! - `Gauge { repeated NumberDataPoint = 1 }`
//! - `Sum { repeated NumberDataPoint = 1; aggregation_temporality = 2; is_monotonic = 3 }`
//! - `NumberDataPoint { fixed64 time_unix_nano = 3; double as_double = 4; repeated KeyValue = 7 }`
//! - `KeyValue { key = 1; AnyValue { string_value = 1 } = 2 }`

use varve_model::Labels;

use super::protobuf::field;

/// The headers of an uncompressed OTLP request, each ending with CRLF.
pub const HEADERS: &str = "Content-Type: application/x-protobuf\r\n";
/// The labels that become resource attributes, and the names of these attributes.
const RESOURCE_LABELS: [(&str, &str); 2] =
    [("job", "service.name"), ("instance", "service.instance.id")];
/// The fields of a `Sum` that make it cumulative and monotonic.
const COUNTER_FIELDS: [u8; 4] = [0x10, 2, 0x18, 1];

/// The metrics of one target. Names that end in `_total` are sums, and all others are gauges.
#[derive(Debug)]
pub struct Resource {
    attributes: Vec<u8>,
    /// The name of each metric, and the encoded attributes of its data points.
    metrics: Vec<(String, Vec<Vec<u8>>)>,
}

impl Resource {
    /// Creates the resource of a target's series. The series of one metric must be adjacent.
    pub fn new(series: &[Labels]) -> Self {
        let mut attributes = Vec::new();
        for (label, key) in RESOURCE_LABELS {
            let value = series.first().map_or("", |labels| labels.get(label));
            attribute(0x0A, key, value, &mut attributes);
        }
        let metrics = series.chunk_by(|a, b| a.get("__name__") == b.get("__name__")).map(|all| {
            (all[0].get("__name__").to_owned(), all.iter().map(point_attributes).collect())
        });
        Self { attributes, metrics: metrics.collect() }
    }

    /// Appends a `ResourceMetrics` message with one value per series, in the order of the series.
    pub fn encode(&self, ms: i64, mut values: impl Iterator<Item = f64>, out: &mut Vec<u8>) {
        let [mut resource, mut scope, mut metric, mut data, mut point] = [const { Vec::new() }; 5];
        for (name, points) in &self.metrics {
            data.clear();
            for (attributes, value) in points.iter().zip(&mut values) {
                point.clone_from(attributes);
                point.push(0x19);
                point.extend((ms * 1_000_000).to_le_bytes());
                point.push(0x21);
                point.extend(value.to_le_bytes());
                field(0x0A, &point, &mut data);
            }
            metric.clear();
            field(0x0A, name.as_bytes(), &mut metric);
            if name.ends_with("_total") {
                data.extend(COUNTER_FIELDS);
                field(0x3A, &data, &mut metric);
            } else {
                field(0x2A, &data, &mut metric);
            }
            field(0x12, &metric, &mut scope);
        }
        field(0x0A, &self.attributes, &mut resource);
        field(0x12, &scope, &mut resource);
        field(0x0A, &resource, out);
    }
}

fn point_attributes(labels: &Labels) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in labels {
        if name != "__name__" && RESOURCE_LABELS.iter().all(|(label, _)| *label != name) {
            attribute(0x3A, name, value, &mut out);
        }
    }
    out
}

fn attribute(tag: u8, key: &str, value: &str, out: &mut Vec<u8>) {
    let (mut pair, mut any_value) = (Vec::new(), Vec::new());
    field(0x0A, value.as_bytes(), &mut any_value);
    field(0x0A, key.as_bytes(), &mut pair);
    field(0x12, &any_value, &mut pair);
    field(tag, &pair, out);
}
