//! Measures the size and the encoding and decoding speed of chunks on recorded scrapes.
//!
//! `VARVE_SCRAPE_DATA=scrape-1s.bin.xz cargo bench -p varve-benches --bench chunk` prints two
//! tables. The first measures the codec alone. The second measures the read path, from the
//! compressed pages of a block to the samples of each series. Results are in `results/chunk`.
#![allow(clippy::print_stdout)]

use std::collections::HashMap;
use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use varve_benches::{cpu, scrape};
use varve_block::chunk::{decode_floats, decode_times, encode_floats, encode_times};
use varve_block::{EncodedChunk, merge::merge_chunks};
use varve_model::{FloatSamples, TimeRange};

/// The measured cases: name, downsampling stride, samples per chunk, and whether to skip constant
/// chunks. At a 15 s interval, 480 samples cover two hours, and 40 cover the ten minutes between
/// two seals.
const CASES: [(&str, usize, usize, bool); 6] = [
    ("1 s", 1, 480, false),
    ("1 s, non-constant", 1, 480, true),
    ("1 s, non-constant", 1, 40, true),
    ("15 s", 15, 480, false),
    ("15 s, non-constant", 15, 480, true),
    ("15 s, non-constant", 15, 40, true),
];
/// The page size in bytes and the zstd level of `samples.parquet`.
const PAGE: (usize, i32) = (128 << 10, 6);

/// The allocator that the server uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::io::Result<()> {
    let series: Vec<FloatSamples> = scrape::load()?.into_iter().map(|r| r.samples).collect();
    let rows: Vec<(&str, Vec<FloatSamples>)> = CASES
        .iter()
        .map(|(name, stride, window, skip_constant)| {
            (*name, split_into_chunks(&series, *stride, *window, *skip_constant))
        })
        .collect();
    println!(
        "| Interval | Samples | Samples/chunk | Timestamps (B/sample) | Values (B/sample) | \
         Total (B/sample) | Encode timestamps (ns) | Encode values (ns) | Decode timestamps (ns) \
         | Decode values (ns) | Decode both (M samples/s) |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|---|");
    for (name, chunks) in &rows {
        bench_codec(name, chunks);
    }
    println!(
        "\n| Interval | Samples/chunk | Timestamp vectors | Page size (B/sample) | zstd (ns) | \
         Timestamps and values (ns) | M samples/s |\n|---|---|---|---|---|---|---|"
    );
    for (name, chunks) in &rows {
        bench_read_path(name, chunks)?;
    }
    Ok(())
}

/// Takes every `stride`th sample of each series and splits them into chunks of at most `window`
/// samples.
fn split_into_chunks(
    series: &[FloatSamples],
    stride: usize,
    window: usize,
    skip_constant: bool,
) -> Vec<FloatSamples> {
    let mut chunks = Vec::new();
    for samples in series {
        let times: Vec<i64> = samples.times.iter().step_by(stride).copied().collect();
        let values: Vec<f64> = samples.values.iter().step_by(stride).copied().collect();
        for (times, values) in times.chunks(window).zip(values.chunks(window)) {
            if !skip_constant || values.iter().any(|v| v.to_bits() != values[0].to_bits()) {
                let (times, values) = (times.to_vec(), values.to_vec());
                chunks.push(FloatSamples { times, values, starts: Vec::new() });
            }
        }
    }
    chunks
}

