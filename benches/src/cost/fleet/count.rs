//! Measures only the count query of [`super::series`], on the least data that spans heads and blocks.

use std::io;
use std::time::Duration;

use serde_json::json;

use super::series::{COUNT_QUERY, Params, load_flags, query};
use crate::clock::now_ms;
use crate::cost::bench::Bench;
use crate::cost::figures::{self, Figures};
use crate::cost::server::Server;
use crate::cost::setup::Setup;

const SCRAPES: i64 = 2;

/// Loads the data if necessary, measures each build, and writes the report.
///
/// # Errors
/// Fails if a server fails or refuses samples. A failed query only appears in the report.
pub fn run(bench: &Bench, Params { series }: Params) -> io::Result<()> {
    let mut report = bench.report("fleet-count", "Counting millions of series");
    report.notes.push(format!(
        "Each build has one scrape of {series} series in blocks, and a second scrape in its heads. \
         After a restart, it runs `{COUNT_QUERY}` twice. A dash means that the query failed."
    ));
    let name = format!("fleet-count-{series}");
    let end_ms = bench.end_of_data(&name, now_ms() / 1000 * 1000)?;
    figures::compare(bench, report, |kind| {
        let setup = bench.default_setup(kind, &name).without_storage_timers();
        load(bench, &setup, series, end_ms)?;
        let server = Server::open(setup.with(json!({"querier": {"timeout": "10m"}})))?;
        server.wait_idle(Duration::from_secs(60));
        let mut figures = Figures::default();
        for run in ["First query", "Second query"] {
            let before = server.process.cpu();
            let (value, seconds) = query(&server, COUNT_QUERY, end_ms);
            figures.add(format!("{run}: series"), value);
            figures.add(format!("{run}: latency (s)"), seconds);
            figures.add(format!("{run}: CPU (s)"), (server.process.cpu() - before).as_secs_f64());
        }
        figures.add("Peak RSS (MB)", server.process.peak_megabytes());
        server.stop().map(|()| figures)
    })
}

/// Loads the data into a server, unless an earlier run already did.
fn load(bench: &Bench, setup: &Setup, series: u32, end_ms: i64) -> io::Result<()> {
    let marker = setup.dir.with_extension("loaded");
    if marker.exists() {
        return Ok(());
    }
    let server = Server::start(setup.clone())?;
    let send = |scrapes| {
        let flags = load_flags(series, scrapes, SCRAPES, end_ms);
        Bench::wait_for_load(bench.start_load(&server.write_url(), &flags)?)
    };
    send([0, 1])?;
    server.flush()?;
    send([1, SCRAPES])?;
    server.stop()?;
    std::fs::write(marker, "")
}
