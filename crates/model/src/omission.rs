//! The data that a result lacks.
//!
//! Sources, shards and remote clusters pass on the whole [`Omissions`] value. Consumers act on the
//! [`Severity`] of each entry and never on its kind, so that they also handle a new kind.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Error;

/// The effect of an omission on a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// Samples are or may be missing, so the result is incomplete. The response has a warning.
    Missing,
    /// The result has all written samples, but may ignore recent imports and deletions. The response
    /// has a warning.
    Outdated,
    /// Some values are estimates. The response has an info annotation.
    Estimated,
}

/// A period in which samples may have been lost with a disk or with a rollback of the bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LostPeriod {
    /// The ID of the node that held the samples, or 0 if the bucket has lost them.
    pub node: u64,
    /// The name of that node; may be empty.
    pub name: String,
    /// Start of the period, in milliseconds since the epoch; `i64::MIN` if unknown.
    pub from_ms: i64,
    /// End of the period, in milliseconds since the epoch.
    pub to_ms: i64,
}

/// The kind of data that a result lacks. Responses list their messages in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Omission {
    /// The series of the unreachable cluster with this name.
    UnreachableCluster(String),
    /// Samples that a reachable cluster has not returned.
    IncompleteCluster,
    /// The samples of a partition, block or catalog that the local cluster has failed to read.
    UnreadableSource,
    /// The samples of a quarantined block.
    QuarantinedBlock,
    /// Samples that may have been lost.
    Lost(LostPeriod),
    /// Shipped samples that a rolled back catalog does not list.
    RolledBackCatalog,
    /// The samples that rollups omit, in a response that cannot contain their aggregates.
    DownsampledSamples,
    /// Recent changes of a catalog, or other data that a remote cluster warns about.
    CatalogChanges,
    /// The exact values for a period that has only downsampled data.
    ExactValues,
}

impl Omission {
    /// Returns the effect on a result.
    pub fn severity(&self) -> Severity {
        match self {
            Self::UnreachableCluster(_)
            | Self::IncompleteCluster
            | Self::UnreadableSource
            | Self::QuarantinedBlock
            | Self::Lost(_)
            | Self::RolledBackCatalog
            | Self::DownsampledSamples => Severity::Missing,
            Self::CatalogChanges => Severity::Outdated,
            Self::ExactValues => Severity::Estimated,
        }
    }

    /// Returns the kind under which an omission of a remote cluster is reported.
    pub fn of_remote(severity: Severity) -> Self {
        match severity {
            Severity::Missing => Self::IncompleteCluster,
            Severity::Outdated => Self::CatalogChanges,
            Severity::Estimated => Self::ExactValues,
        }
    }
}

/// Everything that a result lacks, with one message for users per entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omissions(BTreeSet<(Omission, String)>);

impl Omissions {
    /// Adds an entry, unless an equal entry exists.
    pub fn add(&mut self, kind: Omission, message: impl Into<String>) {
        self.0.insert((kind, message.into()));
    }

    /// Adds all entries of `other`.
    pub fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the entries, ordered by kind.
    pub fn iter(&self) -> impl Iterator<Item = (&Omission, &str)> {
        self.0.iter().map(|(kind, message)| (kind, message.as_str()))
    }

    /// Returns whether no samples are known to be missing.
    pub fn is_complete(&self) -> bool {
        self.messages(&[Severity::Missing]).next().is_none()
    }

    /// Checks that no samples are known to be missing.
    ///
    /// # Errors
    /// Returns an `Execution` error with the first message about missing samples.
    pub fn require_complete(&self) -> Result<(), Error> {
        self.messages(&[Severity::Missing])
            .next()
            .map_or(Ok(()), |text| Err(Error::execution(text)))
    }

    /// Returns the messages that a response lists as warnings.
    pub fn warnings(&self) -> Vec<String> {
        self.messages(&[Severity::Missing, Severity::Outdated]).map(str::to_owned).collect()
    }

    /// Returns the messages that a response lists as info annotations.
    pub fn infos(&self) -> Vec<String> {
        self.messages(&[Severity::Estimated]).map(str::to_owned).collect()
    }

    fn messages(&self, severities: &[Severity]) -> impl Iterator<Item = &str> {
        self.iter().filter(|(kind, _)| severities.contains(&kind.severity())).map(|(_, text)| text)
    }
}

impl FromIterator<(Omission, String)> for Omissions {
    fn from_iter<I: IntoIterator<Item = (Omission, String)>>(entries: I) -> Self {
        Self(entries.into_iter().collect())
    }
}
