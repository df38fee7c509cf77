//! The query plan as shown to users, with the estimated and measured cost of each node.

use serde::{Deserialize, Serialize};
use varve_model::rollup::Resolutions;

use crate::ast::Span;

/// A node of a query plan, with its child nodes.
///
/// A chain of binary operators, such as `a + b - c`, is evaluated together. It is therefore a
/// single node with all operands as children.
#[derive(Clone, Debug, PartialEq)]
pub struct PlanNode {
    /// Name of the operator.
    ///
    /// This is the PromQL name if there is one, such as `sum`, `rate` or `+`. Other names include:
    ///
    /// - `select`, `range` and `subquery`: an instant selector, a range selector and a subquery.
    /// - `once`: a subexpression that has the same value at every step and is evaluated only once.
    /// - `reuse`: a subexpression that reuses the result of an identical earlier subexpression.
    pub operator: &'static str,
    /// Position of the node's expression in the query.
    pub span: Span,
    /// Text of the node's expression. After 1 KiB, it is truncated and ends with `…`.
    pub text: String,
    /// Number of steps at which the node is evaluated.
    pub steps: usize,
    /// The clusters or tenants that evaluate this node, as label sets such as `{region="us"}`.
    /// Empty if the node is not pushed down.
    pub members: Vec<String>,
    /// The estimated cost.
    pub estimated: Cost,
    /// The measured cost, if the query was evaluated.
    pub measured: Option<Cost>,
    /// The nodes that provide this node's input.
    pub children: Vec<PlanNode>,
}

/// The cost of a plan node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cost {
    /// Number of series. For a selector, these are the series read. For other nodes, these are the
    /// series produced. The estimated value is an upper bound.
    pub series: u64,
    /// Number of samples. For a selector, these are the samples read. For other nodes, these are
    /// the samples produced.
    pub samples: u64,
    /// Number of encoded bytes read from storage.
    pub bytes: u64,
    /// Number of requests to ingesters and store-gateways.
    pub requests: u64,
    /// Peak memory usage in bytes, excluding child nodes.
    pub memory: u64,
    /// The resolutions read from storage.
    pub resolutions: Resolutions,
    /// Elapsed time in seconds, including child nodes and waiting for storage. Estimates exclude
    /// the waiting time.
    pub seconds: f64,
}

impl Cost {
    /// Adds the cost of the same node for later steps, which mostly have the same series.
    pub(crate) fn append(&mut self, later: &Self) {
        *self = Self {
            series: self.series.max(later.series),
            samples: self.samples + later.samples,
            bytes: self.bytes + later.bytes,
            requests: self.requests + later.requests,
            memory: self.memory.max(later.memory),
            resolutions: self.resolutions.union(later.resolutions),
            seconds: self.seconds + later.seconds,
        };
    }
}
