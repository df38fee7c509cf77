//! A replica's vote in an election.

/// A replica's vote. The log keeps the last one saved and compares none: which
/// vote may follow which is up to the consensus engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The term that the vote is for.
    pub term: u64,
    /// Number of the node that it is given to.
    pub node: u64,
    /// Whether that node is known to have won.
    pub committed: bool,
}
