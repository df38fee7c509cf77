//! Rule groups: their file format ([`format`]), their compiled form ([`Group`]), and their sources
//! (files and uploads).

mod compiled;
mod dependencies;
mod files;
mod format;
mod graph;
mod memory;
mod metadata;
mod output;
mod signature;
mod source_tenants;
mod stored;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use compiled::{ForEachValue, Group, GroupKey, Kind, Rule, Templates};
pub(crate) use dependencies::{Dependency, Selector};
pub(crate) use files::{CachedFile, paths};
pub(crate) use format::{GroupConfig, RuleFile, Strategy};
pub(crate) use graph::RuleGraph;
pub(crate) use memory::action_bytes;
pub use metadata::MetadataFeatures;
pub(crate) use metadata::RuleMetadata;
pub(crate) use output::ALERTS_FOR_STATE;
pub(crate) use signature::{Signature, predecessors};
pub(crate) use source_tenants::Sources;
pub(crate) use stored::{RuleStore, UploadedGroups};
