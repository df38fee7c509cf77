//! Warning and info annotations that accompany a query result.
//!
//! The texts match those in Prometheus (util/annotations). Annotations are deduplicated by their
//! text, and the query position is appended when they are rendered. The monotonicity and start time
//! overlap annotations also accumulate details across all steps.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use varve_model::rollup::Resolution;

use crate::ast::Span;

/// The start of the annotation for a result that is approximated from rollups.
pub(crate) const APPROXIMATED: &str =
    "raw samples have expired or max_source_resolution is set, so the result is approximated";
/// The start of the annotation for histograms with different custom buckets.
pub(crate) const RECONCILED_BUCKETS: &str = "mismatched custom buckets were reconciled";
const INFO_PREFIX: &str = "PromQL info: ";

/// The severity of an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Severity {
    /// The result is probably wrong.
    Warning,
    /// The result may be wrong.
    Info,
}

/// A warning or info annotation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Annotation {
    severity: Severity,
    text: String,
    span: Span,
    /// The span of the expression that emitted the annotation, if it differs from `span`.
    emitted_by: Option<Span>,
    detail: AnnotationDetail,
}

/// Details that an annotation accumulates across all steps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum AnnotationDetail {
    None,
    Monotonicity(Monotonicity),
    Overlaps(u64),
}

/// A summary of the corrections made to classic histograms whose cumulative bucket counts decreased
/// from one bucket to the next.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Monotonicity {
    /// Time of the first correction, in milliseconds since the epoch.
    pub min_time: i64,
    /// Time of the last correction, in milliseconds since the epoch.
    pub max_time: i64,
    /// Lowest upper bound of a corrected bucket.
    pub min_bucket: f64,
    /// Highest upper bound of a corrected bucket.
    pub max_bucket: f64,
    /// Largest correction of a bucket count.
    pub max_diff: f64,
    /// Number of corrected samples, counted the same way as in Prometheus.
    ///
    /// Prometheus doubles this count at every step after the first correction, with wraparound. In a
    /// query that ends `n` steps after a correction, that correction therefore counts 2^(n + 1)
    /// times. The corrections at the first corrected step count only 2^n times.
    pub count: i64,
    /// Number of samples that were corrected at `min_time`.
    pub first_corrections: i64,
}

impl Monotonicity {
    /// Merges the corrections recorded in `other` into `self`.
    pub fn merge(&mut self, other: &Self) {
        if other.min_time < self.min_time {
            self.first_corrections = other.first_corrections;
        }
        self.min_time = self.min_time.min(other.min_time);
        self.max_time = self.max_time.max(other.max_time);
        if other.min_bucket < self.min_bucket {
            self.min_bucket = other.min_bucket;
        }
        if other.max_bucket > self.max_bucket {
            self.max_bucket = other.max_bucket;
        }
        if other.max_diff > self.max_diff {
            self.max_diff = other.max_diff;
        }
        self.count = self.count.wrapping_add(other.count);
    }

    /// Returns the factor by which a count grows from the step at `time_ms` to the step at `end_ms`.
    pub fn growth(time_ms: i64, end_ms: i64, step_ms: i64) -> i64 {
        let steps = end_ms.saturating_sub(time_ms) / step_ms.max(1);
        1_i64.unbounded_shl(u32::try_from(steps).unwrap_or(u32::MAX))
    }

    /// Returns the share of the first corrected step in the count of a query that ends at `end_ms`.
    pub fn first_count(&self, end_ms: i64, step_ms: i64) -> i64 {
        self.first_corrections.wrapping_mul(Self::growth(self.min_time, end_ms, step_ms))
    }
}

/// A histogram operation that appears in the text of an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistogramOperation {
    /// The `+` operator.
    Addition,
    /// The `-` operator, and functions that subtract samples, such as `rate`.
    Subtraction,
    /// `sum`, `avg` and the `*_over_time` functions.
    Aggregation,
}

