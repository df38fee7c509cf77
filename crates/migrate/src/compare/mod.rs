//! `varve tools compare`: compares the results of Grafana dashboards, or raw samples, on two servers.

mod dashboards;
mod difference;
mod findings;
mod noise;
mod operands;
mod overrides;
mod report;
mod rule;
mod server;
#[cfg(test)]
mod tests;
mod values;
mod variables;

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures::future::LocalBoxFuture;
use varve_model::shell::quote;
use varve_promql::parse::{Options, parse_expr};

use self::dashboards::PanelQuery;
use self::difference::Difference;
use self::findings::{Findings, Kind};
use self::overrides::QueryResult;
use self::rule::{Rule, widen_ranges};
use self::server::{Range, Series, Server};
use self::variables::{Variables, refers_to};
use crate::Endpoint;
use crate::commands::{CommandError, PrintFn};
use crate::import::gaps::preference;
use crate::table::printable;

/// Length of the period whose raw samples are compared at once.
const SAMPLES_PERIOD_MS: i64 = 3_600_000;
/// Without this parameter, Thanos omits the data of an unreachable store.
const COMPLETE_RESPONSE: (&str, &str) = ("partial_response", "false");
/// Without this parameter, Varve may read a period from the old server, which would always match.
const LOCAL_HISTORY: (&str, &str) = ("local_history", "true");

/// Options for [`compare`]. All times are in milliseconds.
#[derive(Clone, Debug)]
pub struct CompareOptions {
    /// The reference server.
    pub old: Endpoint,
    /// The server under test.
    pub new: Endpoint,
    /// Additional parameters of each request to the old server.
    pub old_params: Vec<(String, String)>,
    /// Additional parameters of each request to the new server.
    pub new_params: Vec<(String, String)>,
    /// A Grafana dashboard in JSON, or a directory that is searched recursively for dashboards.
    pub dashboards: Option<PathBuf>,
    /// Values that replace the dashboard variables of the same name.
    pub variables: BTreeMap<String, String>,
    /// Selectors of the series whose raw samples are compared.
    pub sample_selectors: Vec<String>,
    /// End of the compared time range, since the epoch. It is rounded down to a multiple of the step.
    pub end_ms: i64,
    /// Length of the compared time range.
    pub range_ms: i64,
    /// Query step, at least one second.
    pub step_ms: i64,
    /// Maximum lasting difference between values, relative to the larger one. It must be less than 1.
    /// The default depends on whether the values can have noise.
    pub tolerance: Option<f64>,
    /// Window of the downsampled data that the old server reads, or 0 for raw samples.
    pub resolution_ms: i64,
    /// Labels that are ignored when series are matched.
    pub ignored_labels: Vec<String>,
    /// Path of the HTML report to write.
    pub report: Option<PathBuf>,
}

/// The outcome of one query. Only a match shows that the servers have the same data.
#[derive(Clone, Copy)]
enum Outcome {
    Match,
    Different,
    Empty,
    /// The results show no fault, but their noise could hide one.
    Inconclusive,
    /// Neither server accepts the query, which is not valid PromQL.
    Invalid,
    Unresolved,
    Failed,
}

struct Comparison {
    options: CompareOptions,
    servers: [Server; 2],
    range: Range,
    /// The number of queries with each [`Outcome`].
    counts: [usize; 7],
    /// Whether a query with the value has returned data, for each overridden variable in use.
    has_data: BTreeMap<String, bool>,
    findings: Findings,
    print: PrintFn,
}

