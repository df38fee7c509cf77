//! From the points of a request to series.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use varve_model::{
    Exemplar, Histogram, Labels, METRIC_NAME, Metadata, MetricType, Series, stale_nan,
};
use varve_wire::prompb::{RequestV2, v2};

use crate::attributes::{Pairs, labels, text};
use crate::histogram::{exponential, is_gone, with_custom_buckets};
use crate::message::messages as m;
use crate::message::messages::metric::Data;
use crate::names::{Suffix, metric_name, unit_name};
use crate::resource::Target;
use crate::scope::{colliding, scope_labels};
use crate::{Options, Rejected};

/// Most characters that an exemplar's labels may have; attributes beyond it are left out.
const MAX_EXEMPLAR: usize = 128;

const DELTA: &str = "it counts from report to report; put the Collector's deltatocumulative processor before Varve, or set the SDK's temporality to cumulative";

/// What a request holds.
#[derive(Debug, Default)]
pub struct Converted {
    /// Its points, as series.
    pub series: v2::Request,
    /// `target_info`, which nobody has sent: it is no loss when some of it is refused.
    pub targets: v2::Request,
    /// Points that are no samples.
    pub rejected: Rejected,
    /// How many points there are, those that are rejected included.
    pub points: u64,
}

/// Makes series of a request's points.
pub fn convert(request: &m::ExportRequest, options: &Options) -> Converted {
    let mut targets = RequestV2::new();
    let mut writer = Writer {
        options,
        series: RequestV2::new(),
        rejected: Rejected::default(),
        points: 0,
        times: None,
    };
    for from in &request.resource_metrics {
        let resource = from.resource.clone().unwrap_or_default();
        let target = Target::new(&resource.attributes, options);
        writer.times = None;
        let colliding = colliding(&from.scope_metrics, options);
        for scope in &from.scope_metrics {
            let (labels, none) = (scope_labels(scope, options), Pairs::new());
            for metric in &scope.metrics {
                let is_named = options.promote_scope_metadata || colliding.contains(&*metric.name);
                writer.metric(metric, &target, if is_named { &labels } else { &none });
            }
        }
        if let Some(times) = writer.times {
            // Labels that are none were left out before.
            let _ = target.info(&resource, times, options, &mut targets);
        }
    }
    let Writer { series, rejected, points, .. } = writer;
    Converted { series: series.finish(), targets: targets.finish(), rejected, points }
}

struct Writer<'a> {
    options: &'a Options,
    series: RequestV2,
    rejected: Rejected,
    points: u64,
    /// First and last time of the resource's points.
    times: Option<(i64, i64)>,
}

/// What the points of one metric have in common.
struct Family<'a> {
    metric: &'a m::Metric,
    name: String,
    metadata: Metadata,
    target: &'a Target,
    scope: &'a Pairs,
}

/// What all kinds of points have.
struct Point<'a> {
    attributes: &'a [m::KeyValue],
    time: u64,
    start: u64,
    flags: u32,
    exemplars: &'a [m::Exemplar],
}

/// A point's samples, all at its time.
struct Samples {
    labels: Labels,
    time: i64,
    start: i64,
    is_gone: bool,
    exemplars: Vec<Exemplar>,
}

