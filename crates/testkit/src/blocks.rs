//! Sample blocks written by Prometheus and Thanos, and their expected contents.
//!
//! `testdata/blocks/README.md` describes the blocks. Each block has a dump with one JSON object per
//! sample, produced by the program that wrote the block.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;
use varve_model::{Counts, Histogram, Labels, ResetHint, Series, Span, stale_nan};

/// A sample block and its dump.
pub struct SampleBlock {
    /// The block's directory.
    pub path: PathBuf,
    /// Name of the parent directory, such as `deletions`.
    pub kind: String,
}

/// Returns the sample blocks, ordered by kind and ID.
pub fn sample_blocks() -> Vec<SampleBlock> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/blocks");
    let mut blocks = Vec::new();
    for kind in subdirs(&root) {
        for path in subdirs(&kind) {
            let kind = kind.file_name().unwrap_or_default().to_string_lossy().into_owned();
            blocks.push(SampleBlock { path, kind });
        }
    }
    assert!(!blocks.is_empty(), "{} contains no sample blocks", root.display());
    blocks
}

fn subdirs(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap_or_else(|e| panic!("{}: {e}", dir.display()));
    let mut all: Vec<PathBuf> =
        entries.map(|entry| entry.expect("directory entry is readable").path()).collect();
    all.retain(|path| path.is_dir());
    all.sort();
    all
}

impl SampleBlock {
    /// Returns the parsed lines of the block's dump.
    pub fn lines(&self) -> Vec<Value> {
        let path = self.path.with_extension("jsonl.gz");
        let file = std::fs::File::open(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        let mut text = String::new();
        flate2::read::GzDecoder::new(file).read_to_string(&mut text).expect("dump is valid gzip");
        text.lines()
            .map(|line| serde_json::from_str(line).expect("dump line is valid JSON"))
            .collect()
    }

    /// Returns the block's series with all samples, in index order. Does not support downsampled
    /// blocks.
    pub fn series(&self) -> Vec<Series> {
        let mut all: Vec<Series> = Vec::new();
        for line in self.lines() {
            let labels = labels(&line["labels"]);
            if all.last().is_none_or(|series| series.labels != labels) {
                all.push(Series { labels, ..Series::default() });
            }
            let series = all.last_mut().expect("a series was just pushed");
            let time = line["t"].as_i64().expect("timestamp is an integer");
            let start = line["st"].as_i64().unwrap_or(0);
            match line.get("h") {
                Some(h) => series.histograms.push(time, Arc::new(histogram(h)), start),
                None => series.floats.push(time, float(&line["v"]), start),
            }
        }
        all
    }
}

fn labels(value: &Value) -> Labels {
    let pairs = value.as_object().expect("labels are a JSON object");
    let text = |v: &Value| v.as_str().expect("label value is a string").to_owned();
    Labels::from_pairs(pairs.iter().map(|(n, v)| (n, text(v)))).expect("label set is valid")
}

/// Parses a float as the dumps encode it.
pub fn float(value: &Value) -> f64 {
    match value.as_str().expect("float is encoded as a string") {
        "stale" => stale_nan(),
        // Use the same bit pattern as Go's NaN.
        "NaN" => f64::from_bits(0x7ff8_0000_0000_0001),
        text => text.parse().expect("float is valid"),
    }
}

fn histogram(h: &Value) -> Histogram {
    let is_int = h["kind"] == "int";
    let texts = |name: &str| h[name].as_array().cloned().unwrap_or_default();
    let int = |v: &Value| v.as_str().map_or(0, |text| text.parse().expect("count is an integer"));
    let number = |v: &Value| if v.is_null() { 0.0 } else { float(v) };
    let counts = if is_int {
        Counts::Int {
            count: int(&h["count"]),
            zero: int(&h["zero_count"]),
            positive: texts("positive_buckets").iter().map(int).collect(),
            negative: texts("negative_buckets").iter().map(int).collect(),
        }
    } else {
        Counts::Float {
            count: number(&h["count"]),
            zero: number(&h["zero_count"]),
            positive: texts("positive_buckets").iter().map(float).collect(),
            negative: texts("negative_buckets").iter().map(float).collect(),
        }
    };
    let span = |v: &Value| Span {
        offset: v[0].as_i64().expect("span offset is an integer") as i32,
        length: v[1].as_u64().expect("span length is an integer") as u32,
    };
    let spans = |name: &str| texts(name).iter().map(span).collect();
    Histogram {
        schema: h["schema"].as_i64().unwrap_or(0) as i32,
        zero_threshold: number(&h["zero_threshold"]),
        sum: if h["stale"] == true { stale_nan() } else { number(&h["sum"]) },
        reset_hint: match h["hint"].as_str() {
            Some("reset") => ResetHint::CounterReset,
            Some("no_reset") => ResetHint::NotCounterReset,
            Some("gauge") => ResetHint::Gauge,
            _ => ResetHint::Unknown,
        },
        positive_spans: spans("positive_spans"),
        negative_spans: spans("negative_spans"),
        custom_bounds: texts("custom_bounds").iter().map(float).collect(),
        counts,
    }
}