/// Runs every query on both servers, and prints the faults by severity and a summary.
///
/// # Errors
/// Fails if a server is unreachable, any results differ by more than noise, a valid query could not
/// be compared, or no query matches. Each overridden variable and each sample selector must have
/// data too. Apart from that, an inconclusive query is only reported. Also fails if the dashboards
/// cannot be read or the report cannot be written.
pub fn compare(
    options: CompareOptions,
    print: PrintFn,
) -> LocalBoxFuture<'static, Result<(), CommandError>> {
    Box::pin(async move {
        let resolution = format!("{}s", options.resolution_ms / 1000);
        let mut old_defaults = vec![COMPLETE_RESPONSE];
        old_defaults
            .extend((options.resolution_ms > 0).then_some(("max_source_resolution", &*resolution)));
        let servers = [
            Server::new("old", &options.old, &old_defaults, &options.old_params),
            Server::new(
                "new",
                &options.new,
                &[COMPLETE_RESPONSE, LOCAL_HISTORY],
                &options.new_params,
            ),
        ];
        let step = options.step_ms;
        if step < 1_000 {
            return Err("--step must be at least 1s".into());
        }
        if options.tolerance.is_some_and(|tolerance| !(0.0..1.0).contains(&tolerance)) {
            return Err("--tolerance must be at least 0 and less than 1; for 5%, pass 0.05".into());
        }
        // Rollups give exact results only at multiples of the step.
        let end = options.end_ms.div_euclid(step) * step;
        let range = Range { start: end - options.range_ms / step * step, end, step };
        let (counts, has_data) = Default::default();
        let findings = Findings::new(options.report.is_some());
        let mut comparison =
            Comparison { options, servers, range, counts, has_data, findings, print };
        let result = comparison.run().await;
        comparison.findings.lines().iter().try_for_each(|line| print(line))?;
        let (incomplete, empty_selectors) = result?;

        let [equal, different, empty, inconclusive, invalid, unresolved, failed] =
            comparison.counts;
        let summary = format!(
            "{} queries: {equal} match, {different} differ, {empty} have no data on either server, \
             {inconclusive} are inconclusive, {unresolved} have unresolved variables, {failed} failed \
             on both servers, {invalid} are invalid",
            comparison.counts.iter().sum::<usize>()
        );
        if let Some(path) = &comparison.options.report {
            std::fs::write(path, report::html(&comparison.findings, &summary, range))
                .map_err(|error| format!("failed to write {}: {error}", path.display()))?;
        }
        print(&summary)?;
        if inconclusive > 0 {
            print(
                "an inconclusive query shows no fault, but noise could hide one in some of its series; \
                 --report shows its graph, and a longer --range can decide it",
            )?;
        }
        if let Some((name, _)) = comparison.has_data.iter().find(|(_, has_data)| !**has_data) {
            return Err(format!("no query with the variable {name} has data; check --var").into());
        }
        match (equal + inconclusive, different, unresolved + failed) {
            (_, 0, _) if incomplete > 0 => Err(format!(
                "failed to read panels of {incomplete} dashboards; see the errors above"
            )
            .into()),
            (0, 0, _) => {
                Err("no data was compared; check the tenant headers, --end and --var".into())
            }
            (_, 0, 0) if equal == 0 => {
                Err("every query with data is inconclusive; use a longer --range".into())
            }
            (_, 0, 0) => match empty_selectors.first() {
                Some(selector) => Err(format!("--samples {selector} selects no data").into()),
                None => Ok(()),
            },
            (_, 0, left) => {
                Err(format!("failed to compare {left} queries; see the errors above").into())
            }
            _ => Err(format!("the results of {different} queries differ").into()),
        }
    })
}

/// Keeps the greatest value of each timestamp, as an import does. VictoriaMetrics stores all of them.
fn keep_greatest(samples: &mut Vec<(f64, String)>) {
    let number = |text: &str| text.parse().unwrap_or(f64::NAN);
    samples
        .sort_by(|a, b| a.0.total_cmp(&b.0).then_with(|| preference(number(&a.1), number(&b.1))));
    samples.dedup_by_key(|(time, _)| time.to_bits());
}

type Response = Result<Vec<Series>, String>;

impl Comparison {
    /// Returns the results of [`Self::compare_dashboards`] and [`Self::compare_samples`].
    async fn run(&mut self) -> Result<(usize, Vec<String>), CommandError> {
        self.check_servers().await?;
        Ok((self.compare_dashboards().await?, self.compare_samples().await?))
    }

    /// Fails unless both servers evaluate a trivial query.
    async fn check_servers(&self) -> Result<(), CommandError> {
        for server in &self.servers {
            server.query("vector(1)", self.range.end).await?;
        }
        Ok(())
    }

    /// Returns the number of dashboards with panels that cannot be read.
    async fn compare_dashboards(&mut self) -> Result<usize, CommandError> {
        let dashboards = self.options.dashboards.as_deref().map(dashboards::read).transpose()?;
        let (dashboards, range) = (dashboards.unwrap_or_default(), self.range);
        let defined = || dashboards.iter().flat_map(|dashboard| &dashboard.variables);
        let queries = || dashboards.iter().flat_map(|dashboard| &dashboard.queries);
        let is_unknown = |name: &&String| {
            !name.starts_with("__")
                && !defined().any(|one| one["name"] == **name)
                && !queries().any(|query| refers_to(&query.text, name))
        };
        if let Some(name) = self.options.variables.keys().find(is_unknown) {
            return Err(format!("invalid --var: no dashboard has the variable {name}").into());
        }
        for dashboard in &dashboards {
            let variables =
                Variables::new(dashboard, &self.options.variables, &self.servers[0], range).await;
            for message in &dashboard.omitted {
                (self.print)(&printable(&format!("{}: {message}", dashboard.title)))?;
            }
            let mut results = Vec::new();
            for panel in &dashboard.queries {
                results.extend(self.compare_panel(&dashboard.title, panel, &variables).await?);
            }
            self.check_overrides(dashboard, &variables, &results).await;
        }
        Ok(dashboards.iter().filter(|dashboard| !dashboard.omitted.is_empty()).count())
    }

