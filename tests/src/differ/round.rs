//! Runs one round: many queries over the data of one seed, sent to both servers. Each mismatch is
//! shrunk to the smallest expression that reproduces it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use varve_promql::ast::ExprKind;
use varve_promql::parse::{Options, parse_expr};

use super::compare::{
    Difference, Order, compare_responses, differs_only_in_ties, has_data, same_cell_positions,
    within_spread,
};
use super::coverage::Coverage;
use super::data::Data;
use super::perturb::{per_sample_variants, scaled_variants};
use super::query::{Query, subexpressions};
use super::servers::{Targets, tenant_client};
use crate::client::Client;
use crate::http::Response;

/// The number of times a query is repeated to detect nondeterminism in the oracle.
///
/// The oracle's results can depend on hash map iteration order, and some outcomes are rare. For
/// example, a range query with `limitk` may select series with colliding labels in nearly every
/// run.
const ORACLE_REPEATS: usize = 100;

/// Part of the info annotation of a result that is approximated from rollups.
pub const APPROXIMATION_INFO: &str = "the result is approximated";

/// The results of a round.
#[derive(Debug, Default)]
pub struct Report {
    /// The number of queries run.
    pub queries: u64,
    /// The number of queries for which the oracle returned data.
    pub with_data: u64,
    /// The number of queries that both servers rejected with the same error.
    pub refused: u64,
    /// The number of results that differed, but within the variation of the oracle's own results.
    pub within_spread: u64,
    /// The number of results that differed only in tie-breaking.
    pub ties: u64,
    /// The number of results that were not compared, because they report an approximation.
    pub approximated: u64,
    /// The number of results that came partly or entirely from Varve's results cache.
    pub cached: u64,
    /// The number of results that Varve computed with shards.
    pub sharded: u64,
    /// The PromQL features that the queries used.
    pub coverage: Coverage,
    /// The queries whose results differed.
    pub findings: Vec<Finding>,
}

/// A query for which Varve and the oracle return different responses.
#[derive(Debug)]
pub struct Finding {
    /// The seed of the round.
    pub seed: u64,
    /// The query's number within the round.
    pub number: u64,
    /// Whether the query was generated with deliberate mistakes.
    pub broken: bool,
    /// The original query.
    pub query: Query,
    /// The smallest subexpression that still shows a difference.
    pub smallest: Query,
    /// A description of the difference for `smallest`.
    pub description: String,
}

impl Report {
    /// Adds the results of another round.
    pub fn merge(&mut self, other: Self) {
        self.queries += other.queries;
        self.with_data += other.with_data;
        self.refused += other.refused;
        self.within_spread += other.within_spread;
        self.ties += other.ties;
        self.approximated += other.approximated;
        self.cached += other.cached;
        self.sharded += other.sharded;
        self.coverage.merge(&other.coverage);
        self.findings.extend(other.findings);
    }

    /// Returns a one-line summary of the counts.
    pub fn summary(&self) -> String {
        format!(
            "{} queries, {:.1} % with data, {} rejected by both, {} within the oracle's spread, \
             {} ties, {} approximated, {} cached, {} sharded, {} differ",
            self.queries,
            self.with_data as f64 * 100.0 / self.queries.max(1) as f64,
            self.refused,
            self.within_spread,
            self.ties,
            self.approximated,
            self.cached,
            self.sharded,
            self.findings.len()
        )
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Query { text, start, end, step, lookback } = &self.smallest;
        writeln!(f, "{text}")?;
        writeln!(f, "  start {start} end {end} step {step} lookback {lookback:?} (ms)")?;
        writeln!(f, "  {}", self.description.replace('\n', "\n  "))?;
        writeln!(f, "  original query: {}", self.query.text)?;
        let broken = if self.broken { " --broken" } else { "" };
        write!(f, "  replay: varve-differ --seed {} --query {}{broken}", self.seed, self.number)
    }
}

/// The parameters of a round.
#[derive(Clone, Debug)]
pub struct Round {
    /// The seed for the data and the queries.
    pub seed: u64,
    /// The numbers of the queries to run.
    pub numbers: Range<u64>,
    /// The enabled PromQL features.
    pub options: Options,
    /// Whether to generate queries with deliberate mistakes.
    pub broken: bool,
    /// The number of concurrent queries.
    pub threads: usize,
}

