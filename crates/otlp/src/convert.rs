//! Conversion of the data points in an OTLP request to series.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use varve_model::{
    Error, Exemplar, Histogram, Labels, METRIC_NAME, Metadata, MetricType, RequestMemory,
    ResetHint, Series, stale_nan,
};
use varve_wire::prompb::v2;

use crate::attributes::{LabelMap, labels, labels_size, text};
use crate::histogram::{exponential, is_stale, with_custom_buckets};
use crate::message::messages as m;
use crate::message::messages::metric::Data;
use crate::names::{Suffix, metric_name, unit_name};
use crate::output::Output;
use crate::resource::Target;
use crate::scope::{colliding, scope_labels};
use crate::{DeltaPolicy, Options, RejectedPoints};

/// Maximum total number of characters in an exemplar's labels. If it would be exceeded, the
/// exemplar's attributes are dropped.
const MAX_EXEMPLAR_LABEL_CHARS: usize = 128;

const NULL_NUMBER: &str = "data point has null in place of a number; to send NaN or an infinity, \
     use the protobuf encoding, or the JSON strings \"NaN\", \"Infinity\" and \"-Infinity\"";

const NO_START_TIME: &str = "delta has no start time before its timestamp, so rate and increase \
    treat it as a cumulative value; set start_time_unix_nano, or query it with sum_over_time";

/// The result of converting an OTLP request.
#[derive(Debug, Default)]
pub struct ConvertedRequest {
    /// The series converted from the data points.
    pub series: v2::Request,
    /// The generated `target_info` series. The client did not send them, so no data is lost if they
    /// are rejected.
    pub targets: v2::Request,
    /// The data points that could not be converted.
    pub rejected: RejectedPoints,
    /// A warning for the sender about the first delta that was accepted without a start time.
    pub warning: Option<String>,
    /// Total number of data points in the request, including rejected ones.
    pub points: u64,
}

/// Converts the data points of a request to series, and charges the series to `memory`.
///
/// # Errors
/// Fails if a charge fails, or if the labels of all series together exceed the limit of `memory`.
pub fn convert(
    request: &m::ExportRequest,
    options: &Options,
    deltas: &DeltaPolicy,
    memory: &RequestMemory,
) -> Result<ConvertedRequest, Error> {
    let mut targets = Output::new(memory);
    let mut writer = Writer {
        options,
        deltas,
        series: Output::new(memory),
        rejected: RejectedPoints::default(),
        warning: None,
        points: 0,
        time_range: None,
    };
    for resource_metrics in &request.resource_metrics {
        let resource = resource_metrics.resource.as_ref().map_or(&[][..], |r| &r.attributes);
        let target = Target::new(resource, options);
        writer.time_range = None;
        let colliding = colliding(&resource_metrics.scope_metrics, options);
        for scope in &resource_metrics.scope_metrics {
            let (labels, none) = (scope_labels(scope, options), LabelMap::new());
            for metric in &scope.metrics {
                let needs_scope_labels =
                    options.promote_scope_metadata || colliding.contains(&*metric.name);
                writer.metric(metric, &target, if needs_scope_labels { &labels } else { &none })?;
            }
        }
        if let Some(time_range) = writer.time_range {
            target.info(resource, time_range, options, &mut targets)?;
        }
    }
    let Writer { series, rejected, warning, points, .. } = writer;
    let (series, targets) = (series.finish(), targets.finish());
    Ok(ConvertedRequest { series, targets, rejected, warning, points })
}

struct Writer<'a> {
    options: &'a Options,
    deltas: &'a DeltaPolicy,
    series: Output<'a>,
    rejected: RejectedPoints,
    warning: Option<String>,
    points: u64,
    /// Earliest and latest timestamp of the current resource's data points, in milliseconds.
    time_range: Option<(i64, i64)>,
}

/// The properties shared by all data points of one metric.
struct Family<'a> {
    metric: &'a m::Metric,
    name: String,
    metadata: Metadata,
    is_delta: bool,
    target: &'a Target,
    scope: &'a LabelMap,
}

/// The fields common to all types of data point.
struct Point<'a> {
    attributes: &'a [m::KeyValue],
    time: u64,
    start: u64,
    flags: u32,
    /// Whether the JSON encoding had `null` in place of a number.
    has_null: bool,
    exemplars: &'a [m::Exemplar],
}