impl HistogramOperation {
    fn as_str(self) -> &'static str {
        match self {
            Self::Addition => "addition",
            Self::Subtraction => "subtraction",
            Self::Aggregation => "aggregation",
        }
    }
}

/// Appends the metric name to `text`, unless the name is empty.
fn with_metric_name(text: &str, metric: &str) -> String {
    match metric {
        "" => text.to_owned(),
        metric => format!("{text} for metric name {metric:?}"),
    }
}

fn approximation(resolution: Resolution) -> String {
    format!("{APPROXIMATED} from the nearest {resolution} rollup windows")
}

impl Annotation {
    fn warning(span: Span, text: impl Into<String>) -> Self {
        let (severity, detail) = (Severity::Warning, AnnotationDetail::None);
        let text = format!("PromQL warning: {}", text.into());
        Self { severity, text, span, emitted_by: None, detail }
    }

    fn info(span: Span, text: impl Into<String>) -> Self {
        let (severity, detail) = (Severity::Info, AnnotationDetail::None);
        let text = format!("{INFO_PREFIX}{}", text.into());
        Self { severity, text, span, emitted_by: None, detail }
    }

    /// Creates the warning for a quantile outside the range 0 to 1.
    pub fn invalid_quantile(q: f64, span: Span) -> Self {
        let got = crate::number::general(q);
        Self::warning(span, format!("quantile value should be between 0 and 1, got {got}"))
    }

    /// Creates the warning for an unknown `integral` strategy.
    pub fn invalid_strategy(strategy: f64, span: Span) -> Self {
        let got = crate::number::general(strategy);
        let text = format!("strategy should be 0, 1, or 2 (default), using 2, got {got}");
        Self::warning(span, text)
    }

    /// Creates the warning for a `limit_ratio` parameter outside the range −1 to 1.
    pub fn invalid_ratio(ratio: f64, capped: f64, span: Span) -> Self {
        let (got, to) = (crate::number::general(ratio), crate::number::general(capped));
        let text = format!("ratio value should be between -1 and 1, got {got}, capping to {to}");
        Self::warning(span, text)
    }

    /// Creates the warning for a classic bucket whose `le` label is missing or not a number.
    pub fn bad_bucket_label(metric: &str, le: &str, span: Span) -> Self {
        let text = format!("bucket label \"le\" is missing or has a malformed value of {le:?}");
        Self::warning(span, with_metric_name(&text, metric))
    }

    /// Creates the warning for a range that contains both floats and histograms.
    pub fn mixed_floats_histograms(metric: &str, span: Span) -> Self {
        let text = format!("encountered a mix of histograms and floats for metric name {metric:?}");
        Self::warning(span, text)
    }

    /// Creates the warning for an aggregation group that contains both floats and histograms.
    pub fn mixed_floats_histograms_aggregation(span: Span) -> Self {
        Self::warning(span, "encountered a mix of histograms and floats for aggregation")
    }

    /// Creates the warning for classic buckets and a native histogram with the same labels.
    pub fn mixed_classic_native(metric: &str, span: Span) -> Self {
        let text = "vector contains a mix of classic and native histograms";
        Self::warning(span, with_metric_name(text, metric))
    }

    /// Creates the warning for a counter function, such as `rate`, applied to a gauge histogram.
    pub fn histogram_not_counter(metric: &str, span: Span) -> Self {
        Self::warning(span, format!("this native histogram metric is not a counter: {metric:?}"))
    }

    /// Creates the warning for a gauge function, such as `delta`, applied to a counter histogram.
    pub fn histogram_not_gauge(metric: &str, span: Span) -> Self {
        Self::warning(span, format!("this native histogram metric is not a gauge: {metric:?}"))
    }

