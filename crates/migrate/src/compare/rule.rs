//! Derives from a query and the options which differences between its results are noise.

use std::cell::RefCell;

use varve_promql::ast::{BinaryOp, Cardinality, DurationExpr, Expr, ExprKind, ValueType};
use varve_promql::parse::{Options, parse_expr};

use super::noise::{MIN_OBSERVATIONS, NoiseModel, SEPARATED_OBSERVATIONS};
use super::server::Range;

/// Default tolerance for values that two servers of an HA pair have scraped.
const TOLERANCE: f64 = 0.03;
/// Default tolerance for values that have no noise.
const EXACT_TOLERANCE: f64 = 0.001;
/// Longest usual interval between two scrapes.
const SCRAPE_INTERVAL_MS: i64 = 120_000;
/// Time for which a series without a stale marker stays visible.
const LOOKBACK_MS: i64 = 300_000;
/// One hour, the longest step at which a point may be missing.
const HOUR_MS: i64 = 3_600_000;
/// Shortest time range in which noise is recognized.
const MIN_RANGE_MS: i64 = 30 * 60_000;
/// Number of downsampled windows that Thanos needs in a range for an accurate rate.
const WINDOWS_PER_RANGE: i64 = 5;
/// Functions whose result can depend on one scrape for their whole range.
const EXTREMES: [&str; 3] = ["max_over_time", "min_over_time", "quantile_over_time"];
/// Functions that return the increase of a counter.
const RATES: [&str; 3] = ["rate", "irate", "increase"];

/// The conditions under which two results match.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// Both servers have each point, and its values differ by at most this fraction.
    Exact(f64),
    /// The results may differ by the noise between two servers of an HA pair.
    Noisy(NoisyRule),
}

/// The accepted noise in the result of one range query.
#[derive(Clone, Copy, Debug)]
pub(super) struct NoisyRule {
    pub(super) range: Range,
    pub(super) model: NoiseModel,
    /// The number of consecutive points that only the old or only the new server may have.
    pub(super) max_unmatched: [usize; 2],
    /// Whether noise in the values decides which points exist, as in `topk` or `x > 1`.
    pub(super) filters_values: bool,
}

impl Rule {
    /// Returns the rule for raw samples.
    pub(super) fn exact(tolerance: Option<f64>) -> Self {
        Self::Exact(tolerance.unwrap_or(EXACT_TOLERANCE))
    }

    /// Returns the rule for a range query. `resolution` is the window of downsampled data in
    /// milliseconds, or 0. A range with too few points to estimate the noise must match exactly.
    pub(super) fn new(query: &str, range: Range, tolerance: Option<f64>, resolution: i64) -> Self {
        if range.points() < MIN_OBSERVATIONS || range.end - range.start < MIN_RANGE_MS {
            return Self::exact(tolerance);
        }
        let expr = parse_expr(query, &Options::all()).ok();
        let longest = expr.as_ref().map_or(0, |expr| {
            let lengths = collect(expr, |expr| match &expr.kind {
                ExprKind::Range(selector) => selector.range.literal_ms(),
                ExprKind::Subquery(subquery) => subquery.range.literal_ms(),
                _ => None,
            });
            lengths.into_iter().max().unwrap_or(0)
        });
        let [has_extremes, is_rate] = [EXTREMES, RATES].map(|names| {
            expr.as_ref().is_some_and(|expr| names.iter().any(|name| expr.calls(name)))
        });
        let max_stride =
            range.points() / if has_extremes { SEPARATED_OBSERVATIONS } else { MIN_OBSERVATIONS };
        let shared_ms = longest.max(SCRAPE_INTERVAL_MS).max(resolution);
        let stride = ((shared_ms + range.step / 2) / range.step).max(1) as usize;
        let is_estimate = resolution > 0 || (longest > SCRAPE_INTERVAL_MS && stride > max_stride);
        let [tolerance, exact] = [TOLERANCE, EXACT_TOLERANCE].map(|one| tolerance.unwrap_or(one));
        let model = NoiseModel {
            stride: stride.min(max_stride),
            tolerance,
            count_tolerance: if is_estimate { tolerance } else { exact },
            is_rate,
        };
        // A series with one scrape has a rate only where the samples of both servers are stored.
        let edge = LOOKBACK_MS.max(2 * resolution);
        let slack = [edge, edge + longest.min(HOUR_MS).max(WINDOWS_PER_RANGE * resolution)];
        // With a longer step, a single point can represent a lost day.
        let points = |ms: i64| if range.step > HOUR_MS { 0 } else { (ms - 1) / range.step + 1 };
        Self::Noisy(NoisyRule {
            range,
            model,
            max_unmatched: slack.map(|ms| points(ms) as usize),
            filters_values: expr.is_some_and(|expr| expr.contains(&is_filter)),
        })
    }
}

