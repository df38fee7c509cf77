//! Batches of series, which are the only form in which the engine receives stored data.

use std::sync::Arc;

use varve_model::rollup::Windows;
use varve_model::{Error, ErrorKind, FloatSamples, HistogramSamples, Series};

use super::{Reservation, SeriesLabels};

/// A batch of series that may still be encoded.
///
/// The engine reads batches in parallel, each on the thread that evaluates it.
pub struct SeriesBatch(Content);

enum Content {
    Reader(Box<dyn SeriesReader>),
    Decoded(Box<dyn FnOnce() -> Result<DecodedBatch, Error> + Send>),
}

/// A decoder for the series of one batch. It may run on any thread and must not wait for other work.
pub trait SeriesReader: Send {
    /// Returns an upper bound on the number of remaining series.
    fn remaining(&self) -> usize;

    /// Decodes the next series. The reader may return its floats in `buffer`, whose contents are ignored.
    ///
    /// # Errors
    /// Fails if the data is corrupt or the memory budget is exceeded.
    fn read(&mut self, buffer: FloatSamples) -> Result<Option<StoredSeries>, Error>;

    /// Returns the reader's reservation, which covers the floats of at least the latest series.
    fn reservation(&self) -> &Reservation;

    /// Returns false only if no remaining series has the label `name`.
    fn may_have_label(&self, name: &str) -> bool;
}

/// One decoded series.
pub struct StoredSeries {
    /// The label set.
    pub labels: SeriesLabels,
    /// The floats. During a rollup window, a series has only the few samples that the rollup kept.
    pub floats: FloatSamples,
    /// The histograms.
    pub histograms: HistogramSamples,
    /// The rollup windows, or `None` if all samples are raw.
    pub windows: Option<Box<Windows>>,
}

/// All series of a batch with label text, and their memory reservation.
pub struct DecodedBatch {
    /// The series. During a rollup window, a series contains only the few raw samples that the
    /// rollup kept.
    pub series: Vec<Series>,
    /// The rollup windows of each series. Empty if all samples are raw.
    pub windows: Vec<Windows>,
    /// The memory reservation, which is released on drop.
    pub reserved: Reservation,
}

impl SeriesBatch {
    /// Creates a batch that is decoded one series at a time.
    pub fn of_reader(reader: impl SeriesReader + 'static) -> Self {
        Self(Content::Reader(Box::new(reader)))
    }

    /// Creates a batch from series that are already decoded.
    pub fn new(series: Vec<Series>, reserved: Reservation) -> Self {
        Self::lazy(move || Ok(DecodedBatch { series, windows: Vec::new(), reserved }))
    }

    /// Creates a batch that is decoded on demand by `decode`.
    ///
    /// The function may run on any thread and must not block waiting for other work.
    pub fn lazy(decode: impl FnOnce() -> Result<DecodedBatch, Error> + Send + 'static) -> Self {
        Self(Content::Decoded(Box::new(decode)))
    }

    /// Decodes all series and builds their label text.
    ///
    /// # Errors
    /// Fails if the data is corrupt or the memory budget is exceeded.
    pub fn decode(self) -> Result<DecodedBatch, Error> {
        let mut reader = match self.0 {
            Content::Reader(reader) => reader,
            Content::Decoded(decode) => return decode(),
        };
        let mut reserved = Reservation::new(reader.reservation().budget(), 0)?;
        let (mut series, mut windows) = (Vec::with_capacity(reader.remaining()), Vec::new());
        while let Some(stored) = reader.read(FloatSamples::default())? {
            let StoredSeries { labels, floats, histograms, windows: own } = stored;
            let one = Series { labels: labels.into_text(), floats, histograms };
            reserved.grow(one.memory() + own.as_ref().map_or(0, |own| own.memory()))?;
            if own.is_some() || !windows.is_empty() {
                windows.resize_with(series.len(), Windows::default);
                windows.push(own.map(|own| *own).unwrap_or_default());
            }
            series.push(one);
        }
        Ok(DecodedBatch { series, windows, reserved })
    }

    /// Returns the same batch, which fails now or during decoding if a series may have one of the
    /// labels `names`.
    pub(super) fn reject_labels(self, names: &Arc<[String]>) -> Result<Self, Error> {
        let rejected = || {
            let text = "a stored series has the label that identifies its cluster or tenant";
            Error::new(ErrorKind::RejectedLabel, text)
        };
        let (names, decode) = match self.0 {
            Content::Reader(reader) if names.iter().any(|name| reader.may_have_label(name)) => {
                return Err(rejected());
            }
            Content::Reader(_) => return Ok(self),
            Content::Decoded(decode) => (Arc::clone(names), decode),
        };
        Ok(Self::lazy(move || {
            let batch = decode()?;
            let has_label = names.iter().any(|name| any_has_label(&batch.series, name));
            if has_label { Err(rejected()) } else { Ok(batch) }
        }))
    }

    pub(crate) fn into_reader(self) -> Result<Box<dyn SeriesReader>, Error> {
        let DecodedBatch { series, windows, reserved } = match self.0 {
            Content::Reader(reader) => return Ok(reader),
            Content::Decoded(decode) => decode()?,
        };
        Ok(Box::new(DecodedReader {
            series: series.into_iter(),
            windows: windows.into_iter(),
            reserved,
        }))
    }
}

fn any_has_label(series: &[Series], name: &str) -> bool {
    series.iter().any(|one| !one.labels.get(name).is_empty())
}

struct DecodedReader {
    series: std::vec::IntoIter<Series>,
    windows: std::vec::IntoIter<Windows>,
    reserved: Reservation,
}

impl SeriesReader for DecodedReader {
    fn remaining(&self) -> usize {
        self.series.len()
    }

    fn read(&mut self, _: FloatSamples) -> Result<Option<StoredSeries>, Error> {
        let Some(Series { labels, floats, histograms }) = self.series.next() else {
            return Ok(None);
        };
        let windows = self.windows.next().filter(|windows| !windows.is_empty()).map(Box::new);
        Ok(Some(StoredSeries { labels: labels.into(), floats, histograms, windows }))
    }

    fn reservation(&self) -> &Reservation {
        &self.reserved
    }

    fn may_have_label(&self, name: &str) -> bool {
        any_has_label(self.series.as_slice(), name)
    }
}
