//! Compares the size of raw samples between servers, and the size of rollups with raw samples.

use std::collections::BTreeMap;
use std::io;

use serde_json::Value;

use super::Params;
use super::compactors::compacted_setup;
use super::dataset::Dataset;
use super::populate::prepared;
use super::report::Section;
use crate::cost::bench::Bench;
use crate::cost::figures::Figures;
use crate::cost::process::dir_size;
use crate::cost::server::Server;
use crate::cost::setup::{Kind, Setup};

/// The name of the file in a rollup block that stores sums. Only a few queries read it, so its size
/// is reported separately.
const SUMS_FILE: &str = "sums.parquet";

pub(super) fn run(bench: &Bench, params: &Params) -> io::Result<Vec<Section>> {
    let builds = bench.only(Kind::is_varve);
    let with_rollups = [params.shipped(), params.month(params.shipped().series)];
    let totals = params.months().map(|data| totals(bench, &data));
    totals.chain(with_rollups.iter().map(|data| rollups(&builds, data))).collect()
}

fn totals(bench: &Bench, data: &Dataset) -> io::Result<Section> {
    let (blocks, mut columns) = (data.blocks(bench)?, Vec::new());
    for kind in &bench.servers {
        let [raw, total] = match kind {
            Kind::Varve | Kind::Baseline => {
                let sizes = sizes_by_resolution(prepared(bench, data, *kind)?)?;
                [sizes.get(&0).map_or(0, |raw| raw.total), sizes.values().map(|s| s.total).sum()]
            }
            Kind::Prometheus => [dir_size(&blocks.dir); 2],
            Kind::Victoria => {
                let dir = prepared(bench, data, *kind)?.dir.join("data");
                [dir_size(&dir.join("data")) + dir_size(&dir.join("indexdb")); 2]
            }
        };
        let (mut figures, samples) = (Figures::default(), blocks.samples() as f64);
        figures.add("Raw samples (MB)", raw as f64 / 1e6);
        figures.add("Raw samples (B/sample)", raw as f64 / samples);
        figures.add("With Varve's default rollups (B/sample)", total as f64 / samples);
        columns.push((kind.name(), figures));
    }
    let note = "For Varve, the size covers the blocks in the catalog after compaction. For \
                VictoriaMetrics, it is `data` and `indexdb` after the final merge. For Prometheus, \
                it is the one-day blocks.";
    Ok(Section::comparison(format!("Stored size: {}", data.describe()), note.to_owned(), &columns))
}

/// The size of all blocks of one resolution, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct BlockSizes {
    /// The size of all files.
    total: u64,
    sums: u64,
}

fn rollups(bench: &Bench, data: &Dataset) -> io::Result<Section> {
    let mut columns = Vec::new();
    for kind in &bench.servers {
        let sizes = sizes_by_resolution(compacted_setup(bench, data, *kind)?)?;
        let [raw, minutes, hours] =
            [0, 300_000, 3_600_000].map(|ms| sizes.get(&ms).copied().unwrap_or_default());
        let relative = |bytes: u64| bytes as f64 / raw.total as f64;
        let mut figures = Figures::default();
        figures.add("Raw (MB)", raw.total as f64 / 1e6);
        figures.add("5 min rollups", relative(minutes.total - minutes.sums));
        figures.add("1 h rollups", relative(hours.total - hours.sums));
        figures.add("Sums files", relative(minutes.sums + hours.sums));
        figures.add("Raw and rollups", relative(raw.total + minutes.total + hours.total));
        columns.push((kind.name(), figures));
    }
    let note = "Sizes are relative to the raw samples, and include only the blocks in the catalog.";
    let title = format!("Size of rollups at both resolutions: {}", data.describe());
    Ok(Section::comparison(title, note.to_owned(), &columns))
}

/// Returns the size of the blocks in the latest catalog version, by resolution in milliseconds.
fn sizes_by_resolution(setup: Setup) -> io::Result<BTreeMap<i64, BlockSizes>> {
    let server = Server::open(setup)?;
    let response: Value = serde_json::from_str(&server.get("/api/v1/status/tsdb/blocks")?.body)?;
    let blocks = server.setup.bucket_dir().join("anonymous/blocks");
    let mut all = BTreeMap::<i64, BlockSizes>::new();
    for block in response["data"]["blocks"].as_array().into_iter().flatten() {
        let dir = blocks.join(block["ulid"].as_str().unwrap_or_default());
        let meta: Value = serde_json::from_slice(&std::fs::read(dir.join("block.json"))?)?;
        let bytes = all.entry(meta["resolution"].as_i64().unwrap_or(0)).or_default();
        bytes.total += dir_size(&dir);
        bytes.sums += std::fs::metadata(dir.join(SUMS_FILE)).map_or(0, |file| file.len());
    }
    server.stop().map(|()| all)
}