/// The labels, timestamps and exemplars shared by the samples of one data point.
struct SampleContext {
    labels: Labels,
    time: i64,
    start: i64,
    is_stale: bool,
    exemplars: Vec<Exemplar>,
}

impl Writer<'_> {
    fn metric(
        &mut self,
        metric: &m::Metric,
        target: &Target,
        scope: &LabelMap,
    ) -> Result<(), Error> {
        let Some(data) = &metric.data else {
            return self.reject(1, metric, "the metric has no data");
        };
        let (points, temporality, kind, suffix) = match data {
            Data::Gauge(d) => (d.data_points.len(), None, MetricType::Gauge, Suffix::Gauge),
            Data::Sum(d) => {
                let (kind, suffix) = match d.is_monotonic {
                    true => (MetricType::Counter, Suffix::Counter),
                    false => (MetricType::Gauge, Suffix::Other),
                };
                (d.data_points.len(), Some(d.aggregation_temporality()), kind, suffix)
            }
            Data::Histogram(d) => {
                let temporality = Some(d.aggregation_temporality());
                (d.data_points.len(), temporality, MetricType::Histogram, Suffix::Other)
            }
            Data::ExponentialHistogram(d) => {
                let temporality = Some(d.aggregation_temporality());
                (d.data_points.len(), temporality, MetricType::Histogram, Suffix::Other)
            }
            Data::Summary(d) => (d.data_points.len(), None, MetricType::Summary, Suffix::Other),
        };
        self.points += points as u64;
        if let Err(reason) = self.deltas.check_temporality(temporality) {
            // As in Prometheus, `target_info` also covers the points of the rejected metric.
            times(data).into_iter().filter(|t| *t != 0).for_each(|t| self.cover(milliseconds(t)));
            return self.reject(points, metric, reason);
        }
        // Prometheus has no metric type for deltas.
        let is_delta = temporality == Some(m::AggregationTemporality::Delta);
        let kind = if is_delta { MetricType::Unknown } else { kind };
        let strategy = self.options.translation_strategy;
        let name = match metric_name(&metric.name, &metric.unit, suffix, strategy) {
            Ok(name) => name,
            Err(reason) => return self.reject(points, metric, &reason),
        };
        let help = metric.description.as_str().into();
        let metadata = Metadata { kind, help, unit: unit_name(&metric.unit).into() };
        let shared_bytes = target.size() + labels_size(scope);
        // Each data point copies the shared labels. Measuring them counts as one copy.
        self.series.process(shared_bytes.saturating_mul(points.max(1)))?;
        let family = Family { metric, name, metadata, is_delta, target, scope };
        match data {
            Data::Gauge(d) => d.data_points.iter().try_for_each(|p| self.number(&family, p)),
            Data::Sum(d) => d.data_points.iter().try_for_each(|p| self.number(&family, p)),
            Data::Histogram(d) => d.data_points.iter().try_for_each(|p| self.histogram(&family, p)),
            Data::ExponentialHistogram(d) => {
                d.data_points.iter().try_for_each(|p| self.exponential(&family, p))
            }
            Data::Summary(d) => d.data_points.iter().try_for_each(|p| self.summary(&family, p)),
        }
    }

    /// Records that `points` data points of a metric are invalid.
    fn reject(&mut self, points: usize, metric: &m::Metric, reason: &str) -> Result<(), Error> {
        self.rejected.add(points, &metric.name, reason);
        self.series.process(metric.name.len())
    }

    fn number(&mut self, family: &Family<'_>, p: &m::NumberDataPoint) -> Result<(), Error> {
        use m::number_data_point::Value;
        let value = match p.value {
            None => 0.0,
            Some(Value::AsDouble(value)) => value,
            Some(Value::AsInt(value)) => value as f64,
        };
        // Prometheus only stores the exemplars of sums and histograms.
        let is_sum = matches!(family.metric.data, Some(Data::Sum(_)));
        let exemplars = if is_sum { &p.exemplars[..] } else { &[] };
        let point = Point {
            attributes: &p.attributes,
            time: p.time_unix_nano,
            start: p.start_time_unix_nano,
            flags: p.flags,
            has_null: p.has_null,
            exemplars,
        };
        let Some(samples) = self.point(family, &point)? else { return Ok(()) };
        self.float(family, &samples, "", None, value, &samples.exemplars)
    }

    fn histogram(&mut self, family: &Family<'_>, p: &m::HistogramDataPoint) -> Result<(), Error> {
        let point = Point {
            attributes: &p.attributes,
            time: p.time_unix_nano,
            start: p.start_time_unix_nano,
            flags: p.flags,
            has_null: p.has_null,
            exemplars: &p.exemplars,
        };
        let Some(mut samples) = self.point(family, &point)? else { return Ok(()) };
        if self.options.convert_histograms_to_nhcb {
            if p.bucket_counts.is_empty() && !samples.is_stale {
                return self.reject(1, family.metric, "histogram data point has no buckets");
            }
            return self.native(family, &samples, with_custom_buckets(p));
        }
        let mut exemplars = std::mem::take(&mut samples.exemplars);
        let mut observed = 0u64;
        for (bound, count) in p.explicit_bounds.iter().zip(&p.bucket_counts) {
            observed = observed.saturating_add(*count);
            if *bound == f64::INFINITY {
                continue;
            }
            self.series.process(exemplars.len())?;
            let (in_bucket, above) = exemplars.into_iter().partition(|e| e.value <= *bound);
            exemplars = above;
            let le = bound.to_string();
            self.float(
                family,
                &samples,
                "_bucket",
                Some(("le", &le)),
                observed as f64,
                &in_bucket,
            )?;
        }
        let count = p.count as f64;
        self.float(family, &samples, "_bucket", Some(("le", "+Inf")), count, &exemplars)?;
        self.float(family, &samples, "_count", None, count, &[])?;
        p.sum.map_or(Ok(()), |sum| self.float(family, &samples, "_sum", None, sum, &[]))
    }

    fn exponential(
        &mut self,
        family: &Family<'_>,
        p: &m::ExponentialHistogramDataPoint,
    ) -> Result<(), Error> {
        let point = Point {
            attributes: &p.attributes,
            time: p.time_unix_nano,
            start: p.start_time_unix_nano,
            flags: p.flags,
            has_null: p.has_null,
            exemplars: &p.exemplars,
        };
        let Some(samples) = self.point(family, &point)? else { return Ok(()) };
        match exponential(p) {
            Ok(histogram) => self.native(family, &samples, histogram),
            Err(reason) => self.reject(1, family.metric, &reason),
        }
    }

    fn summary(&mut self, family: &Family<'_>, p: &m::SummaryDataPoint) -> Result<(), Error> {
        let point = Point {
            attributes: &p.attributes,
            time: p.time_unix_nano,
            start: p.start_time_unix_nano,
            flags: p.flags,
            has_null: p.has_null,
            exemplars: &[],
        };
        let Some(samples) = self.point(family, &point)? else { return Ok(()) };
        for at in &p.quantile_values {
            let quantile = at.quantile.to_string();
            self.float(family, &samples, "", Some(("quantile", &quantile)), at.value, &[])?;
        }
        self.float(family, &samples, "_count", None, p.count as f64, &[])?;
        self.float(family, &samples, "_sum", None, p.sum, &[])
    }

    /// Converts the common fields of a data point. If it is invalid, records the rejection and
    /// returns `None`.
    fn point(
        &mut self,
        family: &Family<'_>,
        point: &Point<'_>,
    ) -> Result<Option<SampleContext>, Error> {
        let labels = match self.point_labels(family, point) {
            Ok(labels) => labels,
            Err(reason) => return self.reject(1, family.metric, &reason).map(|()| None),
        };
        let time = milliseconds(point.time);
        self.cover(time);
        let start = milliseconds(point.start);
        if family.is_delta && !is_stale(point.flags) && !(1..point.time).contains(&point.start) {
            let name = &family.metric.name;
            self.warning.get_or_insert_with(|| format!("metric {name:?}: {NO_START_TIME}"));
        }
        let exemplars = point.exemplars.iter().filter_map(exemplar).collect();
        Ok(Some(SampleContext { labels, time, start, is_stale: is_stale(point.flags), exemplars }))
    }

    /// Returns the labels of a data point without the metric name, or the reason why the data point
    /// is invalid.
    fn point_labels(&self, family: &Family<'_>, point: &Point<'_>) -> Result<Labels, String> {
        if point.time == 0 {
            return Err("data point has no timestamp".to_owned());
        }
        if point.has_null && !is_stale(point.flags) {
            return Err(NULL_NUMBER.to_owned());
        }
        let mut pairs = labels(point.attributes, self.options)?;
        pairs.remove(METRIC_NAME);
        family.target.add_to(&mut pairs);
        pairs.extend(family.scope.clone());
        if family.is_delta {
            self.deltas.check_labels(&pairs)?;
        }
        Labels::from_pairs(&pairs).map_err(|error| error.to_string())
    }

    /// Extends the time range of the current resource to include `time`.
    fn cover(&mut self, time: i64) {
        let (first, last) = self.time_range.unwrap_or((time, time));
        self.time_range = Some((first.min(time), last.max(time)));
    }

    fn float(
        &mut self,
        family: &Family<'_>,
        samples: &SampleContext,
        suffix: &str,
        label: Option<(&str, &str)>,
        value: f64,
        exemplars: &[Exemplar],
    ) -> Result<(), Error> {
        let mut labels = samples.labels.builder();
        labels.set(METRIC_NAME, &format!("{}{suffix}", family.name));
        if let Some((name, value)) = label {
            labels.set(name, value);
        }
        let mut series = Series { labels: labels.build(), ..Series::default() };
        let value = if samples.is_stale { stale_nan() } else { value };
        series.floats.push(samples.time, value, samples.start);
        self.series.push(&series, exemplars, &family.metadata)
    }

    fn native(
        &mut self,
        family: &Family<'_>,
        samples: &SampleContext,
        mut histogram: Histogram,
    ) -> Result<(), Error> {
        if family.is_delta {
            histogram.reset_hint = ResetHint::Gauge;
        }
        let labels = samples.labels.builder().set(METRIC_NAME, &family.name).build();
        let mut series = Series { labels, ..Series::default() };
        series.histograms.push(samples.time, Arc::new(histogram), samples.start);
        self.series.push(&series, &samples.exemplars, &family.metadata)
    }
}

