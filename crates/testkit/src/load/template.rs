//! Request templates, which are compressed once and then updated in place for each scrape.
//!
//! Consecutive scrapes differ only in their values and timestamps, and both have a fixed length in
//! this encoding. A template is therefore a snappy block with placeholders for these bytes.
//!
//! The placeholders must appear uncompressed (as snappy literals), so that they can be overwritten.
//! To ensure this, the compressor replaces each input byte with a 32-bit symbol before it searches
//! for repetitions:
//!
//! - A constant byte is represented by its own value.
//! - Each byte of a sample value gets a unique symbol, so values are always emitted as literals.
//! - All timestamps of one target share six symbols, one per byte. Only the first timestamp is a
//!   literal and the others copy it, as with a regular compressor.
//!
//! The size of the output is within a few percent of the output of the `snap` crate. See the tests.

use super::protobuf::{SAMPLE_BYTES, SAMPLE_HEAD, TIME_BYTES, TIME_TAG, series_head};

/// A compressed request with placeholders for values and timestamps.
#[derive(Debug, Default)]
pub struct Template {
    bytes: Vec<u8>,
    /// The offset of each series' value in `bytes`, in the order that the series were added.
    values: Vec<u32>,
    /// The location of each timestamp byte: offset in `bytes`, target number, and index within the
    /// timestamp.
    times: Vec<(u32, u32, u8)>,
}

/// The first symbol that represents a timestamp byte. Lower symbols represent constant bytes.
const FIRST_TIME_SYMBOL: u32 = 256;
/// The first symbol that represents a byte of a sample value.
const FIRST_VALUE_SYMBOL: u32 = 1 << 24;
/// Maximum distance of a back-reference (a copy) in the snappy output, in bytes.
const MAX_COPY_OFFSET: usize = 65_535;
const HASH_BITS: u32 = 15;

/// A template builder that reuses its buffers between templates.
#[derive(Debug, Default)]
pub struct Builder {
    symbols: Vec<u32>,
    head: Vec<u8>,
    values: u32,
    target: u32,
    table: Vec<u32>,
}

impl Builder {
    /// Starts a new scrape target and returns its number.
    pub fn target(&mut self) -> u32 {
        self.target += 1;
        self.target - 1
    }

    /// Adds a series to the current target. `labels` must already be encoded.
    pub fn push(&mut self, labels: &[u8]) {
        self.head.clear();
        series_head(labels.len() + SAMPLE_BYTES, &mut self.head);
        let fixed = self.head.iter().chain(labels).chain(&SAMPLE_HEAD);
        self.symbols.extend(fixed.map(|b| u32::from(*b)));
        let value = FIRST_VALUE_SYMBOL + 8 * self.values;
        self.symbols.extend(value..value + 8);
        self.values += 1;
        self.symbols.push(u32::from(TIME_TAG));
        let time = FIRST_TIME_SYMBOL + TIME_BYTES as u32 * self.target.saturating_sub(1);
        self.symbols.extend(time..time + TIME_BYTES as u32);
    }

    /// Compresses the added series into a template and resets the builder.
    pub fn finish(&mut self) -> Template {
        let mut out = Template::default();
        super::protobuf::varint(self.symbols.len() as u64, &mut out.bytes);
        self.table.clear();
        self.table.resize(1 << HASH_BITS, u32::MAX);
        compress(&self.symbols, &mut self.table, &mut out);
        self.symbols.clear();
        (self.values, self.target) = (0, 0);
        out
    }
}

fn hash(window: &[u32]) -> usize {
    let word = window.iter().fold(0u32, |h, s| h.wrapping_mul(0x0100_0193) ^ s);
    (word.wrapping_mul(0x9E37_79B1) >> (32 - HASH_BITS)) as usize
}

/// Compresses `symbols` into the snappy format, using greedy matching. Unlike the standard
/// compressor, it searches for a match at every position, even in incompressible data.
fn compress(symbols: &[u32], table: &mut [u32], out: &mut Template) {
    let (mut pos, mut literal) = (0, 0);
    while let Some(window) = symbols.get(pos..pos + 4) {
        let slot = &mut table[hash(window)];
        let candidate = std::mem::replace(slot, pos as u32) as usize;
        let in_range = candidate < pos && pos - candidate <= MAX_COPY_OFFSET;
        if !in_range || symbols[candidate..candidate + 4] != *window {
            pos += 1;
            continue;
        }
        let matching = symbols[pos..].iter().zip(&symbols[candidate..]).take_while(|(a, b)| a == b);
        let length = matching.count();
        put_literal(&symbols[literal..pos], out);
        put_copy(pos - candidate, length, &mut out.bytes);
        pos += length;
        literal = pos;
    }
    put_literal(&symbols[literal..], out);
}

