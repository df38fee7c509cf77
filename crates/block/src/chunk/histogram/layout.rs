//! Histogram layouts: everything about a histogram except its counts and sum. Consecutive
//! histograms of a series usually share one layout.

use varve_model::{Counts, Histogram, ResetHint, Span};

use crate::chunk::ChunkError;
use crate::chunk::bits::Cursor;
use crate::chunk::floats;
use varve_model::varint::{put_varint, put_zigzag};

const FLOAT: u8 = 1;
const GAUGE: u8 = 2;
const BOUNDS: u8 = 4;
/// The flag that is set if the numbers of bucket counts are stored explicitly, because they do not
/// match the spans.
const LENGTHS: u8 = 8;
/// The flag that is set if the zero threshold is stored explicitly, because it is neither 0 nor
/// 2^-128.
const THRESHOLD: u8 = 16;
/// The flag that is set if the zero threshold is 2^-128, the default of the Prometheus client
/// libraries.
const DEFAULT_THRESHOLD: u8 = 32;
/// The flag that is set if the custom bounds are stored as raw 64-bit words, because there are too
/// many to compress.
const PLAIN_BOUNDS: u8 = 64;

/// The maximum number of custom bounds that are stored compressed.
///
/// This limit bounds the decoder's allocation. The input length cannot serve as a bound, because
/// many compressed values can fit in a few bytes.
const MAX_COMPRESSED_BOUNDS: usize = 1 << 16;

/// The bits of 2^-128.
const DEFAULT_THRESHOLD_BITS: u64 = 0x37f0_0000_0000_0000;

/// The spans and the number of bucket counts for either the positive or the negative buckets of a
/// histogram.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Side {
    pub(super) spans: Vec<Span>,
    pub(super) len: usize,
}

/// The layout of a histogram: everything except its counts and sum. The zero threshold and custom
/// bounds are held as `f64` bit patterns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Layout {
    pub(super) float: bool,
    pub(super) gauge: bool,
    pub(super) schema: i32,
    pub(super) threshold: u64,
    pub(super) bounds: Vec<u64>,
    pub(super) positive: Side,
    pub(super) negative: Side,
}

/// Runs of samples with the same layout, as (layout number, sample count).
pub(super) type LayoutRuns = Vec<(usize, usize)>;

/// Estimates the memory usage of a decoded histogram, in units of eight bytes (*cells*).
pub(super) fn cells(spans: usize, bounds: usize, counts: usize) -> usize {
    24usize.saturating_add(spans).saturating_add(bounds).saturating_add(counts)
}

/// Returns the numbers of positive and negative bucket counts.
pub(super) fn lens(h: &Histogram) -> (usize, usize) {
    match &h.counts {
        Counts::Int { positive, negative, .. } => (positive.len(), negative.len()),
        Counts::Float { positive, negative, .. } => (positive.len(), negative.len()),
    }
}

/// Returns the number of buckets covered by `spans`, or `None` if they overlap or are out of order.
pub(super) fn bucket_count(spans: &[Span]) -> Option<usize> {
    let mut bucket_count = 0usize;
    for (i, span) in spans.iter().enumerate() {
        if i > 0 && span.offset < 0 {
            return None;
        }
        bucket_count = bucket_count.checked_add(span.length as usize)?;
    }
    Some(bucket_count)
}

/// Returns the bucket indices covered by `spans`.
pub(super) fn indexes(spans: &[Span]) -> impl Iterator<Item = i64> + '_ {
    let mut at = 0i64;
    spans.iter().flat_map(move |span| {
        let start = at + i64::from(span.offset);
        at = start + i64::from(span.length);
        start..at
    })
}

impl Side {
    /// Returns whether the spans are ordered and cover exactly one bucket per count.
    pub(super) fn regular(&self) -> bool {
        bucket_count(&self.spans) == Some(self.len)
    }
}

impl Layout {
    pub(super) fn from_histogram(h: &Histogram) -> Self {
        let (positive, negative) = lens(h);
        Self {
            float: matches!(h.counts, Counts::Float { .. }),
            gauge: h.reset_hint == ResetHint::Gauge,
            schema: h.schema,
            threshold: h.zero_threshold.to_bits(),
            bounds: h.custom_bounds.iter().map(|b| b.to_bits()).collect(),
            positive: Side { spans: h.positive_spans.clone(), len: positive },
            negative: Side { spans: h.negative_spans.clone(), len: negative },
        }
    }

    /// Returns whether `h` has this layout.
    pub(super) fn matches(&self, h: &Histogram) -> bool {
        (self.positive.len, self.negative.len) == lens(h)
            && self.float == matches!(h.counts, Counts::Float { .. })
            && self.gauge == (h.reset_hint == ResetHint::Gauge)
            && self.schema == h.schema
            && self.threshold == h.zero_threshold.to_bits()
            && self.positive.spans == h.positive_spans
            && self.negative.spans == h.negative_spans
            && self.bounds.len() == h.custom_bounds.len()
            && self.bounds.iter().zip(&h.custom_bounds).all(|(a, b)| *a == b.to_bits())
    }

