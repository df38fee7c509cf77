//! The parts that use a local bucket: warm queries and stored bytes.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use super::build::Build;
use super::{Comparison, Outcome};
use crate::cost::dashboards::PANELS;
use crate::cost::history::bytes::{BlockSizes, sizes_by_resolution};
use crate::cost::history::dataset::Dataset;
use crate::cost::history::populate::{populate, setup};
use crate::cost::history::queries::{QUERIES, Query, QueryScope, hourly};
use crate::cost::history::report::{Section, cells};
use crate::cost::history::runner::{self, Measurements, QueryTarget};
use crate::cost::recent;
use crate::cost::server::{Kind, Server};
use crate::cost::timing::geometric_mean;

/// Compares queries over 30 days with VictoriaMetrics, with slow and with daily pod churn.
pub(super) fn months(comparison: &Comparison<'_>) -> io::Result<Outcome> {
    let Comparison { bench, params, builds } = comparison;
    let mut outcome = Outcome::default();
    for data in [params.month(false), params.month(true)] {
        let peer = |kind| {
            let name = format!("{}-filled", data.name());
            Server::open(populate(bench, &data, setup(bench, kind, &name))?)
        };
        let serve = |build: &Build| build.serve_idle(bench, &build.prepare(bench, &data, false)?);
        let (victoria, prometheus) = (peer(Kind::Victoria)?, peer(Kind::Prometheus)?);
        let (baseline, new) = (serve(&builds[0])?, serve(&builds[1])?);
        victoria.wait_idle(Duration::from_secs(60));
        let scope = QueryScope::covering(&data, &data.blocks(bench)?);
        let targets = [
            target(builds[0].name, &baseline, ""),
            target(builds[1].name, &new, ""),
            target(Kind::Victoria.name(), &victoria, ""),
        ];
        let all = runner::measure(&targets, &QUERIES, &scope, params.repetitions)?;
        let oracle = [target(Kind::Prometheus.name(), &prometheus, "")];
        let oracle = runner::measure(&oracle, &QUERIES, &scope, 0)?;
        all[..2].iter().try_for_each(|ours| ours.check_equal(&oracle[0]))?;
        let difference = all[2].difference(&oracle[0]);
        if difference.series > 0 {
            let message =
                format!("VictoriaMetrics returned other series than Prometheus: {difference:?}");
            return Err(io::Error::other(message));
        }
        [victoria, prometheus].into_iter().try_for_each(Server::stop)?;

        let ratios = [0, 1].map(|build| latency_ratios(&all[build], &all[2]));
        let name = data.describe();
        let means = ratios.each_ref().map(|all| geometric_mean(all.iter().copied()));
        outcome.summarize("Warm latency ÷ VictoriaMetrics, geometric mean", &name, means, 2);
        let worst = ratios.each_ref().map(|all| all.iter().copied().fold(0.0, f64::max));
        outcome.summarize("Warm latency ÷ VictoriaMetrics, worst query", &name, worst, 2);
        let note = format!(
            "The servers are queried in turn. Latencies are medians of {} repetitions. The results \
             of both builds match the results of Prometheus. VictoriaMetrics returns the same \
             series, with a median relative difference of at most {:.0e} per query.",
            params.repetitions, difference.median
        );
        outcome.sections.push(section(
            format!("Warm queries: {name}"),
            note,
            &QUERIES,
            &all,
            &ratios,
        ));
    }
    Ok(outcome)
}

/// Compares queries on one-hour rollups with the same queries on raw samples.
pub(super) fn rollups(comparison: &Comparison<'_>) -> io::Result<Outcome> {
    const RAW: &str = "&max_source_resolution=0s";
    let Comparison { bench, params, builds: [baseline, new] } = comparison;
    let (data, queries) = (params.dense_month(), hourly());
    let baseline = baseline.serve_idle(bench, &baseline.prepare(bench, &data, true)?)?;
    let new = new.serve_idle(bench, &new.prepare(bench, &data, false)?)?;
    let targets = [
        target("Baseline, raw", &baseline, RAW),
        target("Baseline, rollups", &baseline, ""),
        target("New, raw", &new, RAW),
        target("New, rollups", &new, ""),
    ];
    let scope = QueryScope::covering(&data, &data.blocks(bench)?);
    let all = runner::measure(&targets, &queries, &scope, params.repetitions)?;
    all[1..].iter().try_for_each(|other| other.check_equal(&all[0]))?;

    let ratios = [0, 2].map(|raw| latency_ratios(&all[raw + 1], &all[raw]));
    let (mut outcome, name) = (Outcome::default(), data.describe());
    let means = ratios.each_ref().map(|all| geometric_mean(all.iter().copied()));
    outcome.summarize("Latency on one-hour rollups ÷ raw samples, geometric mean", &name, means, 2);
    let note = "Rollups are enabled explicitly for the baseline. Each ratio compares a build's \
                rollups with its own raw samples (`max_source_resolution=0s`). All results match.";
    let title = format!("Rollup queries: {name}");
    outcome.sections.push(section(title, note.to_owned(), &queries, &all, &ratios));
    Ok(outcome)
}

