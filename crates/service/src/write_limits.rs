//! The [`WriteLimits`] trait, for samples that are stored without passing through a distributor.

use varve_model::{Histogram, Labels};

/// The value of a limit, with the name of its setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedLimit {
    /// The value, which is never 0.
    pub value: u64,
    /// The key of the setting among the tenant's limits.
    pub setting: &'static str,
}

/// The limits of one tenant that determine which samples are stored. An error is the name of the
/// limit that refuses the samples.
pub trait WriteLimits: Send + Sync {
    /// Returns the labels under which a series is stored, after validation and relabeling.
    fn stored_labels(&self, labels: &Labels) -> Result<Labels, &'static str>;

    /// Checks the size of a native histogram.
    fn check_histogram(&self, histogram: &Histogram) -> Result<(), &'static str>;

    /// Returns how long the raw samples of a series are kept, in milliseconds, or `None` if they are
    /// kept forever. Without `labels`, returns the longest period of any series.
    fn raw_sample_retention(&self, labels: Option<&Labels>) -> Option<NamedLimit>;

    /// Returns the maximum number of series that `metric` may have at one time, if there is one.
    fn series_limit(&self, metric: &str) -> Option<NamedLimit>;
}
