//! Collects the series of one push by metric family, for both body formats.

use std::collections::HashMap;

use varve_model::{LabelMap, LabelSet, Labels, METRIC_NAME, RequestMemory};

/// Maximum memory for the series of one push. A histogram repeats its labels in every bucket, so
/// the size of the body does not bound this memory.
const MAX_SERIES_MEMORY: usize = 256 << 20;
/// Memory of a series in addition to its labels, in bytes.
const SERIES_OVERHEAD: usize = 64;
/// Memory of a family in addition to its name and its series, in bytes.
const FAMILY_OVERHEAD: usize = 256;
/// Number of copies of the series that exist while a push is stored and written.
const COPIES: usize = 3;

/// A metric family: the series that share a metric name.
#[derive(Clone, Debug, PartialEq)]
pub struct Family {
    /// The metric name, without a `_bucket`, `_count` or `_sum` suffix.
    pub name: String,
    /// The series and their values, sorted by labels. Each label set includes the full metric name.
    pub series: Vec<(Labels, f64)>,
}

/// The way in which the metrics of a family map to series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Shape {
    /// One series per metric: a counter, a gauge or an untyped metric.
    #[default]
    Single,
    Histogram,
    Summary,
}

/// One value of a histogram or summary.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Component {
    Count,
    Sum,
    /// A histogram bucket with its upper bound.
    Bucket(f64),
    Quantile(f64),
}

/// The metric families of one push.
pub(crate) struct Families {
    by_name: HashMap<String, PartialFamily>,
    memory: usize,
    request: RequestMemory,
}

#[derive(Default)]
struct PartialFamily {
    shape: Shape,
    series: LabelMap<f64>,
    /// The labels of each histogram or summary, without `le` and `quantile`.
    distributions: LabelSet,
}

impl Families {
    /// Creates an empty collection that charges its families and series to `request`.
    pub(crate) fn new(request: &RequestMemory) -> Self {
        Self { by_name: HashMap::new(), memory: 0, request: request.clone() }
    }

    /// Runs `parse`, and charges `bytes` for its temporary data until it returns.
    pub(crate) fn with_temporary(
        &mut self,
        bytes: usize,
        parse: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        self.request.charge(bytes).map_err(|error| error.message)?;
        let parsed = parse(self);
        self.request.refund(bytes);
        parsed
    }

    /// Returns the shape of the family called `name`, if the family exists.
    pub(crate) fn shape(&self, name: &str) -> Option<Shape> {
        self.by_name.get(name).map(|family| family.shape)
    }

    /// Sets the shape of a family, and creates the family if necessary.
    pub(crate) fn declare(&mut self, name: &str, shape: Shape) -> Result<(), String> {
        self.family(name)?.shape = shape;
        Ok(())
    }

    /// Removes a family and its series.
    pub(crate) fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// Adds the series of a counter, gauge or untyped metric. Fails if the series exists.
    pub(crate) fn add_single(&mut self, labels: Labels, value: f64) -> Result<(), String> {
        self.charge(&labels)?;
        match self.family(labels.metric_name())?.series.insert(labels.clone(), value) {
            Some(_) => Err(format!("{labels} was collected before")),
            None => Ok(()),
        }
    }

    /// Sets one value of the histogram or summary `metric`, whose metric name is the family name.
    pub(crate) fn set_component(
        &mut self,
        metric: &Labels,
        component: Component,
        value: f64,
    ) -> Result<(), String> {
        let labels = component.labels(metric);
        self.charge(&labels)?;
        let family = self.family(metric.metric_name())?;
        family.series.insert(labels, value);
        if family.distributions.insert(metric.clone()) {
            // `finish` adds up to three series, and the labels of the metric are kept until then.
            (0..4).try_for_each(|_| self.charge(metric))?;
        }
        Ok(())
    }

    /// Returns the families that have series, sorted by name.
    ///
    /// Like Pushgateway, this completes histograms and summaries. A missing sum or count is 0, and
    /// a missing `+Inf` bucket has the value of the count.
    pub(crate) fn finish(self) -> Vec<Family> {
        let complete = |(name, family): (String, PartialFamily)| {
            let PartialFamily { shape, mut series, distributions } = family;
            for metric in &distributions {
                series.entry(Component::Sum.labels(metric)).or_insert(0.0);
                let count = *series.entry(Component::Count.labels(metric)).or_insert(0.0);
                if shape == Shape::Histogram {
                    series.entry(Component::Bucket(f64::INFINITY).labels(metric)).or_insert(count);
                }
            }
            let mut series: Vec<_> = series.into_iter().collect();
            series.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            (!series.is_empty()).then_some(Family { name, series })
        };
        let mut families: Vec<_> = self.by_name.into_iter().filter_map(complete).collect();
        families.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        families
    }

    fn family(&mut self, name: &str) -> Result<&mut PartialFamily, String> {
        if !self.by_name.contains_key(name) {
            self.charge_bytes(FAMILY_OVERHEAD + name.len())?;
        }
        Ok(self.by_name.entry(name.to_owned()).or_default())
    }

    /// Charges the memory of a series with the given labels.
    pub(crate) fn charge(&mut self, labels: &Labels) -> Result<(), String> {
        self.charge_bytes(labels.memory() + SERIES_OVERHEAD)
    }

    fn charge_bytes(&mut self, bytes: usize) -> Result<(), String> {
        self.request.charge(COPIES * bytes).map_err(|error| error.message)?;
        self.memory += bytes;
        if self.memory > MAX_SERIES_MEMORY {
            return Err(format!(
                "the pushed series need more than {MAX_SERIES_MEMORY} bytes of memory; split them \
                 into several groups"
            ));
        }
        Ok(())
    }
}

impl Component {
    /// Returns the labels of this component's series in the histogram or summary `metric`.
    fn labels(self, metric: &Labels) -> Labels {
        let mut labels = metric.builder();
        let suffix = match self {
            Self::Count => "_count",
            Self::Sum => "_sum",
            Self::Bucket(bound) => {
                labels.set("le", &format_bound(bound));
                "_bucket"
            }
            Self::Quantile(quantile) => {
                labels.set("quantile", &format_bound(quantile));
                ""
            }
        };
        labels.set(METRIC_NAME, &format!("{}{suffix}", metric.metric_name())).build()
    }
}

/// Formats a value of `le` or `quantile` as Prometheus 3 stores it, such as `1.0` or `2.5e+06`.
fn format_bound(value: f64) -> String {
    if value == 0.0 {
        return "0.0".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let scientific = format!("{value:e}");
    let parts = scientific.split_once('e');
    match parts.and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((digits, exponent)) if !(-4..6).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ if value.fract() == 0.0 => format!("{value}.0"),
        _ => value.to_string(),
    }
}

#[cfg(test)]
impl Family {
    /// Formats each series of `families` as `family: labels value`.
    pub(crate) fn lines(families: &[Self]) -> Vec<String> {
        let lines = families.iter().flat_map(|Self { name, series }| {
            series.iter().map(move |(labels, value)| format!("{name}: {labels} {value}"))
        });
        lines.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_formatted_like_prometheus() {
        for (value, expected) in [
            (-0.0, "0.0"),
            (1.0, "1.0"),
            (-2.5, "-2.5"),
            (0.0001, "0.0001"),
            (0.000025, "2.5e-05"),
            (100_000.0, "100000.0"),
            (1e6, "1e+06"),
            (1_048_576.0, "1.048576e+06"),
            (1e100, "1e+100"),
            (f64::NEG_INFINITY, "-Inf"),
            (f64::NAN, "NaN"),
        ] {
            assert_eq!(format_bound(value), expected);
        }
    }
}
