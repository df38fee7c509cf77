//! `varve tools compare`: compares the results of Grafana dashboards, or raw samples, on two servers.

mod dashboards;
mod difference;
mod report;
mod server;
mod variables;

use std::collections::BTreeMap;
use std::path::PathBuf;

use varve_model::METRIC_NAME;
use varve_promql::parse::{Options, parse_expr};

use self::dashboards::PanelQuery;
use self::difference::Difference;
use self::report::Report;
use self::server::{Range, Series, Server};
use self::variables::Variables;
use crate::Endpoint;
use crate::commands::{CommandError, PrintFn};
use crate::endpoint::selector;

/// Length of the period whose raw samples are compared at once.
const SAMPLES_PERIOD_MS: i64 = 3_600_000;

/// Options for [`compare`]. All times are in milliseconds.
#[derive(Clone, Debug)]
pub struct CompareOptions {
    /// The reference server.
    pub old: Endpoint,
    /// The server under test.
    pub new: Endpoint,
    /// Directory that is searched recursively for Grafana dashboards in JSON.
    pub dashboards: Option<PathBuf>,
    /// Values that replace the dashboard variables of the same name.
    pub variables: BTreeMap<String, String>,
    /// Selectors of the series whose raw samples are compared.
    pub sample_selectors: Vec<String>,
    /// End of the compared time range, since the epoch. It is rounded down to a multiple of the step.
    pub end_ms: i64,
    /// Length of the compared time range.
    pub range_ms: i64,
    /// Query step. Values below one second are raised to one second.
    pub step_ms: i64,
    /// Maximum difference between two values, relative to the larger one.
    pub tolerance: f64,
    /// Labels that are ignored when series are matched.
    pub ignored_labels: Vec<String>,
    /// Path of the HTML report to write.
    pub report: Option<PathBuf>,
}

/// The outcome of one query. Only a match is evidence that the servers have the same data.
#[derive(Clone, Copy)]
enum Outcome {
    Match,
    Different,
    Empty,
    Unresolved,
    Failed,
}

struct Comparison {
    options: CompareOptions,
    servers: [Server; 2],
    range: Range,
    /// The number of queries with each [`Outcome`].
    counts: [usize; 5],
    report: Report,
    print: PrintFn,
}

/// Runs every query on both servers, and prints each difference and a summary.
///
/// # Errors
/// Fails if a server is unreachable, any results differ, or no query has returned data. Also fails
/// if the dashboards cannot be read or the report cannot be written.
pub async fn compare(options: CompareOptions, print: PrintFn) -> Result<(), CommandError> {
    let servers = [("old", &options.old), ("new", &options.new)];
    let servers = servers.map(|(name, endpoint)| Server { name, endpoint: endpoint.clone() });
    // Rollups give exact results only at multiples of the step.
    let step = options.step_ms.max(1_000);
    let end = options.end_ms.div_euclid(step) * step;
    let range = Range { start: end - options.range_ms / step * step, end, step };
    for server in &servers {
        server.query("vector(1)", end).await?;
    }
    let (counts, report) = Default::default();
    let mut comparison = Comparison { options, servers, range, counts, report, print };
    comparison.compare_dashboards().await?;
    comparison.compare_samples().await?;

    let [equal, different, empty, unresolved, failed] = comparison.counts;
    let summary = format!(
        "{} queries: {equal} match, {different} differ, {empty} have no data on either server, \
         {unresolved} have unresolved variables, {failed} failed on both servers",
        comparison.counts.iter().sum::<usize>()
    );
    if let Some(path) = &comparison.options.report {
        std::fs::write(path, comparison.report.html(&summary, range))
            .map_err(|error| format!("failed to write {}: {error}", path.display()))?;
    }
    print(&summary)?;
    match (equal, different) {
        (0, 0) => Err("no data was compared; check the tenant headers, --end and --var".into()),
        (_, 0) => Ok(()),
        _ => Err(format!("the results of {different} queries differ").into()),
    }
}

type Response = Result<Vec<Series>, String>;

