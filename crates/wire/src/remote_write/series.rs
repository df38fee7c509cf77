//! A single series of a remote write request, and the errors that affect only that series.

use varve_model::{
    Histogram, HistogramError, Labels, LabelsError, METRIC_NAME, Metadata, MetricType,
};

use crate::batch::Samples;

use super::fields::Fields;
use super::{Budget, DecodeError};

/// An error that invalidates one series or exemplar, but not the whole request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SeriesError {
    /// The number of label references is odd, so they do not form name-value pairs.
    #[error("has {0} label references, an odd number")]
    OddReferences(usize),
    /// A label reference is outside the symbol table.
    #[error("refers to symbol {reference} but the request has only {symbols} symbols")]
    NoSuchSymbol {
        /// The invalid reference.
        reference: u32,
        /// The number of symbols in the request.
        symbols: usize,
    },
    /// A label message is malformed.
    #[error("has a label that is not a protobuf message")]
    MalformedLabel,
    /// A label name or value is not valid UTF-8.
    #[error("has a label name or value that is not valid UTF-8: {0:?}")]
    NotUtf8(String),
    /// The pairs do not form a valid label set.
    #[error("{0}")]
    Labels(#[from] LabelsError),
}

/// One series of a request, with decoded samples and unparsed labels.
///
/// A reader refills the same value for each series to reuse its buffers.
#[derive(Debug, Default)]
pub struct RawSeries<'a> {
    /// The keyed hash of the tenant and labels, or 0 if `error` is set.
    pub fingerprint: u128,
    /// The label error detected while reading the series, if any. Labels are not fully parsed at
    /// that point, so [`RawSeries::labels`] may detect other errors.
    pub error: Option<SeriesError>,
    /// The float samples in request order. Timestamps may be unsorted or repeated.
    pub floats: Samples<f64>,
    /// The histogram samples in request order.
    pub histograms: Vec<RawHistogram>,
    /// The exemplars in request order.
    pub exemplars: Vec<RawExemplar>,
    /// The metadata of the metric family (2.0 only).
    pub metadata: Option<RawMetadata<'a>>,
    /// Runs of adjacent encoded label fields (1.0 only).
    pub(super) runs: Vec<&'a [u8]>,
    /// Label names and values (2.0 only).
    pub(super) pairs: Vec<(&'a [u8], &'a [u8])>,
    /// Labels that are set on the series, replacing any with the same names.
    pub(super) overrides: &'a [(String, String)],
}

/// One histogram sample of a series.
#[derive(Clone, Debug, PartialEq)]
pub struct RawHistogram {
    /// The timestamp in milliseconds since the epoch.
    pub time: i64,
    /// The start timestamp, or 0 if there is none.
    pub start: i64,
    /// The histogram, or the error from decoding its buckets.
    pub value: Result<Histogram, HistogramError>,
}

/// One exemplar of a series.
#[derive(Clone, Debug, PartialEq)]
pub struct RawExemplar {
    /// The timestamp in milliseconds since the epoch.
    pub time: i64,
    /// The observed value.
    pub value: f64,
    /// The exemplar's labels, or the error from decoding them.
    pub labels: Result<Labels, SeriesError>,
}

/// The metric family metadata attached to a remote write 2.0 series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawMetadata<'a> {
    /// The metric type.
    pub kind: MetricType,
    /// The help text.
    pub help: &'a [u8],
    /// The unit.
    pub unit: &'a [u8],
    /// A hash of the type, help text and unit, used to detect changes.
    pub fingerprint: u64,
}

impl RawMetadata<'_> {
    /// Converts to the model type, replacing invalid UTF-8.
    pub fn to_metadata(&self) -> Metadata {
        let text = |b: &[u8]| String::from_utf8_lossy(b).as_ref().into();
        Metadata { kind: self.kind, help: text(self.help), unit: text(self.unit) }
    }
}

impl<'a> RawSeries<'a> {
    pub(super) fn clear(&mut self) {
        self.fingerprint = 0;
        self.error = None;
        self.floats = Samples::default();
        self.histograms.clear();
        self.exemplars.clear();
        self.metadata = None;
        self.runs.clear();
        self.pairs.clear();
    }

