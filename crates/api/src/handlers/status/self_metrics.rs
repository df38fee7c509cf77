//! Handler of `/status/self_metrics`, which returns the metrics of this process in the protobuf
//! JSON encoding of `io.prometheus.client.MetricFamily`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use prometheus::proto::{Metric, MetricFamily, MetricType};
use serde_json::{Value, json};
use varve_model::compile_regex_within;
use varve_runtime::TimeSlice;

use crate::request::form::Form;
use crate::response::envelope::{ApiError, success};
use crate::response::json::push_list;
use crate::state::ProcessState;

pub(crate) async fn self_metrics(
    State(state): State<Arc<ProcessState>>,
    form: Form,
) -> Result<Response, ApiError> {
    let regex = match form.get("metric_name_pattern") {
        "" => None,
        pattern => Some(
            form.scope
                .parse(|memory| compile_regex_within(pattern, memory))
                .await?
                .map_err(|e| ApiError::bad_data(format!("invalid metric_name_pattern: {e}")))?,
        ),
    };
    let (mut families, mut slice) = (Vec::new(), TimeSlice::default());
    for family in state.registry.gather() {
        slice.checkpoint().await;
        if regex.as_ref().is_none_or(|regex| regex.is_match(family.name().as_bytes())) {
            families.push(family);
        }
    }
    Ok(success(|out| {
        push_list(out, &families, |out, f| out.push_str(&family(f).to_string()));
    }))
}

fn family(proto: &MetricFamily) -> Value {
    let kind = proto.get_field_type();
    let name = match kind {
        MetricType::COUNTER => "COUNTER",
        MetricType::GAUGE => "GAUGE",
        MetricType::SUMMARY => "SUMMARY",
        MetricType::UNTYPED => "UNTYPED",
        MetricType::HISTOGRAM => "HISTOGRAM",
    };
    let metrics: Vec<Value> = proto.get_metric().iter().map(|m| metric(kind, m)).collect();
    json!({"name": proto.name(), "help": proto.help(), "type": name, "metric": metrics})
}

fn metric(kind: MetricType, proto: &Metric) -> Value {
    let labels: Vec<Value> =
        proto.get_label().iter().map(|l| json!({"name": l.name(), "value": l.value()})).collect();
    let mut out = match kind {
        MetricType::COUNTER => {
            json!({"counter": {"value": number(proto.get_counter().get_value())}})
        }
        MetricType::GAUGE => json!({"gauge": {"value": number(proto.get_gauge().get_value())}}),
        MetricType::HISTOGRAM => {
            let histogram = proto.get_histogram();
            let buckets = histogram.get_bucket().iter().map(|b| {
                json!({
                    "cumulativeCount": b.cumulative_count().to_string(),
                    "upperBound": number(b.upper_bound()),
                })
            });
            json!({"histogram": {
                "sampleCount": histogram.get_sample_count().to_string(),
                "sampleSum": number(histogram.get_sample_sum()),
                "bucket": buckets.collect::<Vec<_>>(),
            }})
        }
        // Varve registers no metrics of these types.
        MetricType::SUMMARY | MetricType::UNTYPED => json!({}),
    };
    if !labels.is_empty() {
        out["label"] = labels.into();
    }
    out
}

/// Converts a float to JSON. Infinities and NaN become strings.
fn number(v: f64) -> Value {
    match v {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        v if v.is_nan() => "NaN".into(),
        v => v.into(),
    }
}
