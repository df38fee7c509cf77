//! Decides which parts another engine evaluates like Varve.

use varve_model::{METRIC_NAME, MatchOp, Matcher};
use varve_promql::ast::{AggregateOp, BinaryOp, Call, Expr, ExprKind};
use varve_promql::engine::{EngineOptions, Query, ReadLimits};

use super::Dialect;

/// Maximum number of steps that the query API accepts.
const MAX_STEPS: usize = 11_000;
/// Maximum distance of a step from the epoch, in milliseconds. Go's nanoseconds overflow beyond it.
const MAX_TIME: u64 = 9_000_000_000_000;

/// The functions whose results for floats have not changed from Prometheus 3.9 to 3.17.
const UNCHANGED_FUNCTIONS: &str = "abs acos acosh asin asinh atan atanh avg_over_time ceil changes \
    clamp clamp_max clamp_min cos cosh count_over_time day_of_month day_of_week day_of_year \
    days_in_month delta deriv exp floor hour idelta increase irate label_join label_replace \
    last_over_time ln log10 log2 max_over_time min_over_time minute month pi predict_linear \
    present_over_time rate resets round scalar sgn sin sinh sqrt stddev_over_time stdvar_over_time \
    sum_over_time tan tanh time timestamp vector year";

/// Returns whether a part can be expressed as a standard query with default features.
pub(super) fn is_standard(options: &EngineOptions, query: &Query, expr: &Expr) -> bool {
    let has_features = options.delayed_name_removal
        || options.type_and_unit_labels
        || options.histograms_as_classic
        || query.start_timestamps.unwrap_or(options.start_timestamps);
    let needs_costs =
        query.analyze || query.exact_stats || query.part.iter().any(|part| part.estimates_only);
    let has_valid_times = query.lookback_ms.is_some_and(|lookback| lookback > 0)
        && [query.start_ms, query.end_ms].iter().all(|time| time.unsigned_abs() <= MAX_TIME)
        && query.steps() <= MAX_STEPS;
    let is_excluded = |expr: &Expr| match &expr.kind {
        // The labels of the result come from the matchers, which are rewritten.
        ExprKind::Call(call) => matches!(call.func.name, "absent" | "absent_over_time"),
        ExprKind::Binary(b) => b.matching.iter().any(|m| m.fill_left.or(m.fill_right).is_some()),
        _ => false,
    };
    // Prometheus has several defects with `@`, which stepwise expressions do not contain.
    !has_features
        && !needs_costs
        && has_valid_times
        && expr.is_stepwise()
        && !expr.contains(&is_excluded)
}

impl Dialect {
    /// Returns whether the engine evaluates a [standard](is_standard) part like Varve.
    pub(super) fn supports(&self, query: &Query, expr: &Expr) -> bool {
        let times = [query.start_ms, query.step_ms, query.lookback_ms.unwrap_or_default()];
        let differs = |expr: &Expr| match &expr.kind {
            ExprKind::Call(call) => !self.supports_call(call),
            _ if self.is_current => false,
            ExprKind::Aggregate(a) => a.op == AggregateOp::Quantile,
            ExprKind::Binary(b) => {
                b.op.is_trim()
                    || matches!(b.op, BinaryOp::BitAnd | BinaryOp::BitOr | BinaryOp::BitXor)
            }
            _ => false,
        };
        (!self.needs_whole_seconds || times.iter().all(|ms| ms % 1000 == 0))
            // Older engines do not report the series and samples that they read.
            && (self.is_current || query.limits == ReadLimits::default())
            && !expr.contains(&differs)
    }

    fn supports_call(&self, call: &Call) -> bool {
        let selects_buckets = |m: &Matcher| {
            m.name() == METRIC_NAME && m.op() == MatchOp::Equal && m.value().ends_with("_bucket")
        };
        match call.func.name {
            "rate" | "increase" | "irate" | "resets" if self.removes_counter_resets => false,
            _ if self.is_current => true,
            "histogram_quantile" => {
                call.args[1].selectors().iter().all(|s| s.matchers.iter().any(selects_buckets))
            }
            name => UNCHANGED_FUNCTIONS.split(' ').any(|unchanged| unchanged == name),
        }
    }
}
