//! Measures queries over a month, compared with VictoriaMetrics and Prometheus.

use std::io;
use std::time::Duration;

use super::Params;
use super::dataset::Dataset;
use super::populate::prepared;
use super::queries::{GRAFANA_QUERIES, QUERIES, Query, QueryScope};
use super::report::{Section, cells};
use super::runner::{self, Measurements, QueryTarget};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::process;
use crate::cost::server::Server;
use crate::cost::setup::Kind;

pub(super) fn run(bench: &Bench, params: &Params) -> io::Result<Vec<Section>> {
    params.months().map(|data| month(bench, params, &data, &QUERIES)).collect()
}

pub(super) fn run_as_grafana(bench: &Bench, params: &Params) -> io::Result<Vec<Section>> {
    let section = month(bench, params, &params.churning_month(), &GRAFANA_QUERIES)?;
    Ok(vec![Section { title: format!("{}, Grafana's default steps", section.title), ..section }])
}

fn month(bench: &Bench, params: &Params, data: &Dataset, queries: &[Query]) -> io::Result<Section> {
    let mut servers = Vec::new();
    for kind in bench.rotated_servers(0) {
        let setup = prepared(bench, data, kind)?;
        process::evict(&setup.dir)?;
        let server = Server::open(setup)?;
        server.wait_idle(Duration::from_secs(60));
        servers.push(server);
    }
    let targets: Vec<QueryTarget<'_>> = servers.iter().map(QueryTarget::new).collect();
    let blocks = data.blocks(bench)?;
    let all = runner::measure(
        &targets,
        queries,
        &QueryScope::covering(data, &blocks),
        params.repetitions,
    )?;
    let section = section(data, queries, blocks.samples(), &servers, &all);
    let measurements_of =
        |kind: Kind| all.iter().find(|measurements| measurements.name == kind.name());
    for peer in [Kind::Baseline, Kind::Prometheus] {
        if let Some((ours, theirs)) = measurements_of(Kind::Varve).zip(measurements_of(peer)) {
            ours.check_equal(theirs)?;
        }
    }
    servers.into_iter().try_for_each(Server::stop)?;
    Ok(section)
}

fn section(
    data: &Dataset,
    queries: &[Query],
    samples: u64,
    servers: &[Server],
    all: &[Measurements],
) -> Section {
    let mut header = cells(["Query", "Step"]);
    for measurements in all {
        header.extend(
            ["cold (ms)", "warm (ms)", "CPU (ms)"]
                .map(|column| format!("{} {column}", measurements.name)),
        );
    }
    let mut rows = Vec::new();
    for (i, query) in queries.iter().enumerate() {
        let mut row = query.cells();
        for measurements in all {
            let timing = &measurements.timings[i];
            row.extend(
                [timing.cold(), timing.warm(), timing.cpu()].map(|s| format!("{:.1}", 1e3 * s)),
            );
        }
        rows.push(row);
    }
    let mut row = cells(["**Geometric mean (CPU: total)**", ""]);
    for measurements in all {
        row.extend(
            [measurements.cold_ms(), measurements.mean_ms(), measurements.cpu_ms()]
                .map(|ms| format!("{ms:.1}")),
        );
    }
    rows.push(row);
    let mut notes = vec![format!(
        "The dataset has {:.1} M samples. All servers run at the same time and are queried in \
         turn. Cold is the first run after a start with an empty page cache. Warm is the median \
         of the other runs.",
        samples as f64 / 1e6
    )];
    notes.extend(ratios(servers, all));
    notes.iter().for_each(|note| log_progress(note));
    Section { title: format!("Queries: {}", data.describe()), notes, header, rows }
}

/// Returns notes that compare Varve with each other server.
fn ratios(servers: &[Server], all: &[Measurements]) -> Vec<String> {
    let peak = |i: usize| servers[i].process.peak_megabytes();
    let Some(varve_index) =
        all.iter().position(|measurements| measurements.name == Kind::Varve.name())
    else {
        return Vec::new();
    };
    let ours = &all[varve_index];
    let compare_with = |i: usize| {
        let (theirs, difference) = (&all[i], ours.difference(&all[i]));
        format!(
            "Relative to {}, Varve has **{:.2}×** the warm latency ({:.2}× cold), {:.2}× the CPU \
             time and {:.2}× the peak memory (the peer uses {:.0} MB). Per query, at most {:.2}% \
             of the points differ, and the median relative difference is at most {:.0e}.",
            theirs.name,
            ours.mean_ms() / theirs.mean_ms(),
            ours.cold_ms() / theirs.cold_ms(),
            ours.cpu_ms() / theirs.cpu_ms(),
            peak(varve_index) / peak(i),
            peak(i),
            100.0 * difference.points,
            difference.median
        )
    };
    let slowest = format!("Varve's slowest query takes {:.0} ms.", ours.slowest_ms());
    (0..all.len()).filter(|i| *i != varve_index).map(compare_with).chain([slowest]).collect()
}
