//! Restricts an expression to the series that a matcher accepts.

use varve_model::{METRIC_NAME, MatchOp, Matcher};

use super::{Expr, ExprKind, VectorSelector};

impl Expr {
    /// Adds a matcher to every vector selector, including those inside range selectors.
    pub fn add_matcher(&mut self, matcher: &Matcher) {
        match &mut self.kind {
            ExprKind::Number { .. } | ExprKind::String(_) => {}
            ExprKind::Selector(s) => s.add_matcher(matcher),
            ExprKind::Range(r) => r.selector.add_matcher(matcher),
            ExprKind::Subquery(s) => s.expr.add_matcher(matcher),
            ExprKind::Call(c) => c.args.iter_mut().for_each(|arg| arg.add_matcher(matcher)),
            ExprKind::Aggregate(a) => {
                a.param.iter_mut().for_each(|param| param.add_matcher(matcher));
                a.expr.add_matcher(matcher);
            }
            ExprKind::Binary(b) => {
                b.lhs.add_matcher(matcher);
                b.rhs.add_matcher(matcher);
            }
            ExprKind::Unary(_, e) | ExprKind::Paren(e) => e.add_matcher(matcher),
        }
    }
}

impl VectorSelector {
    /// Restricts the selector to the series that `matcher` accepts.
    fn add_matcher(&mut self, matcher: &Matcher) {
        if matcher.name() == METRIC_NAME {
            // A second name matcher disables the conversion of native histograms to classic series.
            // Omit the matcher if it accepts both the selected name and the histogram's name.
            let is_accepted = |m: &Matcher| {
                let is_name = m.name() == METRIC_NAME && m.op() == MatchOp::Equal;
                let histogram = m.value().rsplit_once('_').map(|(base, _)| base);
                is_name
                    && matcher.matches(m.value())
                    && histogram.is_some_and(|h| matcher.matches(h))
            };
            if self.matchers.iter().any(is_accepted) {
                return;
            }
            // PromQL allows several name matchers only inside the braces.
            self.name.clear();
        }
        self.matchers.push(matcher.clone());
    }
}
