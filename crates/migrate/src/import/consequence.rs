//! The harmful consequences of a plan that a user can accept, one at a time.

/// A reason to refuse a plan that is correct for some users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consequence {
    /// Imported series differ from stored series only by external labels.
    SeparateSeries,
    /// The series keep a replica label.
    SeparateReplicas,
    /// The series of different servers get the same labels.
    MergedSources,
    /// One tenant gets the data of several source tenants.
    MergedTenants,
    /// An external label of a block replaces the label of a series.
    ReplacedLabels,
    /// The tenant's retention removes imported samples.
    ExpiredSamples,
    /// Existing rollup windows hide imported samples.
    PartialWindows,
    /// The source has blocks in directories that the import does not read.
    OmittedDirectories,
    /// Imported samples may repeat the samples of an unreachable ingester.
    UnshippedDuplicates,
}

impl Consequence {
    /// Returns the sentence that names the flag that accepts the consequence.
    pub(super) fn acceptance(self) -> &'static str {
        match self {
            Self::SeparateSeries => "To keep the series separate, pass --allow-separate-series",
            Self::SeparateReplicas => "To keep the label, pass --allow-separate-replicas",
            Self::MergedSources => "To merge the series, pass --allow-merged-sources",
            Self::MergedTenants => "To share the data, pass --allow-merged-tenants",
            Self::ReplacedLabels => "To replace the labels, pass --allow-replaced-labels",
            Self::ExpiredSamples => "To let the samples expire, pass --allow-expired-samples",
            Self::PartialWindows => "To leave the windows incomplete, pass --allow-partial-windows",
            Self::OmittedDirectories => "To omit such blocks, pass --allow-omitted-directories",
            Self::UnshippedDuplicates => "To accept the risk, pass --allow-unshipped-duplicates",
        }
    }
}
