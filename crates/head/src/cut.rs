//! Cuts. A cut is a set of samples from one two-hour window that becomes one block per tenant.
//!
//! A cut's position in the log determines its contents: all samples of the window that were applied
//! before it and belong to no earlier cut.

/// A window that is ready to be cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CutKey {
    /// End of the window, in milliseconds since the Unix epoch.
    pub window_end: i64,
}

/// A cut: a set of samples from one two-hour window that is shipped as one block per tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Cut {
    /// End of the window, in milliseconds since the Unix epoch.
    pub window_end: i64,
    /// Cut number, unique and increasing within the partition. The number is never lower than the
    /// time at which the cut was proposed, in milliseconds since the Unix epoch. Cut numbers
    /// therefore keep increasing even after the head's disk is lost.
    pub number: u64,
    /// Term of the log entry that created the cut.
    pub term: u64,
    /// Index of the log entry that created the cut.
    pub index: u64,
}