impl Writer<'_> {
    fn metric(&mut self, metric: &m::Metric, target: &Target, scope: &Pairs) {
        use m::AggregationTemporality::Cumulative;
        let Some(data) = &metric.data else {
            return self.rejected.add(1, &metric.name, "it has no data");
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
        if temporality.is_some_and(|temporality| temporality != Cumulative) {
            return self.rejected.add(points, &metric.name, DELTA);
        }
        let strategy = self.options.translation_strategy;
        let name = match metric_name(&metric.name, &metric.unit, suffix, strategy) {
            Ok(name) => name,
            Err(why) => return self.rejected.add(points, &metric.name, &why),
        };
        let help = metric.description.as_str().into();
        let metadata = Metadata { kind, help, unit: unit_name(&metric.unit).into() };
        let family = Family { metric, name, metadata, target, scope };
        match data {
            Data::Gauge(d) => d.data_points.iter().for_each(|p| self.number(&family, p)),
            Data::Sum(d) => d.data_points.iter().for_each(|p| self.number(&family, p)),
            Data::Histogram(d) => d.data_points.iter().for_each(|p| self.histogram(&family, p)),
            Data::ExponentialHistogram(d) => {
                d.data_points.iter().for_each(|p| self.exponential(&family, p));
            }
            Data::Summary(d) => d.data_points.iter().for_each(|p| self.summary(&family, p)),
        }
    }

    fn number(&mut self, family: &Family<'_>, p: &m::NumberDataPoint) {
        use m::number_data_point::Value;
        let value = match p.value {
            None => 0.0,
            Some(Value::AsDouble(value)) => value,
            Some(Value::AsInt(value)) => value as f64,
        };
        // Prometheus keeps exemplars of counters and histograms.
        let is_counter = family.metadata.kind == MetricType::Counter;
        let exemplars = if is_counter { &p.exemplars[..] } else { &[] };
        let point = Point {
            attributes: &p.attributes,
            time: p.time_unix_nano,
            start: p.start_time_unix_nano,
            flags: p.flags,
            exemplars,
        };
        if let Some(mut samples) = self.point(family, &point) {
            let exemplars = std::mem::take(&mut samples.exemplars);
            self.float(family, &samples, "", None, value, &exemplars);
        }
    }

    fn histogram(&mut self, family: &Family<'_>, p: &m::HistogramDataPoint) {
        let point = Point {
            attributes: &p.attributes,
            time: p.time_unix_nano,
            start: p.start_time_unix_nano,
            flags: p.flags,
            exemplars: &p.exemplars,
        };
        let Some(mut samples) = self.point(family, &point) else { return };
        if self.options.convert_histograms_to_nhcb {
            if p.bucket_counts.is_empty() && !samples.is_gone {
                return self.rejected.add(1, &family.metric.name, "it has no buckets");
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
            let (here, above) = exemplars.into_iter().partition(|e| e.value <= *bound);
            exemplars = above;
            let le = bound.to_string();
            self.float(family, &samples, "_bucket", Some(("le", &le)), observed as f64, &here);
        }
        let count = p.count as f64;
        self.float(family, &samples, "_bucket", Some(("le", "+Inf")), count, &exemplars);
        self.float(family, &samples, "_count", None, count, &[]);
        if let Some(sum) = p.sum {
            self.float(family, &samples, "_sum", None, sum, &[]);
        }
    }

    fn exponential(&mut self, family: &Family<'_>, p: &m::ExponentialHistogramDataPoint) {
        let point = Point {
            attributes: &p.attributes,
            time: p.time_unix_nano,
            start: p.start_time_unix_nano,
            flags: p.flags,
            exemplars: &p.exemplars,
        };
        let Some(samples) = self.point(family, &point) else { return };
        match exponential(p) {
            Ok(histogram) => self.native(family, &samples, histogram),
            Err(why) => self.rejected.add(1, &family.metric.name, &why),
        }
    }

    fn summary(&mut self, family: &Family<'_>, p: &m::SummaryDataPoint) {
        let point = Point {
            attributes: &p.attributes,
            time: p.time_unix_nano,
            start: p.start_time_unix_nano,
            flags: p.flags,
            exemplars: &[],
        };
        let Some(samples) = self.point(family, &point) else { return };
        for at in &p.quantile_values {
            let quantile = at.quantile.to_string();
            self.float(family, &samples, "", Some(("quantile", &quantile)), at.value, &[]);
        }
        self.float(family, &samples, "_count", None, p.count as f64, &[]);
        self.float(family, &samples, "_sum", None, p.sum, &[]);
    }

    /// What the samples of a point have in common; `None` when it is refused.
    fn point(&mut self, family: &Family<'_>, point: &Point<'_>) -> Option<Samples> {
        let mut refuse = |why: &str| self.rejected.add(1, &family.metric.name, why);
        if point.time == 0 {
            refuse("a point has no time");
            return None;
        }
        let mut pairs = match labels(point.attributes, self.options) {
            Ok(pairs) => pairs,
            Err(why) => {
                refuse(&why);
                return None;
            }
        };
        pairs.remove(METRIC_NAME);
        family.target.add_to(&mut pairs);
        pairs.extend(family.scope.clone());
        let labels = match Labels::from_pairs(&pairs) {
            Ok(labels) => labels,
            Err(error) => {
                refuse(&error.to_string());
                return None;
            }
        };
        let time = milliseconds(point.time);
        let (first, last) = self.times.unwrap_or((time, time));
        self.times = Some((first.min(time), last.max(time)));
        let start = milliseconds(point.start);
        let exemplars = point.exemplars.iter().filter_map(exemplar).collect();
        Some(Samples { labels, time, start, is_gone: is_gone(point.flags), exemplars })
    }

    fn float(
        &mut self,
        family: &Family<'_>,
        samples: &Samples,
        suffix: &str,
        label: Option<(&str, &str)>,
        value: f64,
        exemplars: &[Exemplar],
    ) {
        let mut labels = samples.labels.builder();
        labels.set(METRIC_NAME, &format!("{}{suffix}", family.name));
        if let Some((name, value)) = label {
            labels.set(name, value);
        }
        let mut series = Series { labels: labels.build(), ..Series::default() };
        let value = if samples.is_gone { stale_nan() } else { value };
        let counts = family.metadata.kind != MetricType::Gauge;
        series.floats.push(samples.time, value, if counts { samples.start } else { 0 });
        self.series.push(&series, exemplars, Some(&family.metadata));
    }

    fn native(&mut self, family: &Family<'_>, samples: &Samples, histogram: Histogram) {
        let labels = samples.labels.builder().set(METRIC_NAME, &family.name).build();
        let mut series = Series { labels, ..Series::default() };
        series.histograms.push(samples.time, Arc::new(histogram), samples.start);
        self.series.push(&series, &samples.exemplars, Some(&family.metadata));
    }
}

/// Cut, not rounded, as Prometheus does.
fn milliseconds(nanoseconds: u64) -> i64 {
    (nanoseconds / 1_000_000).cast_signed()
}

/// An exemplar with its trace; `None` when it has no value.
fn exemplar(e: &m::Exemplar) -> Option<Exemplar> {
    use m::exemplar::Value;
    let value = match e.value? {
        Value::AsDouble(value) => value,
        Value::AsInt(value) => value as f64,
    };
    let trace = [("trace_id", digits(&e.trace_id)), ("span_id", digits(&e.span_id))];
    let trace = trace.into_iter().filter(|(_, id)| !id.is_empty());
    let mut pairs: Pairs = trace.map(|(name, id)| (name.to_owned(), id)).collect();
    let attributes = e.filtered_attributes.iter().filter(|a| !pairs.contains_key(&a.key));
    let attributes: Pairs = attributes.map(|a| (a.key.clone(), text(a.value.as_ref()))).collect();
    let characters =
        |(name, value): (&String, &String)| name.chars().count() + value.chars().count();
    if pairs.iter().chain(&attributes).map(characters).sum::<usize>() <= MAX_EXEMPLAR {
        pairs.extend(attributes);
    }
    let labels = Labels::from_pairs(&pairs).ok()?;
    Some(Exemplar { labels, value, timestamp: milliseconds(e.time_unix_nano) })
}

/// An id as hexadecimal digits. JSON has those in place of bytes, and was read as if they
/// were base64: written as such they are the digits again.
fn digits(id: &[u8]) -> String {
    match id.len() {
        8 | 16 if id.iter().all(|byte| *byte == 0) => String::new(),
        8 | 16 => id.iter().map(|byte| format!("{byte:02x}")).collect(),
        _ => STANDARD.encode(id),
    }
}
