//! Conversion of OpenTelemetry resources. Identifying and promoted attributes become labels on
//! every series, and `target_info` carries the other attributes.

use varve_model::{Error, Labels, METRIC_NAME, Metadata, MetricType, Series};

use crate::Options;
use crate::attributes::{LabelMap, labels, labels_size, text};
use crate::message::messages::KeyValue;
use crate::output::{LABEL_OVERHEAD, Output};

const NAMESPACE: &str = "service.namespace";
const NAME: &str = "service.name";
const INSTANCE: &str = "service.instance.id";

/// Interval between `target_info` samples, in milliseconds. This is half of the default lookback
/// delta.
const TARGET_INFO_INTERVAL_MS: i64 = 150_000;
/// Maximum number of intervals that `target_info` covers per resource and request.
const MAX_TARGET_INFO_INTERVALS: i64 = 1_000;

/// The labels that are added to all series of a resource.
pub(crate) struct Target {
    /// Promoted resource attributes. They do not override the labels of a data point.
    promoted: LabelMap,
    /// The `job` and `instance` labels. They override the labels of a data point.
    identity: Vec<(&'static str, String)>,
}

impl Target {
    pub(crate) fn new(attributes: &[KeyValue], options: &Options) -> Self {
        let value = |key: &str| {
            let attribute = attributes.iter().find(|a| a.key == key)?;
            Some(text(attribute.value.as_ref())).filter(|value| !value.is_empty())
        };
        let job = value(NAME).map(|name| match value(NAMESPACE) {
            Some(namespace) => format!("{namespace}/{name}"),
            None => name,
        });
        let identity = [("job", job), ("instance", value(INSTANCE))];
        let promoted =
            attributes.iter().filter(|a| match options.promote_all_resource_attributes {
                true => !options.ignore_resource_attributes.contains(&a.key),
                false => options.promote_resource_attributes.contains(&a.key),
            });
        Self {
            // Attributes whose keys do not translate to valid label names are dropped.
            promoted: promoted.filter_map(|a| labels([a], options).ok()).flatten().collect(),
            identity: identity.into_iter().filter_map(|(name, v)| Some((name, v?))).collect(),
        }
    }

    /// Returns the number of bytes that [`Self::add_to`] copies.
    pub(crate) fn size(&self) -> usize {
        let identity = self.identity.iter().map(|(name, value)| name.len() + value.len());
        labels_size(&self.promoted) + identity.map(|text| text + LABEL_OVERHEAD).sum::<usize>()
    }

    /// Adds the resource's labels to the labels of a data point.
    pub(crate) fn add_to(&self, labels: &mut LabelMap) {
        for (name, value) in &self.promoted {
            let own = labels.entry(name.clone()).or_default();
            if own.is_empty() {
                own.clone_from(value);
            }
        }
        for (name, value) in &self.identity {
            labels.insert((*name).to_owned(), value.clone());
        }
    }

    /// Writes the resource's `target_info` series, covering the time range of its data points.
    ///
    /// Nothing is written if the resource has neither `job` nor `instance` to join on, or if the
    /// series would have no other labels.
    pub(crate) fn info(
        &self,
        attributes: &[KeyValue],
        (first, last): (i64, i64),
        options: &Options,
        out: &mut Output<'_>,
    ) -> Result<(), Error> {
        let identifies = |a: &&KeyValue| [NAMESPACE, NAME, INSTANCE].contains(&&*a.key);
        let keep = options.keep_identifying_resource_attributes;
        let has_more = keep || attributes.iter().any(|a| !identifies(&a));
        if self.identity.is_empty() || !has_more {
            return Ok(());
        }
        let included = attributes.iter().filter(|a| keep || !identifies(a));
        let valid = included.filter(|a| labels([*a], options).is_ok());
        let mut pairs = labels(valid, options).unwrap_or_default();
        for (name, value) in &self.identity {
            pairs.insert((*name).to_owned(), value.clone());
        }
        pairs.insert(METRIC_NAME.to_owned(), "target_info".to_owned());
        // The client did not send this series, so no data is lost if its labels are invalid.
        let Ok(labels) = Labels::from_pairs(&pairs) else { return Ok(()) };
        let mut series = Series { labels, ..Series::default() };
        let mut time =
            first.max(last.saturating_sub(MAX_TARGET_INFO_INTERVALS * TARGET_INFO_INTERVAL_MS));
        while time < last {
            series.floats.push(time, 1.0, 0);
            time += TARGET_INFO_INTERVAL_MS;
        }
        series.floats.push(last, 1.0, 0);
        let (kind, help) = (MetricType::Gauge, "Target metadata".into());
        out.push(&series, &[], &Metadata { kind, help, unit: "".into() })
    }
}
