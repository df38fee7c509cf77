//! The record of the imports whose samples a block contains. Compaction and rollups preserve the
//! record, so that an import can be undone while its blocks contain nothing else.

use serde::{Deserialize, Serialize};
use ulid::Ulid;

/// The imports whose samples a block contains. The default describes a block without imported
/// samples.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// The IDs of the imports, sorted.
    #[serde(with = "crate::json::ulids")]
    imports: Vec<Ulid>,
    /// Whether the block has samples of `imports` and also samples that were not imported.
    mixed: bool,
    /// For a rollup that was imported from downsampled blocks, a hash that identifies these blocks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source_hash: Option<u64>,
}

impl Provenance {
    /// Returns the provenance of a block that the import `id` writes.
    pub fn import(id: Ulid) -> Self {
        Self { imports: vec![id], mixed: false, source_hash: None }
    }

    /// Returns the provenance of a rollup that the import `id` converts from downsampled blocks.
    /// `source_hash` identifies these blocks, the selected series and their final labels.
    pub fn imported_rollup(id: Ulid, source_hash: u64) -> Self {
        Self { source_hash: Some(source_hash), ..Self::import(id) }
    }

    /// Returns the source hash of an imported rollup, or `None` for any other block.
    pub fn source_hash(&self) -> Option<u64> {
        self.source_hash
    }

    /// Returns the provenance of a block that is built from `sources`.
    pub(crate) fn merge<'a>(sources: impl Iterator<Item = &'a Self>) -> Self {
        let (mut imports, mut has_other_samples, mut source_hash) = (Vec::new(), false, None);
        for source in sources {
            imports.extend_from_slice(&source.imports);
            has_other_samples |= !source.is_only_imported();
            // An imported rollup is rewritten only on its own.
            source_hash = source_hash.or(source.source_hash);
        }
        imports.sort_unstable();
        imports.dedup();
        Self { mixed: has_other_samples && !imports.is_empty(), imports, source_hash }
    }

    /// Returns the IDs of the imports whose samples the block contains, sorted.
    pub fn imports(&self) -> &[Ulid] {
        &self.imports
    }

    /// Returns whether the block has no imported samples.
    pub fn is_empty(&self) -> bool {
        self.imports.is_empty()
    }

    /// Returns whether all samples of the block were imported.
    pub fn is_only_imported(&self) -> bool {
        !self.is_empty() && !self.mixed
    }

    /// Returns whether all samples of the block come from the given imports.
    pub fn is_only_from(&self, imports: &[Ulid]) -> bool {
        self.is_only_imported() && self.imports.iter().all(|id| imports.contains(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_merges_remember_all_imports_and_other_samples() {
        let [a, b] = [1, 2].map(|n| Ulid::from_parts(n, 0));
        let merge = |x: &Provenance, y: &Provenance| Provenance::merge([x, y].into_iter());
        let (of_a, live) = (Provenance::import(a), Provenance::default());
        assert_eq!(merge(&live, &live), live);
        assert!(merge(&merge(&of_a, &of_a), &of_a).is_only_from(&[a]));

        let both = merge(&Provenance::import(b), &of_a);
        assert!(both.is_only_from(&[a, b]) && !both.is_only_from(&[a]));

        let mixed = merge(&merge(&of_a, &live), &of_a);
        assert_eq!(mixed.imports(), [a]);
        assert!(!mixed.is_only_from(&[a]));
    }
}
