//! The grids of a plan. A grid is a sequence of evaluation times.
//!
//! The query has one grid. Each subquery has its own grid, and so does each subexpression that is
//! evaluated only once because its value is the same at every step. For query statistics, samples
//! are counted per grid and then attributed to the steps of the query.

use super::{Grid, Lookup, ScopeId};

/// A grid (a sequence of evaluation times) and its relation to the grid of the enclosing
/// expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scope {
    /// The grid of the enclosing expression. For the query's top-level grid, this is the index of
    /// that grid itself.
    pub(crate) parent: ScopeId,
    pub(crate) grid: Grid,
    pub(crate) kind: Kind,
}

/// The kind of expression that a grid belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The query itself.
    Query,
    /// A step-invariant subexpression, which is evaluated once.
    Once,
    /// A subquery.
    Subquery {
        /// The modifiers that determine where each range window ends.
        lookup: Lookup,
        /// Length of each range window, in milliseconds.
        range: i64,
    },
}

/// Returns whether the grid with the index `at` is inside a subquery.
pub(super) fn is_in_subquery(scopes: &[Scope], mut at: ScopeId) -> bool {
    while at > 0 && !matches!(scopes[at].kind, Kind::Subquery { .. }) {
        at = scopes[at].parent;
    }
    at > 0
}
