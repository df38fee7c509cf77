//! Decides whether a plan can be divided by time. Splitting by day, time bounds of sources and the
//! results cache all evaluate ranges of steps separately, and concatenate the results.

use std::ops::RangeInclusive;

use varve_model::METRIC_NAME;

use super::{NodeId, Op, Plan, ScopeKind};
use crate::ast::{BinaryOp, Expr};
use crate::engine::EngineOptions;

impl Plan {
    /// Returns whether the results for adjacent ranges of steps can be joined by their labels to the
    /// result for all steps. `expr` is the planned expression.
    pub(crate) fn is_splittable(&self, options: &EngineOptions, expr: &Expr) -> bool {
        expr.is_stepwise()
            && has_independent_steps(options, self)
            && !self.may_return_duplicates(options)
    }

    /// Returns the sum of the steps of all subqueries, in milliseconds.
    pub(crate) fn subquery_steps_ms(&self) -> i64 {
        let subqueries =
            self.scopes.iter().filter(|s| matches!(s.kind, ScopeKind::Subquery { .. }));
        subqueries.fold(0, |sum, scope| sum.saturating_add(scope.grid.step))
    }

    /// Returns whether all corrections of classic histograms in the subexpression with the given
    /// nodes come from one call, which has the same steps as the subexpression.
    pub(crate) fn has_one_quantile_call(&self, ids: RangeInclusive<NodeId>) -> bool {
        let operators = || self.nodes[ids.clone()].iter().map(|node| node.operator);
        operators().filter(|name| name.starts_with("histogram_quantile")).count() == 1
            && !operators().any(|name| matches!(name, "subquery" | "once"))
    }
}

/// Returns whether no operator of a stepwise expression depends on all steps at once.
fn has_independent_steps(options: &EngineOptions, plan: &Plan) -> bool {
    // If only some series of a group are marked for name removal, the last step decides.
    let is_delayed = options.delayed_name_removal;
    let is_independent = |op: &Op| match op {
        // The parameter is validated by its extremes over all steps.
        Op::Aggregate(a) => a.param.iter().all(|p| matches!(p.op, Op::Number(_) | Op::String(_))),
        Op::LabelReplace(call) => !is_delayed || call.dst != METRIC_NAME,
        Op::LabelJoin(call) => !is_delayed || call.dst != METRIC_NAME,
        _ => true,
    };
    let has_or = plan.nodes.iter().any(|node| node.operator == BinaryOp::Or.as_str());
    // A subquery must have several steps in every fragment, or it would become an instant query.
    let has_dense_subqueries = plan.scopes.iter().all(|scope| match scope.kind {
        ScopeKind::Subquery { range, .. } => range / 2 >= scope.grid.step,
        ScopeKind::Query | ScopeKind::Once => true,
    });
    has_dense_subqueries
        && !(is_delayed && has_or)
        && plan.operators().into_iter().all(|node| is_independent(&node.op))
}