impl Round {
    fn query(&self, data: &Data, number: u64) -> Query {
        let generate = if self.broken { Query::broken } else { Query::random };
        generate(data, self.seed, number, &self.options)
    }
}

/// Runs the queries of a round and compares the responses. Both servers must already store `data`.
pub fn run(targets: &Targets<'_>, data: &Data, round: &Round) -> Report {
    run_queries(targets, round, |number| round.query(data, number))
}

/// Like [`run`], with a function that returns the query for each number of the round.
pub fn run_queries(
    targets: &Targets<'_>,
    round: &Round,
    query: impl Fn(u64) -> Query + Sync,
) -> Report {
    let Round { numbers, options, threads, .. } = round;
    let next = AtomicU64::new(numbers.start);
    let total = Mutex::new(Report::default());
    std::thread::scope(|scope| {
        for _ in 0..*threads {
            scope.spawn(|| {
                let checker = Checker { targets, client: tenant_client(&targets.tenant), options };
                let mut report = Report::default();
                loop {
                    let number = next.fetch_add(1, Relaxed);
                    if number >= numbers.end {
                        break;
                    }
                    checker.check(round, number, query(number), &mut report);
                }
                total.lock().unwrap_or_else(std::sync::PoisonError::into_inner).merge(report);
            });
        }
    });
    let mut report = total.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    report.findings.sort_by_key(|f| f.number);
    report
}

/// The outcome of comparing two responses.
enum Verdict {
    Equal,
    WithinSpread,
    Approximated,
    Differs(Difference),
}

struct Checker<'a> {
    targets: &'a Targets<'a>,
    client: Client,
    options: &'a Options,
}

