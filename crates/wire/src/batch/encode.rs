//! Batch encoding. Each series is added to the columns as it arrives. The body is then compressed as
//! one Zstandard frame if that makes it smaller.

use std::sync::Arc;

use bytes::Bytes;
use varve_model::format::Data;
use varve_model::varint::{put_varint, put_zigzag};
use varve_model::{Exemplar, Histogram, Metadata, TenantId};

use super::{COLUMNS, FORM_PLAIN, FORM_ZSTD, Sample, SeriesId, shape};
use super::{compression, histogram, values};
use crate::reader::{put_bytes, put_f64};

/// The minimum body length in bytes at which compression is worth its cost.
const MIN_LEN_TO_COMPRESS: usize = 64;
/// The initial capacity of the columns to which every float sample adds, in bytes.
const INITIAL_COLUMN_BYTES: usize = 256;

/// An encoder that builds a batch from one series at a time, without a [`super::WriteBatch`].
pub struct BatchEncoder {
    tenant: TenantId,
    series: u64,
    families: u64,
    columns: Columns,
}

/// The columns being built, plus the delta encoding state.
#[derive(Default)]
struct Columns {
    shapes: Vec<u8>,
    counts: Vec<u8>,
    references: Vec<u8>,
    labels: Vec<u8>,
    times: Vec<u8>,
    values: values::Columns,
    starts: Vec<u8>,
    histograms: Vec<u8>,
    exemplars: Vec<u8>,
    metadata: Vec<u8>,
    last_reference: u64,
    last_time: i64,
    last_start: i64,
}

impl BatchEncoder {
    /// The memory that [`Self::new`] allocates, in bytes.
    pub const INITIAL_BYTES: usize = 5 * INITIAL_COLUMN_BYTES;

    /// Creates an empty batch for `tenant`.
    pub fn new(tenant: TenantId) -> Self {
        let mut columns = Columns::default();
        let Columns { shapes, references, times, values, .. } = &mut columns;
        for column in [shapes, references, times, &mut values.kinds, &mut values.mantissas] {
            column.reserve_exact(INITIAL_COLUMN_BYTES);
        }
        Self { tenant, series: 0, families: 0, columns }
    }

    /// Adds a series. The arguments are the fields of a [`super::BatchSeries`].
    pub fn push(
        &mut self,
        id: &SeriesId,
        floats: &[Sample<f64>],
        histograms: &[Sample<Arc<Histogram>>],
        exemplars: &[Exemplar],
    ) {
        self.series += 1;
        let columns = &mut self.columns;
        let mut entry = columns.id(id) | columns.floats(floats);
        if !histograms.is_empty() {
            entry |= columns.histograms(histograms);
        }
        if !exemplars.is_empty() {
            entry |= columns.exemplars(exemplars);
        }
        put_varint(&mut columns.shapes, entry);
    }

    /// Adds the metadata of the metric family `name`.
    pub fn push_metadata(&mut self, name: &str, metadata: &Metadata) {
        self.families += 1;
        let column = &mut self.columns.metadata;
        put_bytes(column, name.as_bytes());
        column.push(metadata.kind as u8);
        put_bytes(column, metadata.help.as_bytes());
        put_bytes(column, metadata.unit.as_bytes());
    }

    /// Returns the encoded batch. The limits of [`super::WriteBatch::encode`] apply.
    pub fn encode(&self) -> Bytes {
        let columns = self.columns.in_order();
        let mut body = Vec::with_capacity(64 + columns.iter().map(|c| c.len() + 5).sum::<usize>());
        put_bytes(&mut body, self.tenant.as_str().as_bytes());
        put_varint(&mut body, self.series);
        put_varint(&mut body, self.families);
        for column in columns {
            put_bytes(&mut body, column);
        }
        envelope(&body)
    }
}

/// The methods that add a part of a series return that part's bits of the entry in `shapes`.
impl Columns {
    fn id(&mut self, id: &SeriesId) -> u64 {
        match id {
            SeriesId::Known(reference) => {
                let delta = reference.wrapping_sub(self.last_reference) as i64;
                put_zigzag(&mut self.references, delta);
                self.last_reference = *reference;
                0
            }
            SeriesId::New(labels) => {
                put_bytes(&mut self.labels, labels.as_bytes());
                shape::NEW
            }
        }
    }

    fn floats(&mut self, samples: &[Sample<f64>]) -> u64 {
        for sample in samples {
            self.time(sample.time);
            self.values.push(sample.value);
        }
        (samples.len() as u64) << shape::FLOAT_SHIFT | self.starts(samples, shape::FLOAT_STARTS)
    }

    fn histograms(&mut self, samples: &[Sample<Arc<Histogram>>]) -> u64 {
        put_varint(&mut self.counts, samples.len() as u64);
        for sample in samples {
            self.time(sample.time);
            histogram::put(&mut self.histograms, &sample.value);
        }
        shape::HISTOGRAMS | self.starts(samples, shape::HISTOGRAM_STARTS)
    }

    fn starts<T>(&mut self, samples: &[Sample<T>], flag: u64) -> u64 {
        if samples.iter().all(|sample| sample.start == 0) {
            return 0;
        }
        for sample in samples {
            put_zigzag(&mut self.starts, sample.start.wrapping_sub(self.last_start));
            self.last_start = sample.start;
        }
        flag
    }

    fn exemplars(&mut self, exemplars: &[Exemplar]) -> u64 {
        put_varint(&mut self.counts, exemplars.len() as u64);
        for exemplar in exemplars {
            put_bytes(&mut self.exemplars, exemplar.labels.as_bytes());
            put_f64(&mut self.exemplars, exemplar.value);
            put_zigzag(&mut self.exemplars, exemplar.timestamp.wrapping_sub(self.last_time));
        }
        shape::EXEMPLARS
    }

    fn time(&mut self, time: i64) {
        put_zigzag(&mut self.times, time.wrapping_sub(self.last_time));
        self.last_time = time;
    }

    fn in_order(&self) -> [&[u8]; COLUMNS.len()] {
        [
            &self.shapes,
            &self.counts,
            &self.references,
            &self.labels,
            &self.times,
            &self.values.kinds,
            &self.values.mantissas,
            &self.values.raw,
            &self.starts,
            &self.histograms,
            &self.exemplars,
            &self.metadata,
        ]
    }
}

fn envelope(body: &[u8]) -> Bytes {
    if body.len() >= MIN_LEN_TO_COMPRESS
        && let Some(frame) = compression::compress(body)
        && frame.len() + 5 < body.len()
    {
        let mut out = Vec::with_capacity(frame.len() + 12);
        out.extend_from_slice(&[Data::Batch.write_version(), FORM_ZSTD]);
        put_varint(&mut out, body.len() as u64);
        out.extend_from_slice(&frame);
        return out.into();
    }
    let mut out = Vec::with_capacity(body.len() + 2);
    out.extend_from_slice(&[Data::Batch.write_version(), FORM_PLAIN]);
    out.extend_from_slice(body);
    out.into()
}