impl Comparison {
    async fn compare_dashboards(&mut self) -> Result<(), CommandError> {
        let dashboards = self.options.dashboards.as_deref().map(dashboards::read).transpose()?;
        let (dashboards, range) = (dashboards.unwrap_or_default(), self.range);
        let defined = || dashboards.iter().flat_map(|dashboard| &dashboard.variables);
        let is_unknown =
            |name: &&String| !name.starts_with("__") && !defined().any(|one| one["name"] == **name);
        if let Some(name) = self.options.variables.keys().find(is_unknown) {
            return Err(format!("invalid --var: no dashboard has the variable {name}").into());
        }
        for dashboard in &dashboards {
            let variables =
                Variables::new(dashboard, &self.options.variables, &self.servers[0], range).await;
            for PanelQuery { panel, text } in &dashboard.queries {
                let title = format!("{} / {panel}", dashboard.title);
                let query = match variables.interpolate(text) {
                    Ok(query) => query,
                    Err(name) => {
                        let detail = format!("failed to resolve ${name}; pass --var {name}=VALUE");
                        self.record(Outcome::Unresolved, [&title, text, &detail], None)?;
                        continue;
                    }
                };
                let [old, new] = &self.servers;
                let responses =
                    tokio::join!(old.query_range(&query, range), new.query_range(&query, range));
                self.evaluate([&title, &query], responses).await?;
            }
        }
        Ok(())
    }

    /// Compares raw samples, which do not depend on the query dialect.
    async fn compare_samples(&mut self) -> Result<(), CommandError> {
        let Range { start, end, .. } = self.range;
        for selector in self.options.sample_selectors.clone() {
            for from in (start..end).step_by(SAMPLES_PERIOD_MS as usize) {
                let to = end.min(from + SAMPLES_PERIOD_MS);
                let query = format!("{selector}[{}s]", (to - from) / 1000);
                // Some servers also return stale markers, or a sample at the start of the range.
                let trim = |mut all: Vec<Series>| {
                    let is_kept = |(time, text): &(f64, String)| {
                        *time > from as f64 / 1000.0 && text != "NaN"
                    };
                    all.iter_mut().for_each(|series| series.values.retain(is_kept));
                    all.retain(|series| series.values.len() + series.histograms.len() > 0);
                    all
                };
                let [old, new] = &self.servers;
                let (old, new) = tokio::join!(old.query(&query, to), new.query(&query, to));
                self.evaluate(["Raw samples", &query], (old.map(trim), new.map(trim))).await?;
            }
        }
        Ok(())
    }

    async fn evaluate(
        &mut self,
        [title, query]: [&str; 2],
        responses: (Response, Response),
    ) -> Result<(), CommandError> {
        let (outcome, detail, difference) = match responses {
            (Ok(old), Ok(new)) => {
                let (is_empty, CompareOptions { ignored_labels, tolerance, .. }) =
                    (old.is_empty(), &self.options);
                match Difference::between(old, new, ignored_labels, *tolerance) {
                    Some(difference) => {
                        (Outcome::Different, difference.to_string(), Some(difference))
                    }
                    None if is_empty || !self.reads_data(query).await => {
                        (Outcome::Empty, "no data".to_owned(), None)
                    }
                    None => (Outcome::Match, String::new(), None),
                }
            }
            (Err(_), Err(error)) => {
                (Outcome::Failed, format!("failed on both servers: {error}"), None)
            }
            (Err(error), Ok(_)) | (Ok(_), Err(error)) => (Outcome::Different, error, None),
        };
        self.record(outcome, [title, query, &detail], difference)
    }

    /// Returns whether a selector of `query` has series. A query such as `x or vector(0)` has a
    /// result without any data.
    async fn reads_data(&self, query: &str) -> bool {
        let Ok(expr) = parse_expr(query, &Options::all()) else { return true };
        let selectors: Vec<String> =
            expr.selectors().iter().map(|one| selector(&one.matchers)).collect();
        for selector in selectors {
            let names = self.servers[1].label_values(METRIC_NAME, &selector, self.range).await;
            if names.is_ok_and(|names| !names.is_empty()) {
                return true;
            }
        }
        false
    }

    fn record(
        &mut self,
        outcome: Outcome,
        texts: [&str; 3],
        difference: Option<Difference>,
    ) -> Result<(), CommandError> {
        self.counts[outcome as usize] += 1;
        if !matches!(outcome, Outcome::Match) && self.options.report.is_some() {
            self.report.add(texts, &difference.unwrap_or_default().examples);
        }
        let [title, query, detail] = texts;
        match outcome {
            Outcome::Match | Outcome::Empty => Ok(()),
            _ => (self.print)(&format!("{title}: {detail}\n    {query}")),
        }
    }
}
