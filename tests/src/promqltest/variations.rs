//! Derives variations of an instant query that must return the same result as the original. Each
//! variation fixes the time of every selector with an `@` modifier and is evaluated at a different
//! time.

use varve_promql::ast::{At, Expr, ExprKind, Shift};
use varve_promql::parse::{Options, parse_expr};

/// Functions whose result depends on the evaluation time.
const TIME_DEPENDENT_FUNCTIONS: &[&str] = &[
    "days_in_month",
    "day_of_month",
    "day_of_week",
    "day_of_year",
    "end",
    "hour",
    "minute",
    "month",
    "year",
    "predict_linear",
    "range",
    "start",
    "step",
    "time",
    "timestamp",
];

/// Returns the original query and its variations, each with its evaluation time. The quick tier
/// uses only the first variation.
pub(crate) fn variations(expr: &str, time: i64) -> Vec<(String, i64)> {
    let mut out = vec![(expr.to_owned(), time)];
    let Ok(mut tree) = parse_expr(expr, &Options::all()) else { return out };
    let mut time_dependent = false;
    pin(&mut tree, time, &mut time_dependent);
    if time_dependent {
        return out;
    }
    let pinned = tree.to_string();
    let times = match time {
        0 => vec![-1000, 0, 1000],
        t => vec![-10 * t, 0, t / 5, t, 10 * t],
    };
    let count = varve_testkit::by_tier(1, times.len());
    out.extend(times.into_iter().take(count).map(|t| (pinned.clone(), t)));
    out
}

/// Sets `@ time` on every selector and subquery without a fixed timestamp, but does not descend
/// into subqueries. Sets `time_dependent` if it finds a call that depends on the evaluation time.
fn pin(expr: &mut Expr, time: i64, time_dependent: &mut bool) {
    let set = |shift: &mut Shift| {
        if !matches!(shift.at, Some(At::Time(_))) {
            shift.at = Some(At::Time(time));
        }
    };
    match &mut expr.kind {
        ExprKind::Selector(s) => set(&mut s.shift),
        ExprKind::Range(r) => set(&mut r.selector.shift),
        ExprKind::Subquery(s) => set(&mut s.shift),
        ExprKind::Call(c) => {
            *time_dependent |= TIME_DEPENDENT_FUNCTIONS.contains(&c.func.name);
            c.args.iter_mut().for_each(|a| pin(a, time, time_dependent));
        }
        ExprKind::Aggregate(a) => {
            a.param.iter_mut().for_each(|p| pin(p, time, time_dependent));
            pin(&mut a.expr, time, time_dependent);
        }
        ExprKind::Binary(b) => {
            pin(&mut b.lhs, time, time_dependent);
            pin(&mut b.rhs, time, time_dependent);
        }
        ExprKind::Unary(_, e) | ExprKind::Paren(e) => pin(e, time, time_dependent),
        ExprKind::Number { .. } | ExprKind::String(_) => {}
    }
}
