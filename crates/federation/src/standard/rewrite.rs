//! Rewrites a part as a standalone query over the stored series of a cluster.
//!
//! Each selector is wrapped in `label_replace` calls, so that all operators see the part's labels. The
//! rewriting adds no selector and no range function, on which [`super::annotations`] relies.

use varve_promql::ast::{
    Binary, BinaryOp, Call, Cardinality, DurationExpr, DurationKind, Expr, ExprKind, Span,
    VectorMatching, VectorSelector,
};
use varve_promql::engine::EngineOptions;
use varve_promql::functions;
use varve_promql::names::Names;

use super::labels::{LabelRules, Replacement, constant};

/// The only label of a series that keeps one side of a join from being empty.
const UNMATCHED_LABEL: &str = "__unmatched__";
/// Maximum number of joins that get such a series. Each one makes the syntax tree deeper.
const MAX_SHARED_JOINS: usize = 32;

struct Rewriter<'a> {
    rules: &'a LabelRules<'a>,
    replacements: Vec<Replacement>,
    default_step_ms: i64,
    is_shared: bool,
    shared_joins: usize,
}

/// Returns the text of the query that is equivalent to the part `expr`, if there is one. See
/// [`Part::is_shared`](varve_promql::part::Part::is_shared) for `is_shared`.
pub(super) fn standard_text(
    expr: &Expr,
    rules: &LabelRules<'_>,
    is_shared: bool,
    options: &EngineOptions,
) -> Option<String> {
    let (replacements, default_step_ms) = (rules.replacements(), options.default_subquery_step_ms);
    let mut expr = expr.clone();
    Rewriter { rules, replacements, default_step_ms, is_shared, shared_joins: 0 }
        .rewrite(&mut expr)?;
    Some(expr.to_string())
}

impl Rewriter<'_> {
    fn rewrite(&mut self, expr: &mut Expr) -> Option<()> {
        let reads_series = match &mut expr.kind {
            ExprKind::Number { .. } | ExprKind::String(_) => false,
            ExprKind::Selector(selector) => self.selector(selector).map(|()| true)?,
            ExprKind::Range(range) => self.selector(&mut range.selector).map(|()| false)?,
            ExprKind::Call(call) => self.call(call)?,
            ExprKind::Subquery(subquery) => {
                // The cluster may have another default.
                let seconds = self.default_step_ms as f64 / 1000.0;
                let kind = DurationKind::Literal { seconds, unit: true };
                subquery.step.get_or_insert(DurationExpr { span: Span::default(), kind });
                self.rewrite(&mut subquery.expr).map(|()| false)?
            }
            ExprKind::Aggregate(aggregate) => {
                aggregate.names = Names::Ascii;
                let mut operands = aggregate.param.iter_mut().chain([&mut aggregate.expr]);
                operands.try_for_each(|operand| self.rewrite(operand)).map(|()| false)?
            }
            ExprKind::Binary(binary) => self.binary(binary).map(|()| false)?,
            ExprKind::Unary(_, inner) | ExprKind::Paren(inner) => {
                self.rewrite(inner).map(|()| false)?
            }
        };
        if reads_series {
            *expr = self.replacements.iter().fold(take(expr), label_replace);
        }
        Some(())
    }

    fn selector(&self, selector: &mut VectorSelector) -> Option<()> {
        selector.matchers = self.rules.stored_matchers(&selector.matchers)?;
        // Print the name as a matcher, because the keywords depend on the version.
        selector.name.clear();
        selector.names = Names::Ascii;
        Some(())
    }

    /// Rewrites the arguments of a call. Returns whether the call needs a selector as its direct
    /// argument, so that the labels must be replaced in its result.
    fn call(&mut self, call: &mut Call) -> Option<bool> {
        let mut reads_series = false;
        for arg in &mut call.args {
            // Prometheus overlooks a parenthesized argument of `timestamp` in some places.
            while let ExprKind::Paren(inner) = &mut arg.kind {
                *arg = take(inner);
            }
            match &mut arg.kind {
                ExprKind::Selector(selector) if call.func.name == "timestamp" => {
                    self.selector(selector)?;
                    reads_series = true;
                }
                kind => {
                    reads_series |= matches!(kind, ExprKind::Range(_));
                    self.rewrite(arg)?;
                }
            }
        }
        Some(reads_series)
    }

    fn binary(&mut self, binary: &mut Binary) -> Option<()> {
        self.rewrite(&mut binary.lhs)?;
        self.rewrite(&mut binary.rhs)?;
        let Some(matching) = &mut binary.matching else { return Some(()) };
        matching.names = Names::Ascii;
        if !self.is_shared || binary.op.is_set() {
            return Some(());
        }
        // Prometheus skips the check for duplicates on the "one" side if the other side is empty.
        if matching.on {
            matching.labels.push(UNMATCHED_LABEL.to_owned());
        }
        let is_swapped = matching.card == Cardinality::OneToMany;
        keep_non_empty(if is_swapped { &mut binary.rhs } else { &mut binary.lhs });
        self.shared_joins += 1;
        (self.shared_joins <= MAX_SHARED_JOINS).then_some(())
    }
}

/// Adds a series that matches no other series to the operand of a join.
fn keep_non_empty(operand: &mut Expr) {
    let unmatched = label_replace(call("vector", vec![zero()]), &constant(UNMATCHED_LABEL, "1"));
    let matching = VectorMatching {
        card: Cardinality::ManyToMany,
        on: false,
        explicit: false,
        labels: Vec::new(),
        include: Vec::new(),
        fill_left: None,
        fill_right: None,
        names: Names::Ascii,
    };
    let (lhs, matching) = (take(operand), Some(matching));
    let union = Binary { op: BinaryOp::Or, lhs, rhs: unmatched, return_bool: false, matching };
    *operand = node(ExprKind::Paren(Box::new(node(ExprKind::Binary(Box::new(union))))));
}

fn label_replace(vector: Expr, replacement: &Replacement) -> Expr {
    let strings = replacement.iter().map(|text| node(ExprKind::String(text.clone().into_bytes())));
    call("label_replace", [vector].into_iter().chain(strings).collect())
}

fn call(name: &str, args: Vec<Expr>) -> Expr {
    let func = functions::lookup(name).expect("the function exists");
    node(ExprKind::Call(Box::new(Call { func, func_span: Span::default(), args })))
}

fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, zero())
}

fn zero() -> Expr {
    node(ExprKind::Number { value: 0.0, duration: false })
}

fn node(kind: ExprKind) -> Expr {
    Expr { span: Span::default(), kind }
}
