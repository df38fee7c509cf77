//! A replica's vote in an election.

/// A replica's vote in a Raft election. The WAL stores the last saved vote without validation; Raft
/// decides which votes are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The term that the vote is for.
    pub term: u64,
    /// Number of the node that received the vote.
    pub node: u64,
    /// Whether that node is known to have won the election.
    pub committed: bool,
}