fn put_literal(symbols: &[u32], out: &mut Template) {
    let Some(last) = symbols.len().checked_sub(1) else { return };
    match last {
        0..60 => out.bytes.push((last as u8) << 2),
        60..256 => out.bytes.extend([60 << 2, last as u8]),
        256..65_536 => out.bytes.extend([61 << 2, last as u8, (last >> 8) as u8]),
        _ => {
            out.bytes.push(63 << 2);
            out.bytes.extend((last as u32).to_le_bytes());
        }
    }
    for symbol in symbols {
        let position = out.bytes.len() as u32;
        if *symbol >= FIRST_VALUE_SYMBOL {
            if (symbol - FIRST_VALUE_SYMBOL).is_multiple_of(8) {
                out.values.push(position);
            }
        } else if let Some(time) = symbol.checked_sub(FIRST_TIME_SYMBOL) {
            let width = TIME_BYTES as u32;
            out.times.push((position, time / width, (time % width) as u8));
        }
        out.bytes.push(*symbol as u8);
    }
}

fn put_copy(offset: usize, mut length: usize, out: &mut Vec<u8>) {
    let low = offset as u8;
    while length > 0 {
        // Avoid a remainder of less than 4 bytes, the minimum length of a short copy.
        let copy_len = if (65..68).contains(&length) { 60 } else { length.min(64) };
        if (4..12).contains(&copy_len) && offset < 2048 {
            out.extend([1 | ((copy_len - 4) as u8) << 2 | ((offset >> 8) as u8) << 5, low]);
        } else {
            out.extend([2 | ((copy_len - 1) as u8) << 2, low, (offset >> 8) as u8]);
        }
        length -= copy_len;
    }
}

impl Template {
    /// Returns the compressed request body with its current values and timestamps.
    pub fn body(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the number of series.
    pub fn series(&self) -> usize {
        self.values.len()
    }

    /// Sets the value of each series, in the order that the series were added.
    pub fn fill(&mut self, values: impl Iterator<Item = f64>) {
        for (pos, value) in self.values.iter().zip(values) {
            let pos = *pos as usize;
            if let Some(slot_bytes) = self.bytes.get_mut(pos..pos + 8) {
                slot_bytes.copy_from_slice(&value.to_le_bytes());
            }
        }
    }

    /// Sets the timestamp of each target, in the order that the targets were started.
    pub fn set_times(&mut self, times: &[[u8; TIME_BYTES]]) {
        for (pos, target, k) in &self.times {
            if let Some(time) = times.get(*target as usize) {
                self.bytes[*pos as usize] = time[usize::from(*k)];
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::protobuf;
    use super::*;

    /// Checks that a template decompresses to the expected request, and that its size is close to
    /// the output of `snap`.
    fn check(targets: usize, series: usize, label: impl Fn(usize, usize) -> String) {
        let (mut builder, mut plain) = (Builder::default(), Vec::new());
        let mut labels = Vec::new();
        let time = |t: usize| 1_795_000_000_000 + 977 * t as i64;
        // Use irregular values, so that `snap` finds no matches in them.
        let value = |t: usize, s: usize| ((t * 7919 + s * 104_729 + 3) as f64).sqrt();
        for t in 0..targets {
            assert_eq!(builder.target() as usize, t);
            for s in 0..series {
                labels.clear();
                let name = label(t, s);
                protobuf::labels(vec![("__name__", &name), ("job", "test")], &mut labels);
                builder.push(&labels);
                protobuf::series(&labels, value(t, s), time(t), &mut plain);
            }
        }
        let mut template = builder.finish();
        assert_eq!(template.series(), targets * series);
        for _ in 0..2 {
            template.fill((0..targets).flat_map(|t| (0..series).map(move |s| value(t, s))));
            let times: Vec<_> = (0..targets).map(|t| protobuf::time(time(t))).collect();
            template.set_times(&times);
            let decompressed = snap::raw::Decoder::new().decompress_vec(template.body()).unwrap();
            assert!(
                decompressed == plain,
                "decompressed template differs for {targets} targets of {series} series"
            );
        }
        let reference = snap::raw::Encoder::new().compress_vec(&plain).unwrap().len();
        let ours = template.body().len();
        assert!(
            ours <= reference + reference / 8 + 64,
            "template has {ours} bytes, snap produces {reference}"
        );
        assert!(
            reference <= ours + ours / 3 + 64,
            "template has {ours} bytes, snap produces {reference}"
        );
    }

    #[test]
    fn template_decompresses_to_expected_request() {
        check(0, 0, |_, _| String::new());
        check(1, 1, |_, _| "up".to_owned());
        check(3, 40, |t, s| format!("metric_{s}_of_target_{t}"));
        check(20, 100, |t, s| format!("a_rather_long_name_of_a_metric_number_{s}_of_{t}"));
        check(2, 900, |_, s| "x".repeat(s));
        check(2, 3, |t, _| format!("{t}").repeat(70_000));
    }
}