    /// Creates the warning for a mix of histograms with exponential and custom buckets.
    pub fn mixed_exponential_custom(metric: &str, span: Span) -> Self {
        let text = format!(
            "vector contains a mix of histograms with exponential and custom buckets schemas for metric name {metric:?}"
        );
        Self::warning(span, text)
    }

    /// Creates the warning for a binary operation on histograms with incompatible bucket layouts.
    pub fn incompatible_bucket_layout(operator: &str, span: Span) -> Self {
        let text = format!("incompatible bucket layout encountered for binary operator {operator}");
        Self::warning(span, text)
    }

    /// Creates the warning for a sort function in a range query, where it has no effect.
    pub fn sort_in_range_query(span: Span) -> Self {
        let text =
            "sort is ineffective for range queries since results are always ordered by labels";
        Self::warning(span, text)
    }

    /// Creates the info for `rate` or `increase` on a metric that is not named like a counter.
    pub fn possible_non_counter(metric: &str, span: Span) -> Self {
        let text = format!(
            "metric might not be a counter, name does not end in _total/_sum/_count/_bucket: {metric:?}"
        );
        Self::info(span, text)
    }

    /// Creates the info for `rate` or `increase` on a metric whose `__type__` label is neither
    /// `counter` nor `histogram`.
    pub fn possible_non_counter_label(metric: &str, kind: &str, span: Span) -> Self {
        let text = format!(
            "metric might not be a counter, __type__ label is not set to \"counter\" or \"histogram\", got {kind:?}: {metric:?}"
        );
        Self::info(span, text)
    }

    /// Creates the info for classic bucket counts that decreased and had to be corrected.
    pub fn forced_monotonicity(metric: &str, detail: Monotonicity, span: Span) -> Self {
        let text = "input to histogram_quantile needed to be fixed for monotonicity (see https://prometheus.io/docs/prometheus/latest/querying/functions/#histogram_quantile)";
        let mut annotation = Self::info(span, with_metric_name(text, metric));
        annotation.detail = AnnotationDetail::Monotonicity(detail);
        annotation
    }

    /// Creates the info for a binary operator that does not support its operands' sample types.
    pub fn incompatible_types(lhs: &str, operator: &str, rhs: &str, span: Span) -> Self {
        let text = format!(
            "incompatible sample types encountered for binary operator {operator:?}: {lhs} {operator} {rhs}"
        );
        Self::info(span, text)
    }

    /// Creates the info for a histogram ignored by an aggregation that only supports floats.
    pub fn histogram_ignored_in_aggregation(aggregation: &str, span: Span) -> Self {
        Self::info(span, format!("ignored histogram in {aggregation} aggregation"))
    }

    /// Creates the info for histograms ignored by a range function that only supports floats.
    pub fn histogram_ignored_in_range(metric: &str, span: Span) -> Self {
        let text = format!(
            "ignored histograms in a range containing both floats and histograms for metric name {metric:?}"
        );
        Self::info(span, text)
    }

    /// Creates the info for a quantile that falls among NaN observations.
    pub fn quantile_nan_result(metric: &str, span: Span) -> Self {
        let text = "input to histogram_quantile has NaN observations, result is NaN";
        Self::info(span, with_metric_name(text, metric))
    }

    /// Creates the info for a quantile that is skewed higher by NaN observations.
    pub fn quantile_nan_skew(metric: &str, span: Span) -> Self {
        let text = "input to histogram_quantile has NaN observations, result is skewed higher";
        Self::info(span, with_metric_name(text, metric))
    }

    /// Creates the info for a fraction that excludes NaN observations.
    pub fn fraction_nan(metric: &str, span: Span) -> Self {
        let text = "input to histogram_fraction has NaN observations, which are excluded from all fractions";
        Self::info(span, with_metric_name(text, metric))
    }

    /// Creates the warning for combining histograms with conflicting counter reset hints.
    pub fn counter_reset_collision(operation: HistogramOperation, span: Span) -> Self {
        let text = format!("conflicting counter resets during histogram {}", operation.as_str());
        Self::warning(span, text)
    }

