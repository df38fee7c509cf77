//! The codec for columns of float values.
//!
//! The `decimal` module converts the values to one of four forms: integers, scaled decimals, scaled
//! decimals with a rounding error, or raw bits. Values that the chosen form cannot represent are
//! called *exceptions* and are stored separately, bit for bit. Examples are NaNs, stale markers,
//! infinities, -0.0 and rare outliers.

use super::bits::{Cursor, header_byte};
use super::decimal::{self, Form};
use super::ints::{self, Sink};
use super::kernels::{Kernels, Scale};
use super::pack::BLOCK;
use super::{ChunkError, MAX_CHUNK_SAMPLES, check_len, kind_error, runs};
use varve_model::varint::put_varint;

pub(super) const INTEGERS: u8 = 0;
pub(super) const DECIMALS: u8 = 1;
const SUMS: u8 = 2;
pub(super) const BITS: u8 = 3;
const EXCEPTIONS: u8 = 8;

/// The bit patterns of common special values. When such a value is stored as an exception, its
/// index in this list replaces its eight bytes.
const COMMON_EXCEPTIONS: [u64; 7] = [
    varve_model::STALE_NAN_BITS,
    0x7ff8_0000_0000_0001, // the standard NaN in Prometheus
    0x7ff8_0000_0000_0000, // the standard NaN in most other software
    0xfff8_0000_0000_0000, // 0/0 on x86
    0x7ff0_0000_0000_0000, // +Inf
    0xfff0_0000_0000_0000, // -Inf
    0x8000_0000_0000_0000, // -0.0
];
/// The one-byte code for an exceptional value that is not in `COMMON_EXCEPTIONS`. The eight bytes
/// of the value follow the code.
const RAW_EXCEPTION: u8 = COMMON_EXCEPTIONS.len() as u8;

/// Encodes a column of floats and appends it to `out`. Every value round-trips bit for bit.
///
/// # Panics
///
/// Panics if there are more than [`MAX_CHUNK_SAMPLES`] values.
pub fn encode_floats(values: &[f64], out: &mut Vec<u8>) {
    check_len(values.len());
    let (form, exceptions) = decimal::detect_form(values);
    out.push(header_byte(kind(&form, &exceptions)));
    put_varint(out, values.len() as u64);
    write(&form, &exceptions, out);
}

/// Decodes a column of floats and appends them to `out`. On error, `out` may contain partial
/// output.
pub fn decode_floats(bytes: &[u8], out: &mut Vec<f64>) -> Result<(), ChunkError> {
    let mut from = Cursor::new(bytes);
    let kind = from.read_header()?;
    let count = from.count("sample count", MAX_CHUNK_SAMPLES)?;
    read(kind, &mut from, count, out)?;
    from.finish()
}

/// Encodes floats without version and count, for embedding in another column.
pub(super) fn encode_inner(values: &[f64], out: &mut Vec<u8>) {
    let (form, exceptions) = decimal::detect_form(values);
    out.push(kind(&form, &exceptions));
    write(&form, &exceptions, out);
}

/// Decodes the output of [`encode_inner`].
pub(super) fn decode_inner(from: &mut Cursor<'_>, count: usize) -> Result<Vec<f64>, ChunkError> {
    let kind = from.byte("float column kind")?;
    let mut values = Vec::new();
    read(kind, from, count, &mut values)?;
    Ok(values)
}

fn kind(form: &Form, exceptions: &[runs::Run]) -> u8 {
    let kind = match form {
        Form::Decimals { exponent: 0, .. } => INTEGERS,
        Form::Decimals { .. } => DECIMALS,
        Form::Sums { .. } => SUMS,
        Form::Bits(_) => BITS,
    };
    if exceptions.is_empty() { kind } else { kind | EXCEPTIONS }
}

fn write(form: &Form, exceptions: &[runs::Run], out: &mut Vec<u8>) {
    match form {
        Form::Decimals { exponent, scaled } => {
            if *exponent > 0 {
                out.push(*exponent);
            }
            ints::encode(scaled, out);
        }
        Form::Sums { exponent, scaled, errors } => {
            out.push(*exponent);
            ints::encode(scaled, out);
            ints::encode(errors, out);
        }
        Form::Bits(ordered) => ints::encode(ordered, out),
    }
    if !exceptions.is_empty() {
        runs::encode(exceptions, out, |out, bits| {
            match COMMON_EXCEPTIONS.iter().position(|f| *f == bits) {
                Some(code) => out.push(code as u8),
                None => {
                    out.push(RAW_EXCEPTION);
                    out.extend(bits.to_le_bytes());
                }
            }
        });
    }
}