/// Returns the timestamps of a metric's data points, in nanoseconds.
fn times(data: &Data) -> Vec<u64> {
    match data {
        Data::Gauge(d) => d.data_points.iter().map(|p| p.time_unix_nano).collect(),
        Data::Sum(d) => d.data_points.iter().map(|p| p.time_unix_nano).collect(),
        Data::Histogram(d) => d.data_points.iter().map(|p| p.time_unix_nano).collect(),
        Data::ExponentialHistogram(d) => d.data_points.iter().map(|p| p.time_unix_nano).collect(),
        Data::Summary(d) => d.data_points.iter().map(|p| p.time_unix_nano).collect(),
    }
}

/// Converts nanoseconds to milliseconds, truncating as Prometheus does.
fn milliseconds(nanoseconds: u64) -> i64 {
    (nanoseconds / 1_000_000).cast_signed()
}

/// Converts an exemplar, including its trace and span IDs. Returns `None` if it has no value or its
/// labels are invalid.
fn exemplar(e: &m::Exemplar) -> Option<Exemplar> {
    use m::exemplar::Value;
    let value = match e.value? {
        Value::AsDouble(value) => value,
        Value::AsInt(value) => value as f64,
    };
    let trace = [("trace_id", hex_id(&e.trace_id)), ("span_id", hex_id(&e.span_id))];
    let trace = trace.into_iter().filter(|(_, id)| !id.is_empty());
    let mut pairs: LabelMap = trace.map(|(name, id)| (name.to_owned(), id)).collect();
    let attributes = e.filtered_attributes.iter().filter(|a| !pairs.contains_key(&a.key));
    let attributes: LabelMap =
        attributes.map(|a| (a.key.clone(), text(a.value.as_ref()))).collect();
    let characters =
        |(name, value): (&String, &String)| name.chars().count() + value.chars().count();
    if pairs.iter().chain(&attributes).map(characters).sum::<usize>() <= MAX_EXEMPLAR_LABEL_CHARS {
        pairs.extend(attributes);
    }
    let labels = Labels::from_pairs(&pairs).ok()?;
    Some(Exemplar { labels, value, timestamp: milliseconds(e.time_unix_nano) })
}

/// Formats a trace or span ID as hexadecimal.
///
/// OTLP/JSON encodes IDs as hexadecimal, but the JSON decoder reads them as base64. Encoding them
/// as base64 again restores the original digits.
fn hex_id(id: &[u8]) -> String {
    match id.len() {
        8 | 16 if id.iter().all(|byte| *byte == 0) => String::new(),
        8 | 16 => id.iter().map(|byte| format!("{byte:02x}")).collect(),
        _ => STANDARD.encode(id),
    }
}
