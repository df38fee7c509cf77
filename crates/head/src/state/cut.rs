//! Cuts. A cut is a set of samples from one two-hour window that becomes one block per tenant.
//!
//! A cut's position in the log determines its contents: all samples of the window that were applied
//! before it and belong to no earlier cut.

use std::collections::BTreeMap;

use varve_model::TenantId;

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

/// A cut whose blocks were committed to the catalog, and whose samples are still in the head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShippedCut {
    /// The cut.
    pub cut: Cut,
    /// The time when the commit was recorded, in milliseconds since the Unix epoch.
    pub shipped_ms: i64,
    /// For each tenant, a catalog version that contains its block.
    pub versions: BTreeMap<TenantId, u64>,
}

/// The record of the samples of one tenant that a head has released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasedCuts {
    /// A catalog version that contains all released samples.
    pub version: u64,
    /// The window end and the number of up to 16 most recently released cuts, oldest first.
    pub recent: Vec<(i64, u64)>,
}
