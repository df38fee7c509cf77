//! Measures stored bytes per sample.
//!
//! The size includes labels, indexes and Varve's block catalog. All samples are in one two-hour
//! window, which is the time range that Varve uploads as one block.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::json;

use super::bench::{Bench, log_progress};
use super::plot;
use super::setup::Kind;
use crate::clock::now_ms;
use crate::load::recorded;
use crate::scrape;

/// Length of the time window that Varve uploads as one block, in milliseconds.
const WINDOW_MS: i64 = 2 * 3600 * 1000;
/// Number of scrapes in one window at a 15 s interval.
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
    /// Varve partition counts to test.
    #[arg(long, value_delimiter = ',', default_value = "1,16")]
    pub partitions: Vec<u32>,
}

/// A named dataset, defined by load generator flags.
struct Dataset {
    name: String,
    flags: Vec<String>,
}

/// Measures each server on each dataset and writes the report.
///
/// # Errors
/// Fails if a run fails.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let Params { ref recorded, series, ref partitions } = *params;
    let mut report = bench.report("cost-bytes", "Stored bytes per sample");
    report.notes = vec![
        "For Varve, the size is the whole bucket after a forced ship, including the catalog. For \
         VictoriaMetrics, it is `data` and `indexdb` after a forced merge. For Prometheus, it is \
         the compacted blocks of a snapshot that includes the head. The recorded data has 2,007 \
         series from three exporters, scraped every second for 32 minutes, with their original \
         timestamps. The thinned variant keeps every 15th scrape. All data is in one two-hour \
         window."
            .to_owned(),
    ];
    let header = ["Data", "Server", "Partitions", "M samples", "Bytes", "B/sample"];
    report.header = header.map(str::to_owned).to_vec();
    let peers = bench.servers.iter().filter(|kind| **kind != Kind::Varve);
    report.header.extend(peers.clone().map(|kind| format!("Ratio to {}", kind.name())));
    let mut kinds = Vec::new();
    for kind in &bench.servers {
        match kind {
            Kind::Varve | Kind::Baseline => kinds.extend(partitions.iter().map(|n| (*kind, *n))),
            _ => kinds.push((*kind, 1)),
        }
    }
    let mut groups = Vec::new();
    for dataset in datasets(recorded.as_deref(), series)? {
        let mut results = Vec::new();
        for (kind, count) in &kinds {
            let setup = bench.setup(*kind, "bytes").with(json!({"cluster": {"partitions": count}}));
            let run = bench.run_write(setup, &dataset.flags)?;
            let samples = run.load.number("acknowledged");
            log_progress(&format!(
                "{}: {} {count}: {:.4}",
                dataset.name,
                kind.name(),
                run.bytes as f64 / samples
            ));
            results.push((run.bytes, samples));
        }
        let per_sample = |(bytes, samples): &(u64, f64)| *bytes as f64 / samples;
        let ratio_to = |peer: Kind, count: u32, value: f64| {
            let count = if peer.is_varve() { count } else { 1 };
            let index = kinds.iter().position(|other| *other == (peer, count));
            let peer = index.and_then(|index| results.get(index)).map(per_sample);
            peer.map_or_else(String::new, |peer| format!("{:.2}", value / peer))
        };
        for ((kind, count), result) in kinds.iter().zip(&results) {
            let mut row = vec![
                dataset.name.clone(),
                kind.name().to_owned(),
                if kind.is_varve() { count.to_string() } else { String::new() },
                format!("{:.2}", result.1 / 1e6),
                result.0.to_string(),
                format!("{:.3}", per_sample(result)),
            ];
            row.extend(peers.clone().map(|peer| ratio_to(*peer, *count, per_sample(result))));
            report.rows.push(row);
        }
        groups.push((dataset.name, results.iter().map(|r| Some(per_sample(r))).collect()));
    }
    let name = |(kind, count): &(Kind, u32)| match kind {
        Kind::Varve | Kind::Baseline => format!("{} (partitions: {count})", kind.name()),
        _ => kind.name().to_owned(),
    };
    let names: Vec<String> = kinds.iter().map(name).collect();
    report.plots =
        vec![("cost-bytes.svg".to_owned(), plot::bars("Stored bytes per sample", &names, &groups))];
    report.write(&bench.results)
}

fn datasets(file: Option<&Path>, series: u32) -> io::Result<Vec<Dataset>> {
    // Use the latest complete window. A sample exactly at the window's start belongs to the
    // previous window, so start 6 ms later to allow for up to 5 ms of jitter.
    let start =
        |length: i64| ((now_ms() - length).div_euclid(WINDOW_MS) * WINDOW_MS + 6).to_string();
    let mut all = Vec::new();
    if let Some(file) = file {
        let length = recorded::length_ms(&scrape::read(file)?);
        for (name, thin) in [("recorded 1 s", 1), ("recorded, thinned to 15 s", 15)] {
            let flags = [
                ("--recorded", file.display().to_string()),
                ("--thin", thin.to_string()),
                ("--start", start(length)),
            ];
            all.push(dataset(name, &flags));
        }
    }
    let flags = [
        ("--series", series.to_string()),
        ("--scrapes", SCRAPES.to_string()),
        ("--start", start(WINDOW_MS)),
    ];
    all.push(dataset(&format!("synthetic 15 s, {series} series"), &flags));
    Ok(all)
}

fn dataset(name: &str, flags: &[(&str, String)]) -> Dataset {
    let flags = flags.iter().flat_map(|(flag, value)| [(*flag).to_owned(), value.clone()]);
    Dataset { name: name.to_owned(), flags: flags.collect() }
}
