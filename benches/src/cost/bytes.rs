//! Measures stored bytes per sample, including labels, indexes and Varve's default rollups.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::json;

use super::bench::{Bench, log_progress};
use super::blocks;
use super::figures::{self, Figures};
use super::server::Server;
use super::setup::Kind;
use crate::clock::{DAY_MS, now_ms};

/// Number of scrapes in two hours at a 15 s interval.
const SCRAPES: u64 = 480;

/// Parameters of the bytes benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// File of recorded scrapes (.bin.xz). If omitted, only synthetic data is used.
    #[arg(long)]
    pub recorded: Option<PathBuf>,
    /// Number of synthetic series.
    #[arg(long, default_value_t = 20_000)]
    pub series: u32,
}

/// A named dataset, defined by load generator flags.
struct Dataset {
    name: &'static str,
    flags: Vec<String>,
}

/// Measures each server on each dataset and writes the report.
///
/// # Errors
/// Fails if a run fails.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let mut report = bench.report("cost-bytes", "Stored bytes per sample");
    report.notes = vec![
        "For Varve, the size covers the blocks in the catalog after the default compaction. For \
         VictoriaMetrics, it is `data` and `indexdb` after a forced merge. For Prometheus, it is \
         the compacted blocks of a snapshot that includes the head. The recorded data has 2,007 \
         series from three exporters, scraped every second for 32 minutes. The thinned variant \
         keeps every 15th scrape. The stretched variant keeps all values and the jitter of the \
         timestamps, and covers 16 hours."
            .to_owned(),
    ];
    let datasets = datasets(params.recorded.as_deref(), params.series);
    figures::compare(bench, report, |kind| {
        let mut figures = Figures::default();
        for dataset in &datasets {
            log_progress(dataset.name);
            let [raw, total] = measure(bench, kind, dataset)?;
            figures.add(format!("{}: raw samples (B/sample)", dataset.name), raw);
            figures.add(format!("{}: with rollups (B/sample)", dataset.name), total);
        }
        Ok(figures)
    })
}

/// Returns the stored bytes per sample, without and with rollups.
fn measure(bench: &Bench, kind: Kind, dataset: &Dataset) -> io::Result<[f64; 2]> {
    let setup = bench.setup(kind, "bytes").with_limits(json!({"out_of_order_window": "7d"}));
    let server = Server::start(setup)?;
    let load = Bench::wait_for_load(bench.start_load(&server.write_url(), &dataset.flags)?)?;
    server.flush()?;
    let sizes = if kind.is_varve() {
        server.compact()?;
        let [raw, rollups] = blocks::list(&server)?;
        [raw.bytes, raw.bytes + rollups.bytes]
    } else {
        [server.stored_bytes(); 2]
    };
    server.discard()?;
    Ok(sizes.map(|bytes| bytes as f64 / load.number("acknowledged")))
}

fn datasets(recorded: Option<&Path>, series: u32) -> Vec<Dataset> {
    // Use a day whose compaction is due. A sample exactly at midnight belongs to the previous day,
    // so start 6 ms later to allow for up to 5 ms of jitter.
    let start = format!("--start={}", (now_ms() / DAY_MS - 2) * DAY_MS + 6);
    let dataset = |name, [source, shape]: [String; 2]| Dataset {
        name,
        flags: vec![source, shape, start.clone()],
    };
    let mut all = Vec::new();
    if let Some(file) = recorded {
        for (name, flag) in [
            ("Recorded at 1 s", "--thin=1"),
            ("Recorded, thinned to 15 s", "--thin=15"),
            ("Recorded, stretched to 30 s", "--stretch=30"),
        ] {
            all.push(dataset(name, [format!("--recorded={}", file.display()), flag.to_owned()]));
        }
    }
    let flags = [format!("--series={series}"), format!("--scrapes={SCRAPES}")];
    all.push(dataset("Generated at 15 s", flags));
    all
}
