//! The planned queries of one evaluation.
//!
//! An evaluation usually has one root. The overlapping parts of a divided query are several roots,
//! which share reads and shards. Each root has its own plan, annotations and statistics.

use varve_model::Error;

use crate::ast::Expr;
use crate::engine::{EngineOptions, Query};
use crate::plan::{NodeId, Plan, Shardable, plan};

/// The index of a root and the ID of one of its plan nodes.
pub(crate) type NodeKey = (usize, NodeId);

/// A query with its syntax tree and its plan.
pub(crate) struct Root<'a> {
    /// The position among the roots of the evaluation.
    pub(super) index: usize,
    pub(super) query: Query,
    pub(super) expr: &'a Expr,
    pub(super) plan: Plan,
}

impl<'a> Root<'a> {
    /// Plans the queries of one evaluation.
    pub(crate) fn plan_all(
        options: &EngineOptions,
        queries: impl IntoIterator<Item = (Query, &'a Expr)>,
    ) -> Result<Vec<Self>, Error> {
        let root = |(index, (query, expr))| {
            Ok(Self { index, plan: plan(options, &query, expr)?, query, expr })
        };
        queries.into_iter().enumerate().map(root).collect()
    }

    /// Returns the aggregations that can be sharded, in query order.
    pub(super) fn aggregations(&self) -> impl Iterator<Item = Target<'_>> {
        self.plan.shardable().into_iter().map(|shardable| Target { root: self.index, shardable })
    }

    /// Returns the selectors and their range functions whose output series shards can return.
    pub(super) fn series(&self) -> impl Iterator<Item = Target<'_>> {
        let all = self.plan.shardable_series().into_iter();
        all.map(|shardable| Target { root: self.index, shardable })
    }
}

/// A plan node of one root that shards can evaluate.
pub(super) struct Target<'a> {
    pub(super) root: usize,
    pub(super) shardable: Shardable<'a>,
}

impl Target<'_> {
    pub(super) fn node(&self) -> NodeKey {
        (self.root, self.shardable.node.id)
    }

    pub(super) fn selector(&self) -> NodeKey {
        (self.root, self.shardable.selector)
    }
}
