//! The interface to delegates: other clusters that evaluate subexpressions of a query over their
//! own series.

use std::sync::Arc;

use futures::future::BoxFuture;
use varve_model::{Error, Series};

use super::SeriesSource;
use crate::ast::{AggregateOp, Expr, ExprKind, Span};

/// A subexpression of a query that a delegate evaluates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subexpr {
    /// Position of the subexpression in the query.
    pub span: Span,
    /// The aggregation operator to use instead of the subexpression's own, if any. For example,
    /// `avg` is delegated as a separate `sum` and `count`.
    pub aggregation: Option<AggregateOp>,
}

impl Subexpr {
    /// Extracts the subexpression from `query`. Returns `None` if there is no expression at its
    /// position.
    pub(crate) fn extract(self, query: &Expr) -> Option<Expr> {
        let mut expr = query.at(self.span)?.clone();
        if let (ExprKind::Aggregate(a), Some(op)) = (&mut expr.kind, self.aggregation) {
            a.op = op;
        }
        Some(expr)
    }
}

/// The result of a subexpression evaluated by a delegate.
#[derive(Clone, Debug, Default)]
pub struct DelegateResult {
    /// The result series, with at most one sample per step.
    pub series: Vec<Series>,
    /// The rendered warning annotations.
    pub warnings: Vec<String>,
    /// The rendered info annotations.
    pub infos: Vec<String>,
}

/// Another cluster that can evaluate subexpressions over its own series.
pub trait Delegate: Send + Sync {
    /// Evaluates a subexpression.
    ///
    /// Returns `None` if the delegate's PromQL version or options differ. The caller must then
    /// select the delegate's series and evaluate the subexpression locally.
    fn evaluate(&self, part: Subexpr) -> BoxFuture<'static, Result<Option<DelegateResult>, Error>>;
}

/// The places that hold the series matching a set of selectors: other clusters that can evaluate
/// subexpressions (delegates), and one source for all remaining series.
pub struct Delegates {
    /// The delegates. Each series belongs to exactly one delegate or to `rest`.
    pub all: Vec<Arc<dyn Delegate>>,
    /// The source of all remaining series, or `None` if there are none.
    pub rest: Option<Arc<dyn SeriesSource>>,
}
