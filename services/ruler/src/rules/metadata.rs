//! The type, unit and help text of recorded metrics.

use varve_model::{Metadata, MetricType, ResetHint, is_metadata_label};
use varve_promql::ast::{AggregateOp, BinaryOp, Expr, ExprKind, ValueType};
use varve_promql::value::{InstantSample, Value};

use super::format::MetadataConfig;

/// The name suffixes that identify the type of a float metric.
const TYPE_SUFFIXES: [(&str, MetricType); 3] = [
    ("_total", MetricType::Counter),
    ("_bucket", MetricType::Histogram),
    ("_info", MetricType::Info),
];

/// The feature flags that affect the metadata of recorded metrics.
#[derive(Clone, Copy, Debug)]
pub struct MetadataFeatures {
    /// Whether a missing type or unit is inferred from the result (`auto-recording-metadata`).
    pub inference: bool,
    /// Whether series have the labels `__type__` and `__unit__` (`type-and-unit-labels`).
    pub labels: bool,
}

/// The source of a recording rule's metadata.
#[derive(Clone, Debug)]
pub(crate) struct RuleMetadata {
    configured: Metadata,
    /// Whether the rule records stored samples unchanged, so that their type and unit still apply.
    copies_samples: bool,
}

impl RuleMetadata {
    /// Validates the `metadata` block of the rule that records `expr`.
    pub(super) fn new(config: MetadataConfig, expr: &Expr) -> Result<Self, String> {
        let kind = MetricType::from_name(&config.kind);
        if !config.kind.is_empty() && config.kind != kind.as_str() {
            return Err(format!(
                "invalid metric type {:?} in recording rule, use one of {}",
                config.kind,
                MetricType::ALL.map(MetricType::as_str).join(", ")
            ));
        }
        let configured = Metadata { kind, help: config.help.into(), unit: config.unit.into() };
        Ok(Self { configured, copies_samples: copies_samples(expr) })
    }

    /// Returns the metadata for one sample of the query result, or `None` if no field is known.
    pub(crate) fn of(
        &self,
        sample: &InstantSample,
        features: MetadataFeatures,
    ) -> Option<Metadata> {
        if !features.inference {
            return (self.configured != Metadata::default()).then(|| self.configured.clone());
        }
        let source_name = if self.copies_samples { sample.labels.metric_name() } else { "" };
        let inherits_labels = features.labels && !source_name.is_empty();
        let inherited = |label| if inherits_labels { sample.labels.get(label) } else { "" };
        let declared = [self.configured.kind, MetricType::from_name(inherited("__type__"))];
        let mut metadata = self.configured.clone();
        metadata.kind = infer_type(declared, source_name, &sample.value);
        if metadata.unit.is_empty() {
            metadata.unit = inherited("__unit__").into();
        }
        Some(metadata)
    }
}

/// Returns the first declared type that can describe `value`. Without such a type, the result
/// depends on the source metric's name for a float, and on the reset hint for a histogram.
fn infer_type(declared: [MetricType; 2], source_name: &str, value: &Value) -> MetricType {
    let mut declared = declared.into_iter().filter(|kind| *kind != MetricType::Unknown);
    match value {
        Value::Float(_) => declared.next().unwrap_or_else(|| {
            let entry = TYPE_SUFFIXES.iter().find(|(suffix, _)| source_name.ends_with(suffix));
            entry.map_or(MetricType::Gauge, |(_, kind)| *kind)
        }),
        Value::Histogram(histogram) => declared
            .find(|kind| matches!(kind, MetricType::Histogram | MetricType::GaugeHistogram))
            .unwrap_or(match histogram.reset_hint {
                ResetHint::Gauge => MetricType::GaugeHistogram,
                _ => MetricType::Histogram,
            }),
    }
}

/// Returns whether every result of `expr` is a stored sample with its original name, type and unit.
fn copies_samples(expr: &Expr) -> bool {
    use AggregateOp::{Bottomk, LimitRatio, Limitk, Topk};
    let is_ordinary_label = |argument: &Expr| match &argument.kind {
        ExprKind::String(name) => !is_metadata_label(&String::from_utf8_lossy(name)),
        _ => false,
    };
    match &expr.kind {
        ExprKind::Selector(_) => true,
        ExprKind::Paren(inner) => copies_samples(inner),
        ExprKind::Aggregate(a) => {
            matches!(a.op, Topk | Bottomk | Limitk | LimitRatio) && copies_samples(&a.expr)
        }
        ExprKind::Binary(b) if b.op == BinaryOp::Or => {
            copies_samples(&b.lhs) && copies_samples(&b.rhs)
        }
        ExprKind::Binary(b) if b.op.is_set() => copies_samples(&b.lhs),
        ExprKind::Binary(b) if b.op.is_comparison() && !b.return_bool => {
            let mut vectors = vec![&b.lhs, &b.rhs];
            vectors.retain(|side| side.value_type() == ValueType::Vector);
            matches!(vectors[..], [vector] if copies_samples(vector))
        }
        ExprKind::Call(call) => match (call.func.name, &call.args[..]) {
            (name, [input, ..]) if name.starts_with("sort") => copies_samples(input),
            ("label_replace" | "label_join", [input, target, ..]) => {
                is_ordinary_label(target) && copies_samples(input)
            }
            _ => false,
        },
        _ => false,
    }
}
