//! The grids of a plan. A grid is a sequence of evaluation times.
//!
//! The query has one grid, and so does each step-invariant subexpression and subquery. Samples are
//! counted per grid and then attributed to the steps of the query.

use super::{Grid, Lookup, ScopeId};

/// A grid and its relation to the enclosing grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scope {
    /// The grid that consumes this grid's results. The query's own grid is its own parent.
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
