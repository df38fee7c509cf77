//! Template values and their formatting.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use varve_model::{Histogram, Labels};
use varve_promql::number::general;
use varve_promql::value::{InstantSample, Value as Number};

use crate::time::{Span, Time};

/// The size that a value counts for in addition to its content, in bytes. It also limits the nesting
/// of values, whose total size grows with the square of the depth.
const VALUE_BYTES: usize = 256;

/// A template value. Each variant corresponds to a Go type, whose name appears in errors.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    /// The result of looking up a missing key.
    Missing,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    Labels(Labels),
    Args(Arc<BTreeMap<String, Value>>),
    Sample(Arc<InstantSample>),
    Samples(Arc<[Arc<InstantSample>]>),
    Histogram(Arc<Histogram>),
    Time(Time),
    Span(Span),
    Alert(Arc<Alert>),
}

/// The alert data, which is the initial value of `.` (dot) in a template.
#[derive(Clone, Debug)]
pub(crate) struct Alert {
    pub(crate) labels: Labels,
    pub(crate) external_labels: Labels,
    pub(crate) external_url: String,
    pub(crate) value: Value,
}

impl Value {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    /// Returns the approximate size of the value and of its text, in bytes. Shared parts count each
    /// time that they appear.
    pub(crate) fn size(&self) -> usize {
        let sample = |sample: &InstantSample| match &sample.value {
            Number::Float(_) => sample.labels.memory(),
            Number::Histogram(histogram) => sample.labels.memory() + histogram.memory(),
        };
        VALUE_BYTES
            + match self {
                Self::Text(text) => text.len(),
                Self::Labels(labels) => labels.memory(),
                Self::Args(args) => args.values().map(Self::size).sum(),
                Self::Sample(one) => sample(one),
                Self::Samples(all) => all.iter().map(|one| sample(one)).sum(),
                Self::Histogram(histogram) => histogram.memory(),
                Self::Alert(alert) => alert.labels.memory() + alert.value.size(),
                _ => 0,
            }
    }

    /// Returns the name of the corresponding Go type.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Missing => "<nil>",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::Labels(_) => "map[string]string",
            Self::Args(_) => "map[string]interface {}",
            Self::Sample(_) => "*template.sample",
            Self::Samples(_) => "template.queryResult",
            Self::Histogram(_) => "*histogram.FloatHistogram",
            Self::Time(_) => "*time.Time",
            Self::Span(_) => "time.Duration",
            Self::Alert(_) => "struct",
        }
    }

    /// Returns whether `if` treats the value as true. Only zero and empty values are false.
    pub(crate) fn is_true(&self) -> bool {
        match self {
            Self::Missing => false,
            Self::Bool(on) => *on,
            Self::Int(number) => *number != 0,
            Self::Float(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::Labels(labels) => !labels.is_empty(),
            Self::Args(args) => !args.is_empty(),
            Self::Samples(samples) => !samples.is_empty(),
            Self::Span(span) => span.0 != 0,
            Self::Sample(_) | Self::Histogram(_) | Self::Time(_) | Self::Alert(_) => true,
        }
    }

    /// Returns the field `name`, or calls the method `name` with `arguments`.
    ///
    /// # Errors
    /// Fails if the value has no such field or method.
    pub(crate) fn field(&self, name: &str, arguments: &[Self]) -> Result<Self, String> {
        let value_of_field = match (self, name) {
            (Self::Labels(labels), _) => Some(Self::text(labels.get(name))),
            (Self::Args(args), _) => Some(args.get(name).cloned().unwrap_or(Self::Missing)),
            (Self::Alert(alert), "Labels") => Some(Self::Labels(alert.labels.clone())),
            (Self::Alert(alert), "ExternalLabels") => {
                Some(Self::Labels(alert.external_labels.clone()))
            }
            (Self::Alert(alert), "ExternalURL") => Some(Self::text(&alert.external_url)),
            (Self::Alert(alert), "Value") => Some(alert.value.clone()),
            (Self::Sample(sample), "Labels") => Some(Self::Labels(sample.labels.clone())),
            (Self::Sample(sample), "Value") => Some(Self::from(&sample.value)),
            (Self::Histogram(h), "Sum") => Some(Self::Float(h.sum)),
            (Self::Histogram(h), "Count") => Some(Self::Float(h.count())),
            (Self::Time(time), _) => return time.method(name, arguments),
            (Self::Span(span), _) => return span.method(name, arguments),
            _ => None,
        };
        match value_of_field {
            Some(_) if !arguments.is_empty() => {
                Err(format!("{name} is not a method but has arguments"))
            }
            Some(value) => Ok(value),
            None => Err(format!("can't evaluate field {name} in type {}", self.type_name())),
        }
    }
}

impl From<&Number> for Value {
    fn from(number: &Number) -> Self {
        match number {
            Number::Float(number) => Self::Float(*number),
            Number::Histogram(histogram) => Self::Histogram(Arc::clone(histogram)),
        }
    }
}

/// Formats like Go's `%v`.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("<no value>"),
            Self::Bool(on) => write!(f, "{on}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Float(number) => f.write_str(&general(*number)),
            Self::Text(text) => f.write_str(text),
            Self::Labels(labels) => map(f, labels.iter()),
            Self::Args(args) => map(f, args.iter()),
            Self::Sample(sample) => {
                write!(f, "&{{{} {}}}", Self::Labels(sample.labels.clone()), sample.value)
            }
            Self::Samples(samples) => {
                let texts = samples.iter().map(|s| Self::Sample(Arc::clone(s)).to_string());
                write!(f, "[{}]", texts.collect::<Vec<_>>().join(" "))
            }
            Self::Histogram(histogram) => Number::Histogram(Arc::clone(histogram)).fmt(f),
            Self::Time(time) => time.fmt(f),
            Self::Span(span) => span.fmt(f),
            Self::Alert(alert) => {
                let labels = [&alert.labels, &alert.external_labels];
                let [labels, external] = labels.map(|labels| Self::Labels(labels.clone()));
                write!(f, "{{{labels} {external} {} {}}}", alert.external_url, alert.value)
            }
        }
    }
}

fn map<K: fmt::Display, V: fmt::Display>(
    f: &mut fmt::Formatter<'_>,
    pairs: impl Iterator<Item = (K, V)>,
) -> fmt::Result {
    let pairs: Vec<String> = pairs.map(|(key, value)| format!("{key}:{value}")).collect();
    write!(f, "map[{}]", pairs.join(" "))
}
