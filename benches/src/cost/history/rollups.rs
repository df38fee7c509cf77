//! Compares queries on raw samples with the same queries on rollups, and measures queries over a
//! year of one-hour rollups.

use std::io;
use std::time::Duration;

use super::Params;
use super::compactors::compacted_setup;
use super::dataset::Dataset;
use super::queries::{QUERIES, Query, QueryScope, hourly};
use super::report::{Section, cells};
use super::runner::{self, Measurements, QueryTarget};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::figures::Figures;
use crate::cost::server::Server;
use crate::cost::setup::Kind;

const RAW: (&str, &str) = ("raw", "&max_source_resolution=0s");
const FIVE_MINUTES: (&str, &str) = ("5 min", "&max_source_resolution=5m");
const ONE_HOUR: (&str, &str) = ("1 h", "&max_source_resolution=1h");
/// The name and query parameters for reading one-hour rollups, with a lookback delta that covers a
/// 20-minute scrape interval.
const ONE_HOUR_SPARSE: (&str, &str) = ("1 h", "&max_source_resolution=1h&lookback_delta=21m");

pub(super) fn run(bench: &Bench, params: &Params) -> io::Result<Vec<Section>> {
    let (month_data, year_data, mut sections) = (params.shipped(), params.long(), Vec::new());
    for kind in &bench.servers {
        sections.push(month(bench, params, &month_data, *kind)?);
    }
    sections.push(year(bench, params, &year_data)?);
    Ok(sections)
}

fn measure_resolutions(
    bench: &Bench,
    params: &Params,
    data: &Dataset,
    kind: Kind,
    targets: &[(&str, &'static str)],
    queries: &[Query],
) -> io::Result<Vec<Measurements>> {
    let server = Server::open(compacted_setup(bench, data, kind)?)?;
    server.wait_idle(Duration::from_secs(60));
    let target = |(name, parameters): &(&str, &'static str)| QueryTarget {
        name: (*name).to_owned(),
        server: &server,
        parameters,
    };
    let targets: Vec<QueryTarget<'_>> = targets.iter().map(target).collect();
    let scope = QueryScope::covering(data, &data.blocks(bench)?);
    let all = runner::measure(&targets, queries, &scope, params.repetitions)?;
    server.stop()?;
    all.iter().skip(1).try_for_each(|measurements| measurements.check_equal(&all[0]))?;
    Ok(all)
}

fn month(bench: &Bench, params: &Params, data: &Dataset, kind: Kind) -> io::Result<Section> {
    let minutes = measure_resolutions(bench, params, data, kind, &[RAW, FIVE_MINUTES], &QUERIES)?;
    let hours = measure_resolutions(bench, params, data, kind, &[RAW, ONE_HOUR], &hourly())?;
    let ms = |value: f64| format!("{value:.1}");
    let mut rows = Vec::new();
    let mut hourly_queries = hourly().into_iter().enumerate().peekable();
    for (i, query) in QUERIES.iter().enumerate() {
        let mut row = query.cells();
        let (raw, rollup) = (minutes[0].ms(i), minutes[1].ms(i));
        row.extend([ms(raw), ms(rollup), ms(raw / rollup)]);
        match hourly_queries.next_if(|(_, hourly)| hourly.expr == query.expr) {
            Some((k, _)) => row.extend([ms(hours[1].ms(k)), ms(hours[0].ms(k) / hours[1].ms(k))]),
            None => row.extend(cells(["–", "–"])),
        }
        rows.push(row);
    }
    let speedup = |all: &[Measurements]| all[0].mean_ms() / all[1].mean_ms();
    let notes = vec![format!(
        "`max_source_resolution` selects the resolution. By geometric mean, queries are \
         **{:.1}×** as fast on five-minute rollups as on raw samples. Queries whose step is a \
         whole number of hours are **{:.1}×** as fast on one-hour rollups. All results match the \
         results from raw samples.",
        speedup(&minutes),
        speedup(&hours)
    )];
    notes.iter().for_each(|note| log_progress(note));
    let header =
        cells(["Query", "Step", "Raw (ms)", "5 min (ms)", "Speedup", "1 h (ms)", "Speedup"]);
    let title = format!("Rollup queries of {}: {}", kind.name(), data.describe());
    Ok(Section { title, notes, header, rows })
}

fn year(bench: &Bench, params: &Params, data: &Dataset) -> io::Result<Section> {
    let (queries, mut columns) = (hourly(), Vec::new());
    for kind in &bench.servers {
        let all = measure_resolutions(bench, params, data, *kind, &[ONE_HOUR_SPARSE], &queries)?;
        let mut figures = Figures::default();
        for (i, query) in queries.iter().enumerate() {
            figures.add(format!("Warm (ms): {}", query.cells().join(", step ")), all[0].ms(i));
        }
        figures.add("Warm, geometric mean (ms)", all[0].mean_ms());
        figures.add("Cold, geometric mean (ms)", all[0].cold_ms());
        figures.add("CPU of all queries (ms)", all[0].cpu_ms());
        columns.push((kind.name(), figures));
    }
    let note = "The queries read only one-hour rollups.".to_owned();
    Ok(Section::comparison(format!("Rollup queries: {}", data.describe()), note, &columns))
}
