//! The remote write 1.0 decoder (`prometheus.WriteRequest`).
//!
//! Each series contains its labels. The label fields are hashed as one byte string and parsed only
//! on demand. Metadata is sent separately from the series.

use std::hash::Hasher;

use varve_model::{Metadata, MetricType};

use super::fields::Fields;
use super::fingerprint::{HashInput, HashKey};
use super::series::{exemplar_labels, read_label};
use super::{Budget, DecodeError, RawExemplar, RawSeries, TenantFingerprints, histogram};

/// A reader for the series of a remote write 1.0 request.
pub struct Reader<'a> {
    body: &'a [u8],
    fields: Fields<'a>,
    key: HashKey,
    metadata: Vec<(String, Metadata)>,
}

impl<'a> Reader<'a> {
    /// Creates a reader for a decompressed body.
    pub fn new(body: &'a [u8], fingerprints: TenantFingerprints) -> Self {
        let fields = Fields::new(body, 0, "write request");
        Self { body, fields, key: fingerprints.key(HashInput::LabelFields), metadata: Vec::new() }
    }

    /// Reads the next series into `out`. Returns `false` at the end of the request.
    ///
    /// # Errors
    /// Fails if the request is malformed or exceeds the budget. The reader is unusable afterward.
    pub fn next(
        &mut self,
        out: &mut RawSeries<'a>,
        budget: &mut Budget,
    ) -> Result<bool, DecodeError> {
        while let Some(field) = self.fields.next()? {
            match field.number {
                1 => {
                    let (bytes, base) = field.bytes()?;
                    self.series(bytes, base, out, budget)?;
                    return Ok(true);
                }
                3 => {
                    let (bytes, base) = field.bytes()?;
                    self.metadata.push(metadata(bytes, base, budget)?);
                }
                _ => {}
            }
        }
        Ok(false)
    }

    /// Takes the metric family metadata read so far. It is complete once [`Reader::next`] has
    /// returned `false`.
    pub fn take_metadata(&mut self) -> Vec<(String, Metadata)> {
        std::mem::take(&mut self.metadata)
    }

    fn series(
        &self,
        bytes: &'a [u8],
        base: usize,
        out: &mut RawSeries<'a>,
        budget: &mut Budget,
    ) -> Result<(), DecodeError> {
        out.reset(bytes, None);
        let mut fields = Fields::new(bytes, base, "time series");
        let mut hasher = self.key.hasher();
        // Usually all labels are short and come first, so they are hashed in a single call.
        fields.skip_short(1);
        let mut unhashed = &self.body[base..fields.position()];
        while let Some(field) = fields.next()? {
            match field.number {
                1 => {
                    field.bytes()?;
                    fields.skip_short(1);
                    hasher.write(unhashed);
                    unhashed = &self.body[field.at..fields.position()];
                }
                2 => {
                    let (bytes, base) = field.bytes()?;
                    budget.reserve(size_of::<(i64, f64, i64)>())?;
                    let (time, value) = sample(bytes, base)?;
                    out.floats.push(time, value, 0);
                }
                3 => {
                    let (bytes, base) = field.bytes()?;
                    out.exemplars.push(exemplar(bytes, base, budget)?);
                }
                4 => {
                    let (bytes, base) = field.bytes()?;
                    // Start timestamps exist only in 2.0.
                    let histogram = histogram::read(bytes, base, budget)?;
                    out.histograms.push(super::RawHistogram { start: 0, ..histogram });
                }
                _ => {}
            }
        }
        out.fingerprint = hasher.hash(unhashed).as_u128();
        Ok(())
    }
}

fn sample(bytes: &[u8], base: usize) -> Result<(i64, f64), DecodeError> {
    // Fast path for the usual encoding: the value, then a six-byte timestamp (1971 to 2109).
    if let [0x09, value @ .., 0x10, a, b, c, d, e, f] = bytes
        && let Ok(value) = <[u8; 8]>::try_from(value)
        && [a, b, c, d, e].iter().all(|byte| **byte >= 0x80)
        && *f < 0x80
    {
        let low = |byte: u8| i64::from(byte & 0x7f);
        let time = [a, b, c, d, e, f].iter().rev().fold(0, |time, byte| time << 7 | low(**byte));
        return Ok((time, f64::from_le_bytes(value)));
    }
    let mut fields = Fields::new(bytes, base, "sample");
    let (mut time, mut value) = (0, 0.0);
    while let Some(field) = fields.next()? {
        match field.number {
            1 => value = field.double()?,
            2 => time = field.int64()?,
            _ => {}
        }
    }
    Ok((time, value))
}

fn exemplar(bytes: &[u8], base: usize, budget: &mut Budget) -> Result<RawExemplar, DecodeError> {
    budget.reserve(size_of::<RawExemplar>() + bytes.len())?;
    let mut fields = Fields::new(bytes, base, "exemplar");
    let (mut time, mut value, mut pairs) = (0, 0.0, Vec::new());
    while let Some(field) = fields.next()? {
        match field.number {
            1 => {
                let (bytes, base) = field.bytes()?;
                budget.reserve(size_of::<(&[u8], &[u8])>())?;
                pairs.push(read_label(bytes, base)?);
            }
            2 => value = field.double()?,
            3 => time = field.int64()?,
            _ => {}
        }
    }
    Ok(RawExemplar { time, value, labels: exemplar_labels(&pairs) })
}

fn metadata(
    bytes: &[u8],
    base: usize,
    budget: &mut Budget,
) -> Result<(String, Metadata), DecodeError> {
    budget.reserve(size_of::<(String, Metadata)>() + 3 * bytes.len())?;
    let mut fields = Fields::new(bytes, base, "metric metadata");
    let (mut kind, mut name, mut help, mut unit) = (0, String::new(), "".into(), "".into());
    let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
    while let Some(field) = fields.next()? {
        match field.number {
            1 => kind = field.int32()?,
            2 => name = text(field.bytes()?.0),
            4 => help = text(field.bytes()?.0).into(),
            5 => unit = text(field.bytes()?.0).into(),
            _ => {}
        }
    }
    Ok((name, Metadata { kind: MetricType::from_number(kind), help, unit }))
}
