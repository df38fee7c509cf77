//! Measures the CPU time and memory of queries that read thousands of series.
//!
//! ```text
//! dataset ─▶ layout ─▶ runner ◀─ queries
//! ```

mod dataset;
mod layout;
mod queries;
mod runner;

use std::io;

use self::dataset::{Dataset, Variant};
use self::layout::Layout;
use self::queries::{QUERIES, Query};
use self::runner::{Measurement, Runner};
use super::bench::{Bench, log_progress, maximum};
use super::client::concurrently;
use super::figures::{self, Figures};
use super::setup::Kind;
use super::timing::geometric_mean;

/// Parameters of the wide query benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// Number of active series.
    #[arg(long, default_value_t = 200_000)]
    series: u32,
    /// Dataset to load.
    #[arg(long, default_value = "default")]
    data: Variant,
    /// Storage layouts to query.
    #[arg(long, value_delimiter = ',', default_value = "head,blocks,both,roles")]
    layouts: Vec<Layout>,
    /// Queries to run. Defaults to all queries.
    #[arg(long, value_delimiter = ',', value_parser = QUERIES.map(|query| query.name))]
    queries: Vec<String>,
    /// Measurements to take for each query.
    #[arg(long, value_delimiter = ',', default_value = "repeated,memory,first")]
    measure: Vec<Measurement>,
    /// Minimum duration of each measurement of a query on a server, in seconds.
    #[arg(long, default_value_t = 0.3)]
    seconds: f64,
}

/// Loads the data if necessary, measures each layout, and writes the report.
///
/// # Errors
/// Fails if a server fails, a result is unexpectedly empty, or the builds return different results.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let bench = &bench.only(|kind| params.data.supports(kind));
    let data = Dataset::new(bench, params.series, params.data)?;
    concurrently(bench.servers.len(), |i| layout::load(bench, &data, bench.servers[i]))?;
    let mut report = bench.report(&data.name, "Cost of wide queries");
    report.notes.push(format!(
        "The data is two hours of {} active series at 30 s, with 10% churn per hour and stale \
         markers. Results caches are disabled, and the servers are queried in turn. A first query \
         has selectors that the server has never received. Query memory is the highest polled \
         value of `varve_query_memory_bytes`. RSS growth is cumulative, and includes caches. \
         Summaries exclude `label-values` and `no-match`. `benches/src/cost/wide/` defines the \
         queries and layouts.",
        params.series
    ));
    let mut queries = QUERIES.to_vec();
    queries.retain(|q| params.queries.is_empty() || params.queries.iter().any(|n| n == q.name));
    for &layout in &params.layouts {
        let bench = &bench.only(|kind| layout.supports(kind));
        let runner = Runner::start(bench, &data, layout, params.seconds)?;
        queries.iter().try_for_each(|query| runner.check(query))?;
        for &measurement in &params.measure {
            let title = format!("{layout:?}: {}", measurement.title());
            log_progress(&format!("## {title}\n"));
            let table = compare(&bench.servers, &runner, &queries, measurement)?;
            log_progress(&table);
            report.sections.push(format!("## {title}\n\n{table}"));
        }
        report.write(&bench.results)?;
    }
    Ok(())
}

/// Measures all queries. Returns a Markdown table, followed by the worst ratio to each peer.
fn compare(
    servers: &[Kind],
    runner: &Runner<'_>,
    queries: &[Query],
    measurement: Measurement,
) -> io::Result<String> {
    let rows = queries.iter().map(|query| Ok((query, runner.measure(query, measurement)?)));
    let rows = rows.collect::<io::Result<Vec<_>>>()?;
    let wide_rows = || rows.iter().filter(|(query, _)| query.is_wide());
    let (mut columns, mut notes) = (Vec::new(), String::new());
    for (i, kind) in servers.iter().enumerate() {
        let mut figures = Figures::default();
        rows.iter().for_each(|(query, values)| figures.add(query.name, values[i]));
        let wide: Vec<f64> = wide_rows().map(|(_, values)| values[i]).collect();
        let is_measured = !wide.is_empty() && wide.iter().all(|value| *value > 0.0);
        let mean = if is_measured { geometric_mean(wide.iter().copied()) } else { f64::NAN };
        figures.add("**Geometric mean**", mean);
        figures.add("Maximum", maximum(&wide));
        figures.add("Peak RSS growth (MB)", runner.rss_growth(i));
        columns.push((kind.name(), figures));

        let ratios = wide_rows().map(|(query, values)| (query.name, values[0] / values[i]));
        let ratios = ratios.filter(|(_, ratio)| i > 0 && ratio.is_finite());
        if let Some((name, ratio)) = ratios.max_by(|a, b| a.1.total_cmp(&b.1)) {
            notes += &format!("\nWorst query ÷ {}: **{ratio:.2}** (`{name}`).\n", kind.name());
        }
    }
    Ok(figures::markdown(&columns) + &notes)
}
