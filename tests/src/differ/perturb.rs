//! Rewrites expressions to add a rounding error to each intermediate result.
//!
//! The oracle's results for these expressions show how much rounding can change the original
//! result. Perturbing the samples alone is not enough, because functions such as `atan2` absorb the
//! change.

use varve_promql::ast::{Binary, BinaryOp, Expr, ExprKind, ValueType, VectorMatching};
use varve_promql::parse::{Options, parse_expr};

/// Factors that scale a result up or down by one machine epsilon.
const FACTORS: [f64; 2] = [1.0 + f64::EPSILON, 1.0 - f64::EPSILON];

/// Factors that introduce a rounding error. Multiplying and then dividing a value by one of these
/// factors yields either the original value or an adjacent float.
const ROUND_TRIP_FACTORS: [f64; 8] = [1.1, 0.7, 1.3, 0.9, 1.7, 0.3, 1.9, 0.6];

/// A method of perturbing intermediate results.
#[derive(Clone, Copy)]
enum Perturbation {
    /// Scales each result by one machine epsilon. The field selects the direction: 0 scales all
    /// results up, 1 scales all results down, and higher values mix both directions.
    Scale(u32),
    /// Perturbs each sample independently, using the given factor.
    PerSample(f64),
}

/// Returns variants of `expr` whose intermediate float results are all scaled up, all scaled down,
/// or scaled in mixed directions.
pub(super) fn scaled_variants(expr: &Expr) -> Vec<String> {
    (0..4).map(|pattern| perturb(expr, Perturbation::Scale(pattern))).collect()
}

/// Returns variants of `expr` that perturb each sample of an intermediate result independently.
/// Samples that cancel each other out in `expr` therefore leave a rounding error in the variants.
///
/// If a function has a single vector argument, the sign of that argument's sine determines whether
/// a sample is scaled up or down. Such variants lose histogram samples, because `sin` drops them.
pub(super) fn per_sample_variants(expr: &Expr) -> Vec<String> {
    ROUND_TRIP_FACTORS.map(|by| perturb(expr, Perturbation::PerSample(by))).into()
}

fn perturb(expr: &Expr, method: Perturbation) -> String {
    let (mut expr, mut count) = (expr.clone(), 0);
    perturb_children(&mut expr, method, &mut count);
    expr.to_string()
}

fn perturb_children(expr: &mut Expr, method: Perturbation, count: &mut u32) {
    let mut each = |e: &mut Expr| {
        let operand = vector_operand(e);
        perturb_children(e, method, count);
        if !can_perturb(e) {
            return;
        }
        *count += 1;
        match method {
            Perturbation::Scale(pattern) => {
                let down = match pattern {
                    0 => 0,
                    1 => 1,
                    n => (*count >> (n - 2)) & 1,
                };
                combine(e, BinaryOp::Mul, FACTORS[down as usize]);
            }
            Perturbation::PerSample(by) => {
                match operand.as_ref().map(|operand| scale_by_sine(e, operand, by)) {
                    Some(scaled) => *e = scaled,
                    None => {
                        combine(e, BinaryOp::Mul, by);
                        combine(e, BinaryOp::Div, by);
                    }
                }
            }
        }
    };
    match &mut expr.kind {
        ExprKind::Number { .. } | ExprKind::String(_) => {}
        ExprKind::Selector(_) | ExprKind::Range(_) => {}
        ExprKind::Subquery(s) => each(&mut s.expr),
        // The second argument of `info` must remain a plain selector.
        ExprKind::Call(c) if c.func.name == "info" => each(&mut c.args[0]),
        ExprKind::Call(c) => c.args.iter_mut().for_each(each),
        ExprKind::Aggregate(a) => each(&mut a.expr),
        ExprKind::Binary(b) => {
            each(&mut b.lhs);
            each(&mut b.rhs);
        }
        ExprKind::Unary(_, e) => each(e),
        ExprKind::Paren(e) => perturb_children(e, method, count),
    }
}