/// Compares queries over the last hour with VictoriaMetrics.
pub(super) fn last_hour(comparison: &Comparison<'_>) -> io::Result<Outcome> {
    let Comparison { bench, params, builds } = comparison;
    let (series, repetitions) = (params.recent_series, params.repetitions);
    let victoria = bench.setup(Kind::Victoria, "recent");
    let setups = [builds[0].empty_setup(bench)?, builds[1].empty_setup(bench)?, victoria];
    let load = recent::Params { series, interval: 15, half_shipped: false, repetitions };
    let timings = recent::measure(bench, load, &setups)?;

    let mean =
        |server: usize| geometric_mean(timings[server][..PANELS.len()].iter().map(|t| t.warm()));
    let (mut outcome, name) =
        (Outcome::default(), format!("{series} series, 1 hour, 15 s interval"));
    let ratios = [0, 1].map(|build| mean(build) / mean(2));
    outcome.summarize("Last-hour latency ÷ VictoriaMetrics, geometric mean", &name, ratios, 2);
    let row =
        |build: usize| cells([builds[build].name, &recent::ratios(&timings[build], &timings[2])]);
    outcome.sections.push(Section {
        title: format!("Last hour: {name}"),
        notes: vec![
            "The queries are the panels of `varve-cost recent`. The results of both builds match."
                .to_owned(),
        ],
        header: cells(["Build", "Relative to VictoriaMetrics"]),
        rows: vec![row(0), row(1)],
    });
    Ok(outcome)
}

/// Compares the size of all blocks with the size of the baseline's raw blocks.
pub(super) fn stored_bytes(comparison: &Comparison<'_>) -> io::Result<Outcome> {
    let Comparison { bench, params, builds } = comparison;
    let (mut outcome, mut rows) = (Outcome::default(), Vec::new());
    for data in [params.dense_month(), params.month(false), params.month(true)] {
        let measure = |build: &Build, data: &Dataset| {
            sizes_by_resolution(&build.serve(bench, &build.prepare(bench, data, false)?)?)
        };
        let sizes = [measure(&builds[0], &data)?, measure(&builds[1], &data)?];
        let raw =
            |sizes: &BTreeMap<i64, BlockSizes>| sizes.get(&0).map_or(0, |raw| raw.total) as f64;
        let totals =
            sizes.each_ref().map(|all| all.values().map(|one| one.total as f64).sum::<f64>());
        let (name, ratios) = (data.describe(), totals.map(|total| total / raw(&sizes[0])));
        outcome.summarize("Raw and rollup bytes ÷ the baseline's raw bytes", &name, ratios, 3);
        for ((build, sizes), total) in builds.iter().zip(&sizes).zip(totals) {
            let [raw, rollups] =
                [raw(sizes), total - raw(sizes)].map(|b| format!("{:.2}", b / 1e6));
            rows.push(cells([&name, build.name, &raw, &rollups]));
        }
    }
    outcome.sections.push(Section {
        title: "Stored bytes".to_owned(),
        notes: vec![
            "Sizes cover all files of the blocks in the catalog, but not the catalog itself."
                .to_owned(),
        ],
        header: cells(["Data", "Build", "Raw (MB)", "Rollups (MB)"]),
        rows,
    });
    Ok(outcome)
}

fn target<'a>(name: &str, server: &'a Server, parameters: &'static str) -> QueryTarget<'a> {
    QueryTarget { name: name.to_owned(), server, parameters }
}

/// Returns the warm latency of each query on `ours`, divided by its latency on `theirs`.
fn latency_ratios(ours: &Measurements, theirs: &Measurements) -> Vec<f64> {
    (0..ours.timings.len()).map(|query| ours.ms(query) / theirs.ms(query)).collect()
}

/// Returns a section with the latency of each query and target, and the ratios of both builds.
fn section(
    title: String,
    note: String,
    queries: &[Query],
    all: &[Measurements],
    ratios: &[Vec<f64>; 2],
) -> Section {
    let mut header = cells(["Query", "Step"]);
    header.extend(all.iter().map(|measurements| format!("{} (ms)", measurements.name)));
    header.extend(cells(["Baseline ratio", "New ratio"]));
    let row = |(i, query): (usize, &Query)| {
        let mut row = query.cells();
        row.extend(all.iter().map(|measurements| format!("{:.1}", measurements.ms(i))));
        row.extend(ratios.iter().map(|ratios| format!("{:.2}", ratios[i])));
        row
    };
    Section {
        title,
        notes: vec![note],
        header,
        rows: queries.iter().enumerate().map(row).collect(),
    }
}