    /// Creates the info for combining histograms with different custom buckets, which are merged to
    /// their common bounds.
    pub fn mismatched_custom_buckets(operation: HistogramOperation, span: Span) -> Self {
        let text = format!("{RECONCILED_BUCKETS} during {}", operation.as_str());
        Self::info(span, text)
    }

    /// Creates the warning for a start timestamp that is earlier than the previous sample.
    pub fn start_time_overlap(metric: &str, span: Span) -> Self {
        let text = format!(
            "sample has start time that overlaps with previous sample timestamp for metric {metric:?}"
        );
        let mut annotation = Self::warning(span, text);
        annotation.detail = AnnotationDetail::Overlaps(1);
        annotation
    }

    /// Creates the info for a result that was approximated from rollups.
    pub fn approximate(resolution: Resolution, metric: &str, span: Span) -> Self {
        Self::info(span, with_metric_name(&approximation(resolution), metric))
    }

    /// Returns the info for a result that is computed from imported rollups.
    pub(crate) fn imported_rollups(span: Span) -> Self {
        Self::info(span, "the result is approximated from imported downsampled data")
    }

    /// Records the span of the expression that emits this annotation.
    ///
    /// The reported position does not change, and is typically the position of an argument. The
    /// recorded span only decides which of several annotations with the same text is kept. For that
    /// decision, the annotation counts as emitted after the whole expression was evaluated.
    pub fn emitted_by(self, expr: Span) -> Self {
        Self { emitted_by: Some(expr), ..self }
    }

    /// Returns the annotation with its spans shifted by `by` bytes.
    pub(crate) fn shifted(self, by: i64) -> Self {
        let to = |at: u32| u32::try_from(i64::from(at).saturating_add(by)).unwrap_or(at);
        // The empty span of a subquery does not refer to a position in the query.
        let span = |span: Span| match span == Span::default() {
            true => span,
            false => Span { start: to(span.start), end: to(span.end) },
        };
        Self { span: span(self.span), emitted_by: self.emitted_by.map(span), ..self }
    }

    /// Returns a sort key for the order in which Prometheus evaluates expressions: operands from
    /// left to right, then their operator.
    fn evaluation_order(&self) -> (u32, Reverse<u32>) {
        let expr = self.emitted_by.unwrap_or(self.span);
        (expr.end, Reverse(expr.start))
    }

    /// Returns whether the annotation contains a count that is accumulated across steps.
    pub(crate) fn has_count(&self) -> bool {
        self.detail != AnnotationDetail::None
    }

    /// Returns the severity of the annotation.
    pub fn severity(&self) -> Severity {
        self.severity
    }

    /// Renders the text, followed by any accumulated details and the position as `(line:col)`.
    pub fn render(&self, query: &str) -> String {
        let at = position(query, self.span);
        match &self.detail {
            AnnotationDetail::None | AnnotationDetail::Overlaps(0 | 1) => {
                format!("{} ({at})", self.text)
            }
            AnnotationDetail::Overlaps(n) => format!("{} ({n} occurrences) ({at})", self.text),
            AnnotationDetail::Monotonicity(m) => format!(
                "{}, from buckets {} to {}, with a max diff of {}, over {} samples from {} to {} ({at})",
                self.text,
                crate::number::general(m.min_bucket),
                crate::number::general(m.max_bucket),
                crate::number::general_digits(m.max_diff, 2),
                m.count,
                crate::number::rfc3339(m.min_time),
                crate::number::rfc3339(m.max_time),
            ),
        }
    }
}

/// Formats the start of `span` as `line:col`. Both are 1-based, and columns count bytes.
pub fn position(query: &str, span: Span) -> String {
    let Some(before) = query.as_bytes().get(..span.start as usize) else {
        return "invalid position".to_owned();
    };
    let line = 1 + before.iter().filter(|b| **b == b'\n').count();
    let start = before.iter().rposition(|b| *b == b'\n').map_or(0, |i| i + 1);
    format!("{line}:{}", before.len() - start + 1)
}