/// Returns whether noise in the values decides which points `expr` keeps.
fn is_filter(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Aggregate(aggregate) => aggregate.op.selects_series(),
        // Equality selects states, which have no noise.
        ExprKind::Binary(binary) if matches!(binary.op, BinaryOp::Eq | BinaryOp::Ne) => false,
        ExprKind::Binary(binary) => binary.op.is_comparison() && !binary.return_bool,
        _ => false,
    }
}

/// Returns the largest parts of `query` that read series and have no filter. Returns none if the
/// whole query has no filter.
///
/// The "one" side of a many-to-one join is omitted. It often selects far more series than the query
/// uses, such as the pods of clusters that have not been imported yet.
pub(super) fn filter_operands(query: &str) -> Vec<String> {
    let expr = parse_expr(query, &Options::all()).ok().filter(|expr| expr.contains(&is_filter));
    let Some(expr) = expr else { return Vec::new() };
    let lookups = collect(&expr, |part| {
        let ExprKind::Binary(binary) = &part.kind else { return None };
        match binary.matching.as_ref()?.card {
            Cardinality::ManyToOne => Some(binary.rhs.clone()),
            Cardinality::OneToMany => Some(binary.lhs.clone()),
            Cardinality::OneToOne | Cardinality::ManyToMany => None,
        }
    });
    let mut parts = collect(&expr, |part| {
        let is_lookup = lookups.iter().any(|lookup| lookup.contains(&|inner| *inner == *part));
        let reads_series = part.value_type() == ValueType::Vector && !part.selectors().is_empty();
        (reads_series && !is_lookup && !part.contains(&is_filter)).then(|| part.clone())
    });
    parts.dedup_by(|inner, outer| outer.contains(&|part| *part == *inner));
    parts.iter().map(Expr::to_string).collect()
}

/// Returns `query` with range selectors that are long enough for downsampled windows of `resolution`
/// milliseconds. Thanos would otherwise return no data for `rate(x[5m])`.
pub(super) fn widen_ranges(query: &str, resolution: i64) -> String {
    let (mut widened, min_ms) = (query.to_owned(), WINDOWS_PER_RANGE * resolution);
    let Ok(expr) = parse_expr(query, &Options::all()) else { return widened };
    let is_short = |range: &DurationExpr| range.literal_ms().is_some_and(|ms| ms < min_ms);
    let mut spans = collect(&expr, |expr| match &expr.kind {
        ExprKind::Range(selector) if is_short(&selector.range) => Some(selector.range.span),
        _ => None,
    });
    spans.sort_by_key(|span| span.start);
    for span in spans.into_iter().rev() {
        widened
            .replace_range(span.start as usize..span.end as usize, &format!("{}s", min_ms / 1000));
    }
    widened
}

/// Returns the results of `select` for `expr` and all its subexpressions, outer ones first.
fn collect<T>(expr: &Expr, select: impl Fn(&Expr) -> Option<T>) -> Vec<T> {
    let found = RefCell::new(Vec::new());
    expr.contains(&|expr| {
        found.borrow_mut().extend(select(expr));
        false
    });
    found.into_inner()
}
