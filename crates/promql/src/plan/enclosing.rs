//! The influence of the enclosing expression on a subexpression that is planned on its own.

use serde::{Deserialize, Serialize};

use super::histogram_needs::HistogramNeeds;
use super::time::QueryTimes;
use super::{Node, Plan, scope};
use crate::ast::Expr;
use crate::engine::Query;

/// The state of the planner at the root of a subexpression. The default describes a whole query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Enclosing {
    /// The times of the whole query. They are omitted for a stepwise subexpression, so that its
    /// results can be cached.
    pub(super) times: Option<QueryTimes>,
    pub(super) needs: HistogramNeeds,
    pub(super) in_subquery: bool,
}

impl Plan {
    /// Returns the state with which `node` was planned. `expr` is the syntax tree of `query`.
    pub(crate) fn enclosing(&self, query: &Query, expr: &Expr, node: &Node) -> Enclosing {
        let is_stepwise = expr.at(node.span).is_some_and(Expr::is_stepwise);
        Enclosing {
            times: (!is_stepwise).then(|| QueryTimes::new(query)),
            needs: self.nodes[node.id].needs,
            in_subquery: scope::is_in_subquery(&self.scopes, node.scope),
        }
    }
}