/// The annotations of one evaluation, deduplicated by text.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Annotations(BTreeMap<String, Annotation>);

impl Annotations {
    /// Returns whether there is an annotation with the given severity.
    pub fn has(&self, severity: Severity) -> bool {
        self.0.values().any(|annotation| annotation.severity == severity)
    }

    /// Returns whether the text of an info begins with `start`. Only the start of a text identifies
    /// an annotation, because the rest can quote labels.
    pub(crate) fn has_info(&self, start: &str) -> bool {
        let mut infos = self.0.keys().filter_map(|text| text.strip_prefix(INFO_PREFIX));
        infos.any(|text| text.starts_with(start))
    }

    /// Returns whether a result was approximated from rollups of `resolution`.
    pub fn has_approximation(&self, resolution: Resolution) -> bool {
        self.has_info(&approximation(resolution))
    }

    /// Returns whether an annotation counts overlapping start timestamps.
    pub fn has_overlaps(&self) -> bool {
        self.iter().any(|annotation| matches!(annotation.detail, AnnotationDetail::Overlaps(_)))
    }

    /// Returns the details of the first annotation about corrected bucket counts.
    pub fn monotonicity(&self) -> Option<Monotonicity> {
        self.iter().find_map(|annotation| match annotation.detail {
            AnnotationDetail::Monotonicity(detail) => Some(detail),
            _ => None,
        })
    }

    /// Replaces the count of the annotations about corrected bucket counts.
    pub fn set_monotonicity_count(&mut self, count: i64) {
        for annotation in self.0.values_mut() {
            if let AnnotationDetail::Monotonicity(detail) = &mut annotation.detail {
                detail.count = count;
            }
        }
    }

    /// Returns whether adding the annotations of `other` would change nothing.
    pub fn includes(&self, other: &Self) -> bool {
        other.iter().all(|new| {
            let prevails =
                |own: &Annotation| own == new || own.evaluation_order() > new.evaluation_order();
            !new.has_count() && self.0.get(&new.text).is_some_and(prevails)
        })
    }

    /// Returns the approximate heap memory size, in bytes.
    pub fn memory(&self) -> usize {
        self.0.keys().map(|text| size_of::<(String, Annotation)>() + 2 * text.len()).sum()
    }

    /// Adds an annotation.
    ///
    /// If two annotations have the same text, the annotation that Prometheus would emit last is
    /// kept. Monotonicity and start time overlap annotations are merged instead, and keep the
    /// position that Prometheus would emit first. The order of calls does not matter, so
    /// subexpressions can be evaluated concurrently.
    pub fn add(&mut self, annotation: Annotation) {
        let Some(existing) = self.0.get_mut(&annotation.text) else {
            self.0.insert(annotation.text.clone(), annotation);
            return;
        };
        let later = annotation.evaluation_order() >= existing.evaluation_order();
        let merged = match (&mut existing.detail, &annotation.detail) {
            (AnnotationDetail::Monotonicity(b), AnnotationDetail::Monotonicity(m)) => {
                b.merge(m);
                true
            }
            (AnnotationDetail::Overlaps(b), AnnotationDetail::Overlaps(n)) => {
                *b += n;
                true
            }
            _ => false,
        };
        if merged && !later {
            (existing.span, existing.emitted_by) = (annotation.span, annotation.emitted_by);
        } else if !merged && later {
            *existing = annotation;
        }
    }

    /// Adds all annotations from `other`.
    pub fn merge(&mut self, other: Self) {
        for annotation in other.0.into_values() {
            self.add(annotation);
        }
    }