fn read(
    kind: u8,
    from: &mut Cursor<'_>,
    count: usize,
    out: &mut Vec<f64>,
) -> Result<(), ChunkError> {
    let (base, kernels) = (out.len(), Kernels::best());
    out.reserve(count);
    let form = match kind & !EXCEPTIONS {
        INTEGERS => Conversion::Integers,
        DECIMALS | SUMS => Conversion::Decimals(scale(from)?),
        BITS => Conversion::Ordered,
        _ => return Err(kind_error("float column kind", kind)),
    };
    ints::decode(kernels, from, count, &mut FloatSink { kernels, form, out })?;
    if kind & !EXCEPTIONS == SUMS {
        ints::decode(
            kernels,
            from,
            count,
            &mut UlpErrorSink { kernels, floats: &mut out[base..] },
        )?;
    }
    if kind & EXCEPTIONS != 0 {
        let values = &mut out[base..];
        runs::decode(from, count, exception, |run| {
            values[run.start..run.start + run.len].fill(f64::from_bits(run.value));
        })?;
    }
    Ok(())
}

/// The conversion from decoded integers to floats.
#[derive(Clone, Copy)]
enum Conversion {
    Integers,
    Decimals(Scale),
    Ordered,
}

/// A sink that converts decoded integers to floats.
struct FloatSink<'a> {
    kernels: Kernels,
    form: Conversion,
    out: &'a mut Vec<f64>,
}

impl Sink for FloatSink<'_> {
    #[inline]
    fn block(&mut self, block: &[i64; BLOCK], len: usize) {
        let at = self.out.len();
        self.out.resize(at + len, 0.0);
        let out = &mut self.out[at..];
        match self.form {
            Conversion::Integers => self.kernels.floats(block, out),
            Conversion::Decimals(scale) => self.kernels.decimals(block, scale, out),
            Conversion::Ordered => self.kernels.ordered(block, out),
        }
    }

    #[inline]
    fn narrow(&mut self, block: &[i32; BLOCK], len: usize, base: i64, factor: i64) {
        let (kernels, first, step) = (self.kernels, base as f64, factor as f64);
        match self.form {
            Conversion::Integers => kernels.floats_narrow(block, len, first, step, self.out),
            Conversion::Decimals(scale) => {
                kernels.decimals_narrow(block, len, first, step, scale, self.out);
            }
            Conversion::Ordered => self.out.extend(
                block[..len].iter().map(|i| decimal::from_ordered(base + factor * i64::from(*i))),
            ),
        }
    }

    #[inline]
    fn repeat(&mut self, value: i64, times: usize) {
        let value = match self.form {
            Conversion::Integers => value as f64,
            Conversion::Decimals(scale) => scale.decimal(value),
            Conversion::Ordered => decimal::from_ordered(value),
        };
        self.out.resize(self.out.len() + times, value);
    }
}

/// A sink that treats each decoded integer as an error in units in the last place (ULPs) and
/// applies it to the corresponding float.
struct UlpErrorSink<'a> {
    kernels: Kernels,
    /// The floats that have not been adjusted yet.
    floats: &'a mut [f64],
}

impl UlpErrorSink<'_> {
    fn next(&mut self, len: usize) -> &mut [f64] {
        self.floats.split_off_mut(..len).unwrap_or_default()
    }
}

impl Sink for UlpErrorSink<'_> {
    fn block(&mut self, block: &[i64; BLOCK], len: usize) {
        self.kernels.adjust_ulps(block, self.next(len));
    }

    fn repeat(&mut self, value: i64, times: usize) {
        for float in self.next(times) {
            *float = decimal::from_ordered(decimal::ordered(*float).wrapping_add(value));
        }
    }
}

/// Reads a decimal exponent.
fn scale(from: &mut Cursor<'_>) -> Result<Scale, ChunkError> {
    let exponent = from.byte("decimal exponent")?;
    let invalid = ChunkError::Field { field: "decimal exponent", value: exponent.into() };
    Scale::new(exponent).ok_or(invalid)
}

/// Reads one exception (a value that is stored separately, such as NaN) and returns its bit
/// pattern.
fn exception(from: &mut Cursor<'_>) -> Result<u64, ChunkError> {
    let code = from.byte("exception")?;
    match COMMON_EXCEPTIONS.get(usize::from(code)) {
        Some(bits) => Ok(*bits),
        None if code == RAW_EXCEPTION => from.word("exception"),
        None => Err(kind_error("exception", code)),
    }
}