    /// Estimates the memory usage of one histogram with this layout, in units of eight bytes.
    pub(super) fn cells(&self) -> usize {
        let spans = self.positive.spans.len() + self.negative.spans.len();
        cells(spans, self.bounds.len(), self.positive.len.saturating_add(self.negative.len))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let sides = [&self.positive, &self.negative];
        let lengths = sides.iter().any(|s| !s.regular());
        let mut flags = 0;
        for (set, flag) in [
            (self.float, FLOAT),
            (self.gauge, GAUGE),
            (!self.bounds.is_empty(), BOUNDS),
            (lengths, LENGTHS),
            (self.threshold != 0 && self.threshold != DEFAULT_THRESHOLD_BITS, THRESHOLD),
            (self.threshold == DEFAULT_THRESHOLD_BITS, DEFAULT_THRESHOLD),
            (self.bounds.len() > MAX_COMPRESSED_BOUNDS, PLAIN_BOUNDS),
        ] {
            flags |= if set { flag } else { 0 };
        }
        out.push(flags);
        put_zigzag(out, self.schema.into());
        if flags & THRESHOLD != 0 {
            out.extend(self.threshold.to_le_bytes());
        }
        for side in sides {
            put_varint(out, side.spans.len() as u64);
            for span in &side.spans {
                put_zigzag(out, span.offset.into());
                put_varint(out, span.length.into());
            }
            if lengths {
                put_varint(out, side.len as u64);
            }
        }
        if !self.bounds.is_empty() {
            let bounds: Vec<f64> = self.bounds.iter().map(|b| f64::from_bits(*b)).collect();
            put_varint(out, bounds.len() as u64);
            if flags & PLAIN_BOUNDS == 0 {
                floats::encode_inner(&bounds, out);
            } else {
                out.extend(self.bounds.iter().flat_map(|b| b.to_le_bytes()));
            }
        }
    }

    /// Decodes a layout. Fails if a histogram with this layout would take more than `limit` × 8
    /// bytes of memory.
    pub(super) fn decode(from: &mut Cursor<'_>, limit: usize) -> Result<Self, ChunkError> {
        let flags = from.byte("layout")?;
        if flags >= 128 {
            return Err(ChunkError::Field { field: "layout flags field", value: flags.into() });
        }
        let schema = narrow("schema", from.signed("schema")?)?;
        let threshold = match flags & (THRESHOLD | DEFAULT_THRESHOLD) {
            0 => 0,
            DEFAULT_THRESHOLD => DEFAULT_THRESHOLD_BITS,
            _ => from.word("zero threshold")?,
        };
        let positive = Side::decode(from, flags & LENGTHS != 0)?;
        let negative = Side::decode(from, flags & LENGTHS != 0)?;
        let mut bounds = Vec::new();
        if flags & PLAIN_BOUNDS != 0 {
            let count = from.count("custom bounds", from.len() / 8)?;
            for _ in 0..count {
                bounds.push(from.word("custom bound")?);
            }
        } else if flags & BOUNDS != 0 {
            let count = from.count("custom bounds", MAX_COMPRESSED_BOUNDS)?;
            bounds = floats::decode_inner(from, count)?.iter().map(|b| b.to_bits()).collect();
        }
        let (float, gauge) = (flags & FLOAT != 0, flags & GAUGE != 0);
        let layout = Self { float, gauge, schema, threshold, bounds, positive, negative };
        if layout.cells() > limit {
            let (claimed, limit) = (layout.cells() as u64, limit as u64);
            return Err(ChunkError::TooMany { claimed, limit });
        }
        Ok(layout)
    }
}

impl Side {
    fn decode(from: &mut Cursor<'_>, length: bool) -> Result<Self, ChunkError> {
        // A span takes at least two bytes.
        let count = from.count("spans", from.len() / 2)?;
        let mut side = Self { spans: Vec::with_capacity(count), len: 0 };
        for _ in 0..count {
            let offset = narrow("span offset", from.signed("span offset")?)?;
            let length = from.varint("span length")?;
            let length = u32::try_from(length)
                .map_err(|_| ChunkError::Field { field: "span length", value: length })?;
            side.spans.push(Span { offset, length });
        }
        side.len = match length {
            true => from.count("counts", usize::MAX)?,
            false => bucket_count(&side.spans).unwrap_or(usize::MAX),
        };
        // Each bucket has its own column, which takes at least two bytes.
        if side.len > from.len() / 2 {
            let (claimed, limit) = (side.len as u64, from.len() as u64 / 2);
            return Err(ChunkError::TooMany { claimed, limit });
        }
        Ok(side)
    }
}

/// Converts a decoded value to `i32`, failing if it is out of range.
fn narrow(field: &'static str, value: i64) -> Result<i32, ChunkError> {
    i32::try_from(value).map_err(|_| ChunkError::Field { field, value: value as u64 })
}