/// Returns the vector operand of `expr`, if `expr` is a function of one instant vector or a binary
/// operation between a vector and a scalar.
fn vector_operand(expr: &Expr) -> Option<Expr> {
    let vector = |e: &&Expr| e.value_type() == ValueType::Vector;
    match &expr.kind {
        ExprKind::Paren(e) => vector_operand(e),
        // `timestamp` ignores values and returns results for histograms, which `sin` would drop.
        ExprKind::Call(c) if c.func.name == "timestamp" => None,
        ExprKind::Call(c) => match &c.args[..] {
            [one] => Some(one).filter(vector).cloned(),
            _ => None,
        },
        ExprKind::Binary(b) => match (vector(&&b.lhs), vector(&&b.rhs)) {
            (true, false) => Some(b.lhs.clone()),
            (false, true) => Some(b.rhs.clone()),
            _ => None,
        },
        _ => None,
    }
}

/// Returns `(expr) * (1 + 2⁻⁵² * sgn(sin((operand) * by * 1e9)))`. The factor 1e9 makes the sign
/// vary even between small, nearly equal operands.
fn scale_by_sine(expr: &Expr, operand: &Expr, by: f64) -> Expr {
    let (by, epsilon) = (by * 1e9, f64::EPSILON);
    let text = format!("(({expr}) * (1 + {epsilon:e} * sgn(sin(({operand}) * {by}))))");
    parse_expr(&text, &Options::all()).unwrap_or_else(|_| expr.clone())
}

/// Returns whether `expr` can be multiplied by a factor without changing its labels. Multiplication
/// drops the metric name, so `expr` must be a float computation that already drops the name.
fn can_perturb(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Paren(e) => can_perturb(e),
        ExprKind::Unary(..) => expr.value_type() == ValueType::Vector,
        ExprKind::Aggregate(a) => !a.op.has_param(),
        ExprKind::Binary(b) => {
            let scalar = expr.value_type() == ValueType::Scalar;
            !b.op.is_comparison() && !b.op.is_set() && !b.op.is_trim() && !scalar
        }
        ExprKind::Call(c) => {
            let excluded =
                ["label_", "sort", "absent", "info", "last_over", "first_over", "vector"];
            c.func.returns == ValueType::Vector
                && !excluded.iter().any(|k| c.func.name.starts_with(k))
        }
        _ => false,
    }
}

/// Replaces `expr` with `((expr) op number)`.
fn combine(expr: &mut Expr, op: BinaryOp, number: f64) {
    let span = expr.span;
    let at = |kind| Expr { span, kind };
    let matching: Option<VectorMatching> = None;
    let lhs = at(ExprKind::Paren(Box::new(std::mem::replace(
        expr,
        at(ExprKind::Number { value: 0.0, duration: false }),
    ))));
    let rhs = at(ExprKind::Number { value: number, duration: false });
    let binary = Binary { op, lhs, rhs, return_bool: false, matching };
    *expr = at(ExprKind::Paren(Box::new(at(ExprKind::Binary(Box::new(binary))))));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn perturbation_changes_only_intermediate_results() {
        let expr = parse_expr("stddev(atan(x) + last_over_time(y[1m]))", &Options::all());
        let all = scaled_variants(&expr.expect("parse the query"));
        let up = "1.0000000000000002";
        let expected = format!("stddev(((((atan(x)) * {up}) + last_over_time(y[1m])) * {up}))");
        assert_eq!(all[0], expected);
        let all = per_sample_variants(
            &parse_expr("sum(atan(x))", &Options::all()).expect("parse the query"),
        );
        let epsilon = "0.0000000000000002220446049250313";
        let expected = format!("sum(((atan(x)) * (1 + {epsilon} * sgn(sin((x) * 1100000000)))))");
        assert_eq!(all[0], expected);
        let all = per_sample_variants(
            &parse_expr("sum(rate(x[1m]))", &Options::all()).expect("parse the query"),
        );
        assert_eq!(all[0], "sum(((((rate(x[1m])) * 1.1)) / 1.1))");
    }
}