fn bench_codec(name: &str, chunks: &[FloatSamples]) {
    let n = chunks.iter().map(FloatSamples::len).sum::<usize>() as f64;
    let (mut times, mut values) = (Vec::new(), Vec::new());
    for chunk in chunks {
        let (mut a, mut b) = (Vec::new(), Vec::new());
        encode_times(&chunk.times, &mut a);
        encode_floats(&chunk.values, &mut b);
        times.push(a);
        values.push(b);
    }
    let mut out = Vec::new();
    let encode_times = cpu::time(|| {
        for chunk in chunks {
            out.clear();
            encode_times(&chunk.times, &mut out);
            black_box(&out);
        }
    });
    let encode_values = cpu::time(|| {
        for chunk in chunks {
            out.clear();
            encode_floats(&chunk.values, &mut out);
            black_box(&out);
        }
    });
    let mut decoded = Vec::new();
    let decode_times = cpu::time(|| {
        for bytes in &times {
            decoded.clear();
            decode_times(bytes, &mut decoded).expect("encoded timestamps should decode");
            black_box(&decoded);
        }
    });
    let mut decoded = Vec::new();
    let decode_values = cpu::time(|| {
        for bytes in &values {
            decoded.clear();
            decode_floats(bytes, &mut decoded).expect("encoded values should decode");
            black_box(&decoded);
        }
    });
    let [times, values] = [&times, &values].map(|c| c.iter().map(Vec::len).sum::<usize>() as f64);
    let ns_per_sample = |time: Duration| time.as_secs_f64() * 1e9 / n;
    println!(
        "| {name} | {n} | {:.0} | {:.3} | {:.3} | {:.3} | {:.1} | {:.1} | {:.2} | {:.2} | {:.0} |",
        n / chunks.len() as f64,
        times / n,
        values / n,
        (times + values) / n,
        ns_per_sample(encode_times),
        ns_per_sample(encode_values),
        ns_per_sample(decode_times),
        ns_per_sample(decode_values),
        1e3 / ns_per_sample(decode_times + decode_values),
    );
}

/// A compressed page of length-prefixed value columns, as in `samples.parquet`.
struct Page {
    compressed: Vec<u8>,
    len: usize,
    /// The page's chunks, without their values.
    chunks: Vec<EncodedChunk>,
}

/// Measures the read path and prints a table row.
///
/// The path decompresses a page, slices out the values, looks up the shared timestamp vector, and
/// decodes each chunk into samples. It excludes reading labels and the other Parquet columns.
fn bench_read_path(name: &str, chunks: &[FloatSamples]) -> std::io::Result<()> {
    let n = chunks.iter().map(FloatSamples::len).sum::<usize>() as f64;
    let mut vectors: HashMap<Bytes, Bytes> = HashMap::new();
    let mut pages: Vec<Page> = Vec::new();
    let mut plain = Vec::new();
    let mut page_chunks = Vec::new();
    for (i, samples) in chunks.iter().enumerate() {
        let mut chunk = EncodedChunk::from_floats(samples).expect("chunks should not be empty");
        chunk.times = vectors.entry(chunk.times.clone()).or_insert(chunk.times).clone();
        plain.extend_from_slice(&(chunk.values.len() as u32).to_le_bytes());
        plain.extend_from_slice(&std::mem::take(&mut chunk.values));
        page_chunks.push(chunk);
        if plain.len() >= PAGE.0 || i + 1 == chunks.len() {
            let compressed = zstd::bulk::compress(&plain, PAGE.1)?;
            let (len, chunks) = (plain.len(), std::mem::take(&mut page_chunks));
            pages.push(Page { compressed, len, chunks });
            plain.clear();
        }
    }
    let bytes: usize = pages.iter().map(|p| p.compressed.len()).sum();
    let mut context = zstd::bulk::Decompressor::new()?;
    let decompress = cpu::time(|| {
        for page in &pages {
            black_box(
                context.decompress(&page.compressed, page.len).expect("page should decompress"),
            );
        }
    });
    let total = cpu::time(|| {
        for page in &mut pages {
            let plain =
                context.decompress(&page.compressed, page.len).expect("page should decompress");
            let (plain, mut offset) = (Bytes::from(plain), 0);
            for chunk in &mut page.chunks {
                let len =
                    plain[offset..].first_chunk::<4>().expect("values should have a length prefix");
                let end = offset + 4 + u32::from_le_bytes(*len) as usize;
                chunk.values = plain.slice(offset + 4..end);
                offset = end;
                let samples = merge_chunks(std::slice::from_ref(chunk), TimeRange::ALL);
                black_box(samples.expect("encoded chunk should decode"));
            }
        }
    });
    let ns_per_sample = |time: Duration| time.as_secs_f64() * 1e9 / n;
    println!(
        "| {name} | {:.0} | {} | {:.3} | {:.2} | {:.2} | {:.0} |",
        n / chunks.len() as f64,
        vectors.len(),
        bytes as f64 / n,
        ns_per_sample(decompress),
        ns_per_sample(total.saturating_sub(decompress)),
        1e3 / ns_per_sample(total),
    );
    Ok(())
}