    /// Adds the annotations of an evaluation of other series or steps. Corrections of classic
    /// histograms must come from the same call, and be counted up to the step at `end_ms`.
    pub(crate) fn join(&mut self, other: Self, end_ms: i64, step_ms: i64) {
        for mut annotation in other {
            let existing = self.0.get_mut(&annotation.text).map(|existing| &mut existing.detail);
            if let (Some(AnnotationDetail::Monotonicity(a)), AnnotationDetail::Monotonicity(b)) =
                (existing, &mut annotation.detail)
            {
                if a.min_time == b.min_time {
                    a.first_corrections += b.first_corrections;
                } else {
                    // The later corrections are no longer the first, so they count twice as much.
                    let later = if a.min_time < b.min_time { b } else { a };
                    later.count = later.count.wrapping_add(later.first_count(end_ms, step_ms));
                }
            }
            self.add(annotation);
        }
    }

    /// Multiplies the counts of corrected classic histograms by a [growth](Monotonicity::growth).
    pub(crate) fn grow_corrections(&mut self, factor: i64) {
        for annotation in self.0.values_mut() {
            if let AnnotationDetail::Monotonicity(detail) = &mut annotation.detail {
                detail.count = detail.count.wrapping_mul(factor);
            }
        }
    }

    /// Iterates over the annotations, ordered by text.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Annotation> {
        self.0.values()
    }

    /// Returns whether there are no annotations.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Renders the annotations with the given severity, ordered by text.
    pub fn render(&self, query: &str, severity: Severity) -> Vec<String> {
        let of = self.0.values().filter(|a| a.severity == severity);
        of.map(|a| a.render(query)).collect()
    }
}

impl IntoIterator for Annotations {
    type Item = Annotation;
    type IntoIter = std::collections::btree_map::IntoValues<String, Annotation>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_one_based_lines_and_bytes() {
        let at = |q: &str, start| position(q, Span { start, end: start });
        assert_eq!(at("rate(x[5m])", 5), "1:6");
        assert_eq!(at("a +\n b", 5), "2:2");
        assert_eq!(at("a", 9), "invalid position");
    }

    #[test]
    fn metric_name_cannot_imitate_an_info() {
        let (mut all, span) = (Annotations::default(), Span::default());
        all.add(Annotation::possible_non_counter(&approximation(Resolution::Hour), span));
        assert!(!all.has_approximation(Resolution::Hour));
        all.add(Annotation::approximate(Resolution::Hour, "x", span));
        assert!(all.has_approximation(Resolution::Hour));
    }

    #[test]
    fn duplicate_annotation_keeps_last_evaluated_position() {
        // Spans in evaluation order: operands from left to right, then their operator.
        let bounds = [(5, 9), (3, 9), (12, 15), (12, 18), (1, 20)];
        let spans = bounds.map(|(start, end)| Span { start, end });
        for order in [[0, 1, 2, 3, 4], [4, 3, 2, 1, 0], [2, 4, 0, 3, 1]] {
            let mut all = Annotations::default();
            for i in order {
                all.add(Annotation::possible_non_counter("x", spans[i]));
                all.add(Annotation::start_time_overlap("x", spans[i]));
                // This annotation points at the start of the expression, but is emitted after the
                // expression is evaluated.
                let parameter = Span { start: spans[i].start, end: spans[i].start + 1 };
                all.add(Annotation::invalid_quantile(2.0, parameter).emitted_by(spans[i]));
            }
            let query = "x".repeat(20);
            let infos = all.render(&query, Severity::Info);
            assert!(infos.len() == 1 && infos[0].ends_with(": \"x\" (1:2)"), "{infos:?}");
            let warnings = all.render(&query, Severity::Warning);
            assert_eq!(warnings.len(), 2);
            assert!(warnings[0].ends_with("got 2 (1:2)"), "{warnings:?}");
            assert!(warnings[1].ends_with("\"x\" (5 occurrences) (1:6)"), "{warnings:?}");
        }
    }
}
