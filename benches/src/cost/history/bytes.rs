//! Compares the size of raw samples between servers, and the size of rollups with raw samples.

use std::collections::BTreeMap;
use std::io;

use serde_json::Value;

use super::Params;
use super::compactors::compacted_setup;
use super::dataset::Dataset;
use super::populate::{populate, populate_and_compact, setup};
use super::report::{Section, cells};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::process::dir_size;
use crate::cost::server::{Kind, Server};

/// The name of the file in a rollup block that stores sums. Only a few queries read it, so its size
/// is reported separately.
const SUMS_FILE: &str = "sums.parquet";

pub(super) fn run(bench: &Bench, params: &Params) -> io::Result<Vec<Section>> {
    let month = params.month(params.shipped().series);
    Ok(vec![raw(bench, params)?, rollups(bench, &[params.shipped(), month])?])
}

fn raw(bench: &Bench, params: &Params) -> io::Result<Section> {
    let mut rows = Vec::new();
    for series in &params.series {
        let data = params.month(*series);
        let samples = data.blocks(bench)?.samples();
        let mut all = Vec::new();
        for kind in &bench.servers {
            let name = format!("{}-filled", data.name());
            let setup = setup(bench, *kind, &name);
            let bytes = match kind {
                Kind::Varve => {
                    let server = Server::open(populate_and_compact(bench, &data, setup)?)?;
                    let sizes = sizes_by_resolution(&server)?;
                    server.stop()?;
                    sizes.get(&0).map_or(0, |raw| raw.total)
                }
                Kind::Prometheus => dir_size(&data.blocks(bench)?.dir),
                Kind::Victoria => {
                    let server_data = populate(bench, &data, setup)?.dir.join("data");
                    ["data", "indexdb"].map(|f| dir_size(&server_data.join(f))).iter().sum()
                }
            };
            all.push((*kind, bytes));
        }
        let victoria =
            all.iter().find(|(kind, _)| *kind == Kind::Victoria).map(|(_, bytes)| *bytes);
        for (kind, bytes) in all {
            let ratio = victoria.map(|theirs| format!("{:.2}", bytes as f64 / theirs as f64));
            let row = vec![
                data.describe(),
                kind.name().to_owned(),
                format!("{:.1}", bytes as f64 / 1e6),
                format!("{:.3}", bytes as f64 / samples as f64),
                ratio.unwrap_or_default(),
            ];
            log_progress(&row.join(" | "));
            rows.push(row);
        }
    }
    let notes = vec![
        "For Varve, the size covers the raw blocks after compaction. \
         For VictoriaMetrics, it is `data` and `indexdb` after the final merge. For Prometheus, \
         it is the one-day blocks."
            .to_owned(),
    ];
    let header = cells(["Data", "Server", "Size (MB)", "B/sample", "Ratio to VictoriaMetrics"]);
    Ok(Section { title: "Size of raw samples".to_owned(), notes, header, rows })
}

/// The size of all blocks of one resolution, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BlockSizes {
    /// The size of all files.
    pub(super) total: u64,
    sums: u64,
}

fn rollups(bench: &Bench, datasets: &[Dataset]) -> io::Result<Section> {
    let mut rows = Vec::new();
    for data in datasets {
        let server = Server::open(compacted_setup(bench, data)?)?;
        let sizes = sizes_by_resolution(&server)?;
        server.stop()?;
        let size_of_resolution =
            |resolution: i64| sizes.get(&resolution).copied().unwrap_or_default();
        let (raw, minutes, hours) =
            (size_of_resolution(0), size_of_resolution(300_000), size_of_resolution(3_600_000));
        let relative = |bytes: u64| format!("{:.3}", bytes as f64 / raw.total as f64);
        let row = vec![
            data.describe(),
            format!("{:.1}", raw.total as f64 / 1e6),
            relative(minutes.total - minutes.sums),
            relative(hours.total - hours.sums),
            relative(minutes.sums + hours.sums),
            relative(raw.total + minutes.total + hours.total),
        ];
        log_progress(&row.join(" | "));
        rows.push(row);
    }
    let notes = vec![
        "Sizes are relative to the raw samples, and include only the blocks listed in the \
             catalog."
            .to_owned(),
    ];
    let header =
        ["Data", "Raw (MB)", "5 min rollups", "1 h rollups", "Sums files", "Raw and rollups"];
    Ok(Section { title: "Size of rollups".to_owned(), notes, header: cells(header), rows })
}

/// Returns the size of the blocks in the latest catalog version, by resolution in milliseconds.
pub(super) fn sizes_by_resolution(server: &Server) -> io::Result<BTreeMap<i64, BlockSizes>> {
    let response: Value = serde_json::from_str(&server.get("/api/v1/status/tsdb/blocks")?.body)?;
    let blocks = server.setup.dir.join("data/bucket/anonymous/blocks");
    let mut all = BTreeMap::<i64, BlockSizes>::new();
    for block in response["data"]["blocks"].as_array().into_iter().flatten() {
        let dir = blocks.join(block["ulid"].as_str().unwrap_or_default());
        let meta: Value = serde_json::from_slice(&std::fs::read(dir.join("block.json"))?)?;
        let bytes = all.entry(meta["resolution"].as_i64().unwrap_or(0)).or_default();
        bytes.total += dir_size(&dir);
        bytes.sums += std::fs::metadata(dir.join(SUMS_FILE)).map_or(0, |file| file.len());
    }
    Ok(all)
}
