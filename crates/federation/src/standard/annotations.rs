//! Converts the annotations of a rewritten query to annotations of the original query.
//!
//! Only the infos about counter names and rollups are converted. Other annotations accumulate details
//! across members, or report missing data or native histograms.

use varve_model::METRIC_NAME;
use varve_model::rollup::Resolution;
use varve_promql::annotations::{Annotation, Annotations, position};
use varve_promql::ast::{Expr, ExprKind, Span, ValueType, VectorSelector};
use varve_promql::parse::{Options, parse_expr};

/// An expression that can emit an annotation about the series that it reads.
struct Emitter<'a> {
    span: Span,
    /// The position that the annotation reports.
    reported: Span,
    /// The selector, or `None` for a function of a subquery.
    selector: Option<&'a VectorSelector>,
    expects_counter: bool,
}

/// Returns the annotations of the part `expr`, given the `rendered` annotations of its rewritten
/// `text`. Returns `None` if one of them cannot be converted.
pub(super) fn restore(rendered: &[String], expr: &Expr, text: &str) -> Option<Annotations> {
    let mut all = Annotations::default();
    if rendered.is_empty() {
        return Some(all);
    }
    let rewritten = parse_expr(text, &Options::default()).ok()?;
    let (mut own, mut remote) = (Vec::new(), Vec::new());
    find_emitters(expr, &mut own);
    find_emitters(&rewritten, &mut remote);
    for one in rendered {
        let (message, at) = one.strip_suffix(')')?.rsplit_once(" (")?;
        let metric = message.strip_suffix('"')?.rsplit_once('"')?.1;
        // The resolution of an approximated result, or `None` for the info about counter names.
        let create = |resolution: Option<Resolution>, span| match resolution {
            Some(resolution) => Annotation::approximate(resolution, metric, span),
            None => Annotation::possible_non_counter(metric, span),
        };
        let mut kinds = Resolution::ALL.map(Some).into_iter().chain([None]);
        let kind = kinds.find(|kind| {
            create(*kind, Span::default()).render("").strip_suffix(" (1:1)") == Some(message)
        })?;
        let can_emit = |(emitter, _): &(&Emitter<'_>, _)| match (kind, emitter.selector) {
            (None, _) if !emitter.expects_counter => false,
            (_, None) => kind.is_none(),
            (_, Some(selector)) => {
                selector.matchers.iter().all(|m| m.name() != METRIC_NAME || m.matches(metric))
            }
        };
        let mut candidates: Vec<_> = own.iter().zip(&remote).filter(can_emit).collect();
        // The position is the last resort, because a cluster that adds access matchers shifts it.
        if candidates.len() > 1 {
            candidates.retain(|(_, remote)| position(text, remote.reported) == at);
        }
        let [(emitter, _)] = candidates[..] else { return None };
        all.add(create(kind, emitter.reported).emitted_by(emitter.span));
    }
    Some(all)
}

/// Appends the emitters of `expr` from left to right.
fn find_emitters<'a>(expr: &'a Expr, all: &mut Vec<Emitter<'a>>) {
    let span = expr.span;
    let instant = |selector| Emitter {
        span,
        reported: span,
        selector: Some(selector),
        expects_counter: false,
    };
    match &expr.kind {
        ExprKind::Number { .. } | ExprKind::String(_) | ExprKind::Range(_) => {}
        ExprKind::Selector(selector) => all.push(instant(selector)),
        ExprKind::Call(call) => {
            for arg in call.args.iter().map(without_parens) {
                let selector = match &arg.kind {
                    ExprKind::Selector(selector) if call.func.name == "timestamp" => {
                        return all.push(instant(selector));
                    }
                    ExprKind::Range(range) => Some(&range.selector),
                    _ => None,
                };
                if arg.value_type() == ValueType::Matrix {
                    let first = without_parens(&call.args[0]);
                    let is_subquery = matches!(first.kind, ExprKind::Subquery(_));
                    let reported = if is_subquery { Span::default() } else { first.span };
                    let expects_counter = matches!(call.func.name, "rate" | "increase");
                    all.push(Emitter { span, reported, selector, expects_counter });
                }
                find_emitters(arg, all);
            }
        }
        ExprKind::Subquery(subquery) => find_emitters(&subquery.expr, all),
        ExprKind::Aggregate(a) => {
            a.param.iter().chain([&a.expr]).for_each(|operand| find_emitters(operand, all));
        }
        ExprKind::Binary(b) => {
            find_emitters(&b.lhs, all);
            find_emitters(&b.rhs, all);
        }
        ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => find_emitters(inner, all),
    }
}

fn without_parens(mut expr: &Expr) -> &Expr {
    while let ExprKind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr
}