    /// Compares each expanded query of a panel.
    async fn compare_panel<'a>(
        &mut self,
        dashboard: &str,
        source: &'a PanelQuery,
        variables: &Variables,
    ) -> Result<Vec<QueryResult<'a>>, CommandError> {
        let PanelQuery { panel, text, repeats } = source;
        let (title, range) = (format!("{dashboard} / {panel}"), self.range);
        let queries = match variables.expand(text, repeats) {
            Ok(queries) => queries,
            Err(name) => {
                let detail =
                    format!("failed to resolve ${name}; pass --var {}=VALUE", quote(&name));
                self.record(Outcome::Unresolved, [&title, text], detail);
                return Ok(Vec::new());
            }
        };
        let mut results = Vec::new();
        let CompareOptions { tolerance, resolution_ms, .. } = self.options;
        for query in queries {
            let ([old, new], sent) = (&self.servers, widen_ranges(&query, resolution_ms));
            let responses =
                tokio::join!(old.query_range(&sent, range), new.query_range(&sent, range));
            let rule = Rule::new(&sent, range, tolerance, resolution_ms);
            let outcome = self.evaluate([&title, &sent], responses, rule).await?;
            let has_data =
                matches!(outcome, Outcome::Match | Outcome::Different | Outcome::Inconclusive);
            results.push(QueryResult { source, query, has_data });
        }
        Ok(results)
    }

    /// Compares raw samples, which do not depend on the query dialect. Returns the selectors without
    /// data.
    async fn compare_samples(&mut self) -> Result<Vec<String>, CommandError> {
        let (Range { start, end, .. }, mut empty) = (self.range, Vec::new());
        for selector in self.options.sample_selectors.clone() {
            parse_expr(&format!("{selector}[1s]"), &Options::all())
                .map_err(|error| format!("invalid --samples {selector}: {error}"))?;
            let mut is_empty = true;
            for from in (start..end).step_by(SAMPLES_PERIOD_MS as usize) {
                let to = end.min(from + SAMPLES_PERIOD_MS);
                let query = format!("{selector}[{}s]", (to - from) / 1000);
                // Some servers also return stale markers, or a sample at the start of the range.
                let trim = |mut all: Vec<Series>| {
                    let is_kept = |(time, text): &(f64, String)| {
                        *time > from as f64 / 1000.0 && text != "NaN"
                    };
                    for series in &mut all {
                        series.values.retain(is_kept);
                        keep_greatest(&mut series.values);
                    }
                    all.retain(|series| series.values.len() + series.histograms.len() > 0);
                    all
                };
                let [old, new] = &self.servers;
                let (old, new) = tokio::join!(old.query(&query, to), new.query(&query, to));
                let responses = (old.map(trim), new.map(trim));
                let rule = Rule::exact(self.options.tolerance);
                let outcome = self.evaluate(["Raw samples", &query], responses, rule).await?;
                is_empty &= matches!(outcome, Outcome::Empty);
            }
            empty.extend(is_empty.then_some(selector));
        }
        Ok(empty)
    }

    async fn evaluate(
        &mut self,
        texts @ [_, query]: [&str; 2],
        responses: (Response, Response),
        rule: Rule,
    ) -> Result<Outcome, CommandError> {
        let (outcome, detail) = match responses {
            (Ok(old), Ok(new)) => {
                let mut difference =
                    Difference::between(old, new, &self.options.ignored_labels, rule);
                if difference.is_noise() {
                    match self.lost_in_operands(query).await {
                        Ok(lost) => difference = lost.unwrap_or(difference),
                        Err(reason) => {
                            self.check_servers().await?;
                            self.record(Outcome::Inconclusive, texts, reason);
                            return Ok(Outcome::Inconclusive);
                        }
                    }
                }
                let is_fault = difference.is_fault();
                if is_fault || (difference.has_common_points && self.reads_data(query).await) {
                    let outcome = match difference.kinds.keys().next() {
                        None | Some(Kind::Noise) => Outcome::Match,
                        Some(Kind::Inconclusive) => Outcome::Inconclusive,
                        Some(_) => Outcome::Different,
                    };
                    self.counts[outcome as usize] += 1;
                    self.findings.add_difference(texts, &difference);
                    return Ok(outcome);
                }
                (Outcome::Empty, "no data".to_owned())
            }
            (Err(_), Err(error)) => {
                self.check_servers().await?;
                match parse_expr(query, &Options::all()) {
                    Ok(_) => (Outcome::Failed, format!("failed on both servers: {error}")),
                    Err(error) => (Outcome::Invalid, format!("invalid query: {error}")),
                }
            }
            (Err(error), Ok(_)) | (Ok(_), Err(error)) => (Outcome::Different, error),
        };
        self.record(outcome, texts, detail);
        Ok(outcome)
    }

    /// Returns whether a selector of `query` has series. A query such as `x or vector(0)` has a
    /// result without any data.
    async fn reads_data(&self, query: &str) -> bool {
        let Ok(expr) = parse_expr(query, &Options::all()) else { return true };
        let selectors = Vec::from_iter(expr.selectors().iter().map(|one| one.matchers.clone()));
        self.servers[1].has_series(&selectors, self.range).await
    }

    /// Records a query whose results were not compared.
    fn record(&mut self, outcome: Outcome, texts: [&str; 2], detail: String) {
        self.counts[outcome as usize] += 1;
        let kind = match outcome {
            Outcome::Empty => Kind::Empty,
            Outcome::Inconclusive => Kind::Inconclusive,
            _ => Kind::NotCompared,
        };
        self.findings.add(kind, texts, detail);
    }
}
