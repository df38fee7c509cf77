//! Measures the size of rollups relative to the raw samples on recorded scrapes.
//!
//! `VARVE_SCRAPE_DATA=scrape-1s.bin.xz cargo bench -p varve-benches --bench rollup` prints the file
//! sizes of a raw block and of its rollups at both resolutions. The 1 s recording is stretched to a
//! 30 s interval, so 32 minutes become 16 hours. Results are in `results/rollup.md`.
#![allow(clippy::print_stdout)]

use std::collections::BTreeSet;
use std::error::Error;

use ulid::Ulid;
use varve_benches::scrape;
use varve_block::{BlockSpec, BlockWriter, FinishedBlock, block_order};
use varve_model::rollup::{Resolution, Rollup};
use varve_model::{HistogramSamples, Labels, TenantId, TimeRange, WINDOW_MS};

const STRETCHED_INTERVAL_MS: i64 = 30_000;
const DAY: TimeRange = TimeRange { start: 0, end: 12 * WINDOW_MS };

/// The allocator that the server uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<(), Box<dyn Error>> {
    let mut recorded = scrape::load()?;
    scrape::stretch(&mut recorded, STRETCHED_INTERVAL_MS);
    let mut series = Vec::new();
    for r in recorded {
        series.push((Labels::from_pairs(r.labels())?, r.samples));
    }
    series.sort_by(|a, b| block_order(&a.0, &b.0));

    let dir = tempfile::tempdir()?;
    let mut blocks = Vec::new();
    for resolution in Resolution::ALL {
        let dir = dir.path().join(resolution.to_string());
        std::fs::create_dir(&dir)?;
        let spec = BlockSpec::new(Ulid::nil(), TenantId::anonymous(), DAY);
        let mut writer = BlockWriter::create(&dir, BlockSpec { resolution, ..spec })?;
        for (labels, floats) in &series {
            if resolution == Resolution::Raw {
                writer.push(labels, floats.clone(), HistogramSamples::default(), &[])?;
                continue;
            }
            let mut rollup = Rollup::default();
            rollup.extend(resolution, floats, &HistogramSamples::default());
            writer.push_rollup(labels, rollup, floats.times.clone())?;
        }
        blocks.push(writer.finish()?);
    }
    print(&blocks);
    Ok(())
}

fn print(blocks: &[FinishedBlock]) {
    let files: BTreeSet<&String> = blocks.iter().flat_map(|b| b.meta.files.keys()).collect();
    let row = |name: &str, sizes: Vec<u64>| {
        let raw = blocks[0].entry.size() as f64;
        let cell = |size: &u64| format!(" {size} | {:.3} |", *size as f64 / raw);
        println!("| {name} |{}", sizes.iter().map(cell).collect::<String>());
    };
    println!(
        "| File | Raw (bytes) | Ratio to raw | 5m (bytes) | Ratio to raw | 1h (bytes) | Ratio to \
         raw |\n|---|---|---|---|---|---|---|"
    );
    for name in files {
        let size = |b: &FinishedBlock| b.meta.files.get(name).map_or(0, |file| file.size);
        row(name, blocks.iter().map(size).collect());
    }
    row("total", blocks.iter().map(|b| b.entry.size()).collect());
    let samples: Vec<u64> = blocks.iter().map(|b| b.meta.counts.samples).collect();
    let share = |n: &u64| format!(" {n} | {:.3} |", *n as f64 / samples[0] as f64);
    println!("| sample count |{}", samples.iter().map(share).collect::<String>());
}
