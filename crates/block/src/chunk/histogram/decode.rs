//! The histogram column decoder.

use std::sync::Arc;

use varve_model::{Counts, Histogram, ResetHint};

use super::columns::Columns;
use super::layout::{Layout, LayoutRuns};
use super::{MAX_CELLS, MAX_FRAME};
use crate::chunk::bits::Cursor;
use crate::chunk::kernels::Kernels;
use crate::chunk::{ChunkError, MAX_CHUNK_SAMPLES, floats, ints, kind_error, runs};

/// Decodes a column of histograms and appends them to `out`. On error, `out` may contain partial
/// output.
///
/// Counter reset hints are the ones that the encoder computed. The hint is `Unknown` for the first
/// histogram and wherever the encoder could not compare two samples.
pub fn decode_histograms(bytes: &[u8], out: &mut Vec<Arc<Histogram>>) -> Result<(), ChunkError> {
    let mut from = Cursor::new(bytes);
    let kind = from.read_header()?;
    if kind != 0 {
        return Err(kind_error("histogram column kind", kind));
    }
    let count = from.count("sample count", MAX_CHUNK_SAMPLES)?;
    let mut left = count;
    while left > 0 {
        let frame = from.count("frame", left.min(MAX_FRAME))?;
        if frame == 0 {
            return Err(ChunkError::Field { field: "frame", value: 0 });
        }
        decode_frame(&mut from, frame, left == count, out)?;
        left -= frame;
    }
    from.finish()
}

fn decode_frame(
    from: &mut Cursor<'_>,
    count: usize,
    first: bool,
    out: &mut Vec<Arc<Histogram>>,
) -> Result<(), ChunkError> {
    // A frame with a single histogram may exceed the memory limit `MAX_CELLS`. Allow one more cell
    // (eight bytes) per byte of input, so that the decoded size is still bounded.
    let limit = if count == 1 { MAX_CELLS + from.len() } else { MAX_CELLS };
    let (layouts, layout_runs) = layouts(from, count, limit)?;
    let mut hints = vec![ResetHint::NotCounterReset; count];
    if first {
        hints[0] = ResetHint::Unknown;
    }
    runs::decode(from, count, hint, |run| {
        let hint = if run.value == 0 { ResetHint::Unknown } else { ResetHint::CounterReset };
        hints[run.start..run.start + run.len].fill(hint);
    })?;
    let sums = floats::decode_inner(from, count)?;

    let columns = Columns::from_layouts(&layouts);
    let mut lens = vec![0usize; columns.float.len()];
    let (mut int_samples, mut float_samples) = (0, 0);
    for &(number, len) in &layout_runs {
        *(if layouts[number].float { &mut float_samples } else { &mut int_samples }) += len;
        let slots = &columns.slots[number];
        for slot in slots.positive.iter().chain(&slots.negative) {
            lens[*slot as usize] += len;
        }
    }
    let mut counts = ColumnValues::decode(from, int_samples, float_samples)?;
    let mut zeros = ColumnValues::decode(from, int_samples, float_samples)?;
    let mut buckets = Vec::with_capacity(lens.len());
    for (float, len) in columns.float.iter().zip(lens) {
        let (ints, floats) = if *float { (0, len) } else { (len, 0) };
        buckets.push(ColumnValues::decode(from, ints, floats)?);
    }

    out.reserve(count);
    let layout_of = layout_runs.iter().flat_map(|&(layout, len)| std::iter::repeat_n(layout, len));
    for ((number, sum), hint) in layout_of.zip(sums).zip(hints) {
        let (layout, slots) = (&layouts[number], &columns.slots[number]);
        let counts = if layout.float {
            let mut side = |slots: &[u32]| -> Vec<f64> {
                slots.iter().map(|s| buckets[*s as usize].float()).collect()
            };
            let (positive, negative) = (side(&slots.positive), side(&slots.negative));
            Counts::Float { count: counts.float(), zero: zeros.float(), positive, negative }
        } else {
            let mut side = |slots: &[u32]| -> Vec<u64> {
                slots.iter().map(|s| buckets[*s as usize].int()).collect()
            };
            let (positive, negative) = (side(&slots.positive), side(&slots.negative));
            let zero = zeros.int();
            let all = positive.iter().chain(&negative).fold(zero, |a, b| a.wrapping_add(*b));
            Counts::Int { count: counts.int().wrapping_add(all), zero, positive, negative }
        };
        out.push(Arc::new(Histogram {
            schema: layout.schema,
            zero_threshold: f64::from_bits(layout.threshold),
            sum,
            reset_hint: if layout.gauge { ResetHint::Gauge } else { hint },
            positive_spans: layout.positive.spans.clone(),
            negative_spans: layout.negative.spans.clone(),
            custom_bounds: layout.bounds.iter().map(|b| f64::from_bits(*b)).collect(),
            counts,
        }));
    }
    Ok(())
}

/// Reads a frame's distinct layouts, and the runs that assign a layout to each histogram. Fails if
/// the decoded histograms would take more than `limit` × 8 bytes of memory.
fn layouts(
    from: &mut Cursor<'_>,
    count: usize,
    limit: usize,
) -> Result<(Vec<Layout>, LayoutRuns), ChunkError> {
    let number = from.count("layouts", count)?;
    let mut layouts = Vec::new();
    let mut left = limit;
    for _ in 0..number {
        let layout = Layout::decode(from, left)?;
        left -= layout.cells();
        layouts.push(layout);
    }
    let mut layout_runs = LayoutRuns::new();
    let (mut samples, mut cells) = (count, 0usize);
    while samples > 0 {
        let layout = from.varint("layout number")?;
        let Some(definition) = usize::try_from(layout).ok().and_then(|i| layouts.get(i)) else {
            return Err(ChunkError::Field { field: "layout number", value: layout });
        };
        let len = from.count("layout run length", samples)?;
        if len == 0 {
            return Err(ChunkError::Field { field: "layout run length", value: 0 });
        }
        samples -= len;
        cells = cells.saturating_add(definition.cells().saturating_mul(len));
        layout_runs.push((layout as usize, len));
    }
    if cells > limit {
        return Err(ChunkError::TooMany { claimed: cells as u64, limit: limit as u64 });
    }
    Ok((layouts, layout_runs))
}

/// Reads an explicitly stored reset hint.
fn hint(from: &mut Cursor<'_>) -> Result<u64, ChunkError> {
    match from.byte("reset hint")? {
        hint if hint == ResetHint::Unknown as u8 || hint == ResetHint::CounterReset as u8 => {
            Ok(hint.into())
        }
        hint => Err(kind_error("reset hint", hint)),
    }
}

/// The decoded values of one column, consumed in order.
struct ColumnValues {
    ints: std::vec::IntoIter<i64>,
    floats: std::vec::IntoIter<f64>,
}

impl ColumnValues {
    fn decode(from: &mut Cursor<'_>, ints: usize, floats: usize) -> Result<Self, ChunkError> {
        let ints = ints::decode_vec(Kernels::best(), from, ints)?.into_iter();
        let floats =
            if floats == 0 { Vec::new() } else { floats::decode_inner(from, floats)? }.into_iter();
        Ok(Self { ints, floats })
    }

    fn int(&mut self) -> u64 {
        self.ints.next().expect("column length was computed from the layout runs") as u64
    }

    fn float(&mut self) -> f64 {
        self.floats.next().expect("column length was computed from the layout runs")
    }
}