impl Checker<'_> {
    fn send(&self, url: &str, query: &Query) -> Response {
        let (path, params) = query.request();
        let params: Vec<(&str, &str)> = params.iter().map(|(k, v)| (*k, v.as_str())).collect();
        self.client.post_form(&format!("{url}{path}"), &params)
    }

    fn send_to_both(&self, query: &Query) -> (Response, Response) {
        (self.send(&self.targets.ours.url, query), self.send(&self.targets.oracle.url, query))
    }

    fn order(&self, query: &Query) -> Order {
        parse_expr(&query.text, self.options).map_or(Order::Any, |e| Order::of(&e))
    }

    fn verdict(&self, query: &Query, ours: &Response, oracle: &Response) -> Verdict {
        if self.targets.allows_approximations && ours.body.contains(APPROXIMATION_INFO) {
            return Verdict::Approximated;
        }
        let order = self.order(query);
        let Err(difference) = compare_responses(ours, oracle, order) else { return Verdict::Equal };
        let spread =
            |variants: &[Response]| within_spread(ours, oracle, variants, order, &difference);
        let expr = parse_expr(&query.text, self.options);
        let query_oracle =
            |text| self.send(&self.targets.oracle.url, &Query { text, ..query.clone() });
        let mut variants: Vec<Response> =
            expr.iter().flat_map(scaled_variants).map(query_oracle).collect();
        if spread(&variants) {
            return Verdict::WithinSpread;
        }
        // The per-sample variants can lose samples, such as histograms. Ignore the responses in
        // which samples are missing.
        let per_sample = expr.iter().flat_map(per_sample_variants).map(query_oracle);
        variants.extend(per_sample.filter(|response| same_cell_positions(oracle, response)));
        if spread(&variants) {
            return Verdict::WithinSpread;
        }
        // Query the oracles that store perturbed data only now, because starting them is slow.
        variants.extend(self.targets.perturbed_oracles().iter().map(|url| self.send(url, query)));
        if spread(&variants) {
            return Verdict::WithinSpread;
        }
        // The oracle collects some series in hash maps (for range queries, `count_values` and
        // classic histograms), so their order changes when the query is repeated.
        let repeats = self.distinct_responses(&self.targets.oracle.url, query);
        variants.extend(repeats.iter().cloned());
        // A single response of a perturbed oracle is random in the same way.
        let perturbed = self.targets.perturbed_oracles().iter();
        variants.extend(perturbed.flat_map(|url| self.distinct_responses(url, query)));
        let explains = |oracle: &Response| match compare_responses(ours, oracle, order) {
            Ok(()) => true,
            Err(difference) => within_spread(ours, oracle, &variants, order, &difference),
        };
        if explains(oracle) || repeats.iter().any(explains) {
            return Verdict::WithinSpread;
        }
        Verdict::Differs(difference)
    }

    /// Repeats a query on one server, and returns each different response once.
    fn distinct_responses(&self, url: &str, query: &Query) -> Vec<Response> {
        let responses = (0..ORACLE_REPEATS).map(|_| self.send(url, query));
        let by_body: BTreeMap<_, _> = responses.map(|one| (one.body.clone(), one)).collect();
        by_body.into_values().collect()
    }

    fn check(&self, round: &Round, number: u64, query: Query, report: &mut Report) {
        let (ours, oracle) = self.send_to_both(&query);
        let has_data = has_data(&oracle);
        report.queries += 1;
        report.with_data += u64::from(has_data);
        let coverage = ours.coverage();
        report.cached += u64::from(coverage["cached_steps"].as_u64() > Some(0));
        report.sharded += u64::from(coverage["shards"].as_u64() > Some(0));
        if let Ok(expr) = parse_expr(&query.text, self.options) {
            report.coverage.add(&expr, has_data);
        }
        match self.verdict(&query, &ours, &oracle) {
            Verdict::Equal if oracle.status != 200 => report.refused += 1,
            Verdict::Equal => {}
            Verdict::Approximated => report.approximated += 1,
            Verdict::WithinSpread => report.within_spread += 1,
            Verdict::Differs(difference) => {
                let (smallest, difference) = self.shrink(&query, difference);
                if self.is_tie(&smallest) {
                    report.ties += 1;
                    return;
                }
                let description = difference.description;
                let (seed, broken) = (round.seed, round.broken);
                report.findings.push(Finding {
                    seed,
                    number,
                    broken,
                    query,
                    smallest,
                    description,
                });
            }
        }
    }

    /// Returns the smallest subexpression of `query` that shows a difference. A range query is
    /// reduced to an instant query if a single step also differs.
    fn shrink(&self, query: &Query, difference: Difference) -> (Query, Difference) {
        let mut smallest = (query.clone(), difference);
        let Ok(expr) = parse_expr(&query.text, self.options) else { return smallest };
        let mut texts: Vec<String> =
            subexpressions(&expr).into_iter().map(ToString::to_string).collect();
        texts.sort_by_key(String::len);
        for text in texts {
            if text.len() >= query.text.len() {
                break;
            }
            let candidate = Query { text, ..query.clone() };
            if let Some(difference) = self.differs(&candidate) {
                smallest = (candidate, difference);
                break;
            }
        }
        if smallest.0.step > 0 {
            let Query { start, end, step, .. } = smallest.0;
            for time in (start..=end).step_by(step as usize) {
                let instant = Query { start: time, end: time, step: 0, ..smallest.0.clone() };
                if let Some(difference) = self.differs(&instant) {
                    return (instant, difference);
                }
            }
        }
        smallest
    }

    fn differs(&self, query: &Query) -> Option<Difference> {
        let (ours, oracle) = self.send_to_both(query);
        match self.verdict(query, &ours, &oracle) {
            Verdict::Differs(difference) => Some(difference),
            Verdict::Equal | Verdict::WithinSpread | Verdict::Approximated => None,
        }
    }

    fn is_tie(&self, query: &Query) -> bool {
        let Ok(expr) = parse_expr(&query.text, self.options) else { return false };
        let ExprKind::Aggregate(a) = &expr.kind else { return false };
        use varve_promql::ast::AggregateOp::{Bottomk, Limitk, Topk};
        if !matches!(a.op, Topk | Bottomk | Limitk) {
            return false;
        }
        let (ours, oracle) = self.send_to_both(query);
        let input = self
            .send(&self.targets.oracle.url, &Query { text: a.expr.to_string(), ..query.clone() });
        differs_only_in_ties(a.op, &ours, &oracle, &input)
    }
}
