//! A single series of a remote write request, and the errors that affect only that series.

use std::rc::Rc;

use varve_model::{
    Histogram, HistogramError, Labels, LabelsError, METRIC_NAME, Metadata, MetricType,
};

use crate::batch::Samples;

use super::fields::Fields;
use super::{Budget, DecodeError, Pairs};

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
    /// The encoded series, from which the labels are parsed on demand.
    message: &'a [u8],
    /// The symbol table of the request (2.0 only).
    symbols: Option<SymbolTable<'a>>,
    /// Labels that are set on the series, replacing any with the same names.
    overrides: &'a [(String, String)],
}

/// The strings of a remote write 2.0 request, by reference.
pub(super) type SymbolTable<'a> = Rc<Vec<&'a [u8]>>;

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
    /// Creates an empty series whose labels are overridden with `overrides`.
    pub(super) fn with_overrides(overrides: &'a [(String, String)]) -> Self {
        Self { overrides, ..Self::default() }
    }

    /// Starts the series that `message` encodes.
    #[inline]
    pub(super) fn reset(&mut self, message: &'a [u8], symbols: Option<SymbolTable<'a>>) {
        self.fingerprint = 0;
        self.error = None;
        self.floats.clear();
        self.histograms.clear();
        self.exemplars.clear();
        self.metadata = None;
        self.message = message;
        self.symbols = symbols;
    }

    /// Returns the total number of float and histogram samples.
    #[inline]
    pub fn samples(&self) -> usize {
        self.floats.len() + self.histograms.len()
    }

    /// Parses the labels and returns them in request order. They are charged to `budget` as if they
    /// were copied.
    ///
    /// # Errors
    /// The outer error means that the budget is exhausted. The inner error means that this series
    /// has invalid labels.
    pub fn labels(
        &self,
        budget: &mut Budget,
    ) -> Result<Result<Pairs<'a>, SeriesError>, DecodeError> {
        if let Some(error) = &self.error {
            return Ok(Err(error.clone()));
        }
        let mut pairs = Vec::new();
        if let Some(symbols) = &self.symbols {
            visit_symbol_pairs(self.message, symbols, |name, value| {
                budget.reserve(2 * size_of::<u16>() + name.len() + value.len())?;
                pairs.push((name, value));
                Ok(())
            })?;
        } else if let Err(error) = read_label_fields(self.message, &mut pairs, budget)? {
            return Ok(Err(error));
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
        let Some(symbols) = &self.symbols else { return &[] };
        let mut metric = None;
        // This cannot fail, because the reader has parsed the same fields.
        let _ = visit_symbol_pairs(self.message, symbols, |name, value| {
            metric = metric.or((name == METRIC_NAME.as_bytes()).then_some(value));
            Ok(())
        });
        metric.unwrap_or_default()
    }
}

/// Calls `visit` with each label name and value of a remote write 2.0 series. An invalid reference
/// yields an empty string.
fn visit_symbol_pairs<'a>(
    series: &[u8],
    symbols: &[&'a [u8]],
    mut visit: impl FnMut(&'a [u8], &'a [u8]) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let (mut fields, mut name) = (Fields::new(series, 0, "time series"), None);
    while let Some(field) = fields.next()? {
        if field.number == 1 {
            field.varints(|reference| {
                let symbol = symbols.get(reference as u32 as usize).copied().unwrap_or_default();
                match name.take() {
                    Some(name) => visit(name, symbol)?,
                    None => name = Some(symbol),
                }
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Parses the label fields of a remote write 1.0 series.
fn read_label_fields<'a>(
    series: &'a [u8],
    pairs: &mut Vec<(&'a [u8], &'a [u8])>,
    budget: &mut Budget,
) -> Result<Result<(), SeriesError>, DecodeError> {
    let mut fields = Fields::new(series, 0, "time series");
    while let Some(field) = fields.next()? {
        if field.number == 1 {
            budget.reserve(fields.position() - field.at + size_of::<(&[u8], &[u8])>())?;
            let Ok(pair) = field.bytes().and_then(|(bytes, base)| read_label(bytes, base)) else {
                return Ok(Err(SeriesError::MalformedLabel));
            };
            pairs.push(pair);
        }
    }
    Ok(Ok(()))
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
