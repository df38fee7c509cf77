//! The histogram column encoder.

use std::collections::HashMap;
use std::sync::Arc;

use varve_model::{Counts, Histogram, ResetHint};

use super::columns::Columns;
use super::layout::{self, Layout, LayoutRuns};
use super::{MAX_CELLS, MAX_FRAME, resets};
use crate::chunk::bits::header_byte;
use crate::chunk::runs::{self, Run};
use crate::chunk::{check_len, floats, ints};
use varve_model::varint::put_varint;

/// Encodes a column of histograms and appends it to `out`.
///
/// Everything except the reset hints round-trips bit for bit. Gauge hints are preserved. For
/// counters, the hint is derived by comparing each histogram with the previous one.
///
/// # Panics
///
/// Panics if there are more than [`MAX_CHUNK_SAMPLES`](crate::chunk::MAX_CHUNK_SAMPLES) histograms.
pub fn encode_histograms(values: &[Arc<Histogram>], out: &mut Vec<u8>) {
    check_len(values.len());
    out.push(header_byte(0));
    put_varint(out, values.len() as u64);
    let mut left = values;
    let mut before = None;
    while !left.is_empty() {
        let (frame, rest) = left.split_at(frame_len(left));
        encode_frame(before, frame, out);
        before = frame.last().map(AsRef::as_ref);
        left = rest;
    }
}

/// Returns how many of `values` fit in the next frame, at least one.
fn frame_len(values: &[Arc<Histogram>]) -> usize {
    let mut cells = 0;
    let fits = |h: &&Arc<Histogram>| {
        let (positive, negative) = layout::lens(h);
        let spans = h.positive_spans.len() + h.negative_spans.len();
        cells += layout::cells(spans, h.custom_bounds.len(), positive + negative);
        cells <= MAX_CELLS
    };
    values.iter().take(MAX_FRAME).take_while(fits).count().max(1)
}

fn encode_frame(before: Option<&Histogram>, frame: &[Arc<Histogram>], out: &mut Vec<u8>) {
    put_varint(out, frame.len() as u64);
    let (layouts, layout_runs) = layouts(frame);
    put_varint(out, layouts.len() as u64);
    for layout in &layouts {
        layout.encode(out);
    }
    for &(layout, len) in &layout_runs {
        put_varint(out, layout as u64);
        put_varint(out, len as u64);
    }
    runs::encode(&explicit_hints(before, frame), out, |out, hint| out.push(hint as u8));
    let sums: Vec<f64> = frame.iter().map(|h| h.sum).collect();
    floats::encode_inner(&sums, out);

    let columns = Columns::from_layouts(&layouts);
    let mut counts = ColumnValues::default();
    let mut zeros = ColumnValues::default();
    let mut buckets: Vec<ColumnValues> =
        columns.float.iter().map(|_| ColumnValues::default()).collect();
    let layout_of = layout_runs.iter().flat_map(|&(layout, len)| std::iter::repeat_n(layout, len));
    for (h, layout) in frame.iter().zip(layout_of) {
        let slots = &columns.slots[layout];
        match &h.counts {
            Counts::Int { count, zero, positive, negative } => {
                // The count almost always equals the sum of the buckets, so store the difference.
                let sum = positive.iter().chain(negative).fold(*zero, |a, b| a.wrapping_add(*b));
                counts.ints.push(count.wrapping_sub(sum) as i64);
                zeros.ints.push(*zero as i64);
                let sides = [(&slots.positive, positive), (&slots.negative, negative)];
                for (slots, side) in sides {
                    for (slot, v) in slots.iter().zip(side) {
                        buckets[*slot as usize].ints.push(*v as i64);
                    }
                }
            }
            Counts::Float { count, zero, positive, negative } => {
                counts.floats.push(*count);
                zeros.floats.push(*zero);
                let sides = [(&slots.positive, positive), (&slots.negative, negative)];
                for (slots, side) in sides {
                    for (slot, v) in slots.iter().zip(side) {
                        buckets[*slot as usize].floats.push(*v);
                    }
                }
            }
        }
    }
    counts.encode(out);
    zeros.encode(out);
    for column in &buckets {
        column.encode(out);
    }
}

/// The values of one column. Only the count and zero bucket columns can hold both integers and
/// floats.
#[derive(Default)]
struct ColumnValues {
    ints: Vec<i64>,
    floats: Vec<f64>,
}

impl ColumnValues {
    fn encode(&self, out: &mut Vec<u8>) {
        ints::encode(&self.ints, out);
        if !self.floats.is_empty() {
            floats::encode_inner(&self.floats, out);
        }
    }
}

/// Returns the distinct layouts of the histograms in `frame`. Also returns the runs of consecutive
/// histograms with the same layout, as (layout index, run length) pairs.
fn layouts(frame: &[Arc<Histogram>]) -> (Vec<Layout>, LayoutRuns) {
    let mut layouts: Vec<Layout> = Vec::new();
    let mut numbers: HashMap<Layout, usize> = HashMap::new();
    let mut layout_runs = LayoutRuns::new();
    for h in frame {
        if let Some((layout, len)) = layout_runs.last_mut()
            && layouts[*layout].matches(h)
        {
            *len += 1;
            continue;
        }
        let layout = Layout::from_histogram(h);
        let number = *numbers.entry(layout).or_insert_with_key(|layout| {
            layouts.push(layout.clone());
            layouts.len() - 1
        });
        layout_runs.push((number, 1));
    }
    (layouts, layout_runs)
}

/// Returns the reset hints that must be stored because they differ from the decoder's default,
/// grouped into runs.
///
/// For counter histograms, the default is `Unknown` for the first sample of a chunk and
/// `NotCounterReset` for the rest.
fn explicit_hints(before: Option<&Histogram>, frame: &[Arc<Histogram>]) -> Vec<Run> {
    let mut explicit = Vec::new();
    let mut last = before;
    for (i, h) in frame.iter().enumerate() {
        let hint = resets::reset_hint(last, h);
        let implicit = match last {
            _ if hint == ResetHint::Gauge => ResetHint::Gauge,
            None => ResetHint::Unknown,
            Some(_) => ResetHint::NotCounterReset,
        };
        if hint != implicit {
            runs::push(&mut explicit, i, hint as u64);
        }
        last = Some(h);
    }
    explicit
}