    /// Returns the total number of float and histogram samples.
    pub fn samples(&self) -> usize {
        self.floats.len() + self.histograms.len()
    }

    /// Parses the labels and returns them in request order. They are charged to `budget` as if they
    /// were copied.
    ///
    /// # Errors
    /// The outer error means that the budget is exhausted. The inner error means that this series
    /// has invalid labels.
    #[allow(clippy::type_complexity)]
    pub fn labels(
        &self,
        budget: &mut Budget,
    ) -> Result<Result<Vec<(&'a str, &'a str)>, SeriesError>, DecodeError> {
        if let Some(error) = &self.error {
            return Ok(Err(error.clone()));
        }
        let mut pairs = Vec::new();
        for run in &self.runs {
            budget.reserve(run.len())?;
            if let Err(error) = read_runs(run, &mut pairs, budget)? {
                return Ok(Err(error));
            }
        }
        for pair in &self.pairs {
            budget.reserve(2 * size_of::<u16>() + pair.0.len() + pair.1.len())?;
            pairs.push(*pair);
        }
        Ok(pairs.into_iter().map(text).collect::<Result<Vec<_>, _>>().map(|mut pairs| {
            pairs.retain(|(name, _)| self.overrides.iter().all(|(other, _)| other != name));
            pairs
                .extend(self.overrides.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            pairs
        }))
    }

    /// Returns the metric name, or an empty slice if there is none.
    ///
    /// The result is always empty for a remote write 1.0 series. Use [`RawSeries::labels`] for such
    /// a series.
    pub fn metric_name(&self) -> &'a [u8] {
        let pair = self.pairs.iter().find(|(n, _)| *n == METRIC_NAME.as_bytes());
        pair.map_or(&[], |(_, v)| v)
    }
}

/// Parses a run of remote write 1.0 label fields.
fn read_runs<'a>(
    run: &'a [u8],
    pairs: &mut Vec<(&'a [u8], &'a [u8])>,
    budget: &mut Budget,
) -> Result<Result<(), SeriesError>, DecodeError> {
    let mut fields = Fields::new(run, 0, "label");
    loop {
        match fields.next() {
            Ok(None) => return Ok(Ok(())),
            Ok(Some(field)) => {
                budget.reserve(size_of::<(&[u8], &[u8])>())?;
                let Ok(pair) = field.bytes().and_then(|(b, base)| read_label(b, base)) else {
                    return Ok(Err(SeriesError::MalformedLabel));
                };
                pairs.push(pair);
            }
            Err(_) => return Ok(Err(SeriesError::MalformedLabel)),
        }
    }
}

/// Parses a 1.0 label message into name and value.
pub(super) fn read_label(bytes: &[u8], base: usize) -> Result<(&[u8], &[u8]), DecodeError> {
    let mut fields = Fields::new(bytes, base, "label");
    let (mut name, mut value): (&[u8], &[u8]) = (&[], &[]);
    while let Some(field) = fields.next()? {
        match field.number {
            1 => name = field.bytes()?.0,
            2 => value = field.bytes()?.0,
            _ => {}
        }
    }
    Ok((name, value))
}

/// Validates a label name and value as UTF-8.
fn text<'a>((name, value): (&'a [u8], &'a [u8])) -> Result<(&'a str, &'a str), SeriesError> {
    let utf8 = |b: &'a [u8]| {
        std::str::from_utf8(b).map_err(|_| {
            let excerpt = String::from_utf8_lossy(&b[..b.len().min(64)]);
            SeriesError::NotUtf8(excerpt.into_owned())
        })
    };
    Ok((utf8(name)?, utf8(value)?))
}

/// Builds the label set of an exemplar.
pub(super) fn exemplar_labels(pairs: &[(&[u8], &[u8])]) -> Result<Labels, SeriesError> {
    let pairs: Result<Vec<(&str, &str)>, SeriesError> = pairs.iter().copied().map(text).collect();
    Ok(Labels::from_pairs(pairs?)?)
}
