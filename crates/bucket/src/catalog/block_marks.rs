//! Block marks: objects that record when a block was added to the catalog (*listed*) or removed
//! from it. Marks allow a lost catalog to be rebuilt.
//!
//! A mark is stored in the block's directory and is named `listed-<version>` or
//! `removed-<version>`. If a block has several marks, the one with the highest version applies.
//! Blocks shipped by ingesters need no `listed` mark. They count as listed unless they have a
//! `removed` mark or were compacted into another block.
//!
//! A commit writes its marks after it creates the catalog version and before it reports success. If
//! the process crashes in between, garbage collection writes the missing marks before it deletes
//! that version (invariant C-10 in `docs/formats/catalog.md`).
//!
//! A writer can crash after writing only some marks. All `listed` marks are therefore written
//! before any `removed` mark. If a version adds several blocks, each `listed` mark contains the IDs
//! of all these blocks, one per line. A single mark is then enough to recover all of them. The
//! `removed` mark of a block that other blocks replace contains the word `replaced`. All other marks
//! are empty.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_model::TenantId;

use super::error::{CatalogError, Result};
use super::tenant::Inner;
use super::{Cause, Change};
use crate::{BlockListing, paths};

/// Maximum size of a mark.
const MAX_BYTES: u64 = 1 << 20;
/// Maximum number of concurrent mark writes.
const WRITES_IN_FLIGHT: usize = 16;

/// The event that a mark records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MarkKind {
    /// The block is listed from this version on.
    Listed,
    /// The block and its samples were removed in this version.
    Removed,
    /// The block was removed in this version, which lists other blocks with its samples.
    Replaced,
}

/// A record that a block was listed or removed in a catalog version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) kind: MarkKind,
    pub(crate) version: u64,
}

impl Mark {
    pub(crate) fn of_removal(version: u64, is_replaced: bool) -> Self {
        Self { kind: if is_replaced { MarkKind::Replaced } else { MarkKind::Removed }, version }
    }

    /// Returns the marks of a block.
    pub(crate) fn all(listing: &BlockListing, block: Ulid) -> impl Iterator<Item = Self> {
        listing.files(block).filter_map(|(name, size)| {
            let mark = Self::parse(name)?;
            Some(if mark.kind == MarkKind::Removed {
                Self::of_removal(mark.version, size > 0)
            } else {
                mark
            })
        })
    }

    pub(crate) fn file_name(self) -> String {
        let kind = match self.kind {
            MarkKind::Listed => "listed",
            MarkKind::Removed | MarkKind::Replaced => "removed",
        };
        format!("{kind}-{:020}", self.version)
    }

    /// Parses a mark's file name, which does not show whether a block was replaced. Returns `None`
    /// for other files.
    pub(crate) fn parse(file_name: &str) -> Option<Self> {
        let (kind, digits) = file_name.split_once('-')?;
        let kind = match kind {
            "listed" => MarkKind::Listed,
            "removed" => MarkKind::Removed,
            _ => return None,
        };
        let all_digits = digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit());
        let version = if all_digits { digits.parse().ok()? } else { return None };
        Some(Self { kind, version })
    }
}

/// Returns the marks to write for a change that is committed in `version`.
pub(crate) fn for_change(change: &Change, version: u64) -> Vec<(Ulid, Mark)> {
    let sources: HashSet<&Ulid> = change.add.iter().flat_map(|block| &block.sources).collect();
    let removed =
        change.remove.iter().map(|r| (r.id, Mark::of_removal(version, sources.contains(&r.id))));
    let needed = !matches!(change.cause, Cause::Ship(_));
    let added = change.add.iter().filter(|_| needed);
    let added = added.map(|b| (b.id, Mark { kind: MarkKind::Listed, version }));
    removed.chain(added).collect()
}

impl Inner {
    /// Writes each mark to the directory of its block. The marks are durable when this method
    /// returns.
    pub(crate) async fn mark(&self, tenant: &TenantId, marks: Vec<(Ulid, Mark)>) -> Result<()> {
        let (listed, removed): (Vec<_>, Vec<_>) =
            marks.into_iter().partition(|(_, mark)| mark.kind == MarkKind::Listed);
        let together = &ids_by_version(&listed);
        for marks in [listed, removed] {
            stream::iter(marks)
                .map(Ok)
                .try_for_each_concurrent(WRITES_IN_FLIGHT, |(id, mark)| async move {
                    let path = paths::block_file(tenant, id, &mark.file_name());
                    let content = match mark.kind {
                        MarkKind::Listed => {
                            together.get(&mark.version).cloned().unwrap_or_default()
                        }
                        MarkKind::Removed => Bytes::new(),
                        MarkKind::Replaced => Bytes::from_static(b"replaced"),
                    };
                    let written = self.bucket.put(&path, content).await;
                    written.map_err(CatalogError::from)
                })
                .await?;
        }
        Ok(())
    }

    /// Reads a mark of block `id` and returns the other blocks that were listed in the same
    /// version.
    pub(crate) async fn listed_with(
        &self,
        tenant: &TenantId,
        id: Ulid,
        mark: Mark,
    ) -> Result<Vec<Ulid>> {
        let path = paths::block_file(tenant, id, &mark.file_name());
        let text = self.bucket.get(&path, MAX_BYTES).await?;
        let lines = text.split(|byte| *byte == b'\n');
        let ids = lines.filter_map(|line| Ulid::from_string(std::str::from_utf8(line).ok()?).ok());
        Ok(ids.filter(|other| *other != id).collect())
    }
}

/// Returns the content of the `listed` marks (one block ID per line) for each version that adds
/// more than one block.
fn ids_by_version(listed: &[(Ulid, Mark)]) -> BTreeMap<u64, Bytes> {
    let mut ids: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    for (id, mark) in listed {
        ids.entry(mark.version).or_default().push(id.to_string());
    }
    let several = ids.into_iter().filter(|(_, ids)| ids.len() > 1);
    several.map(|(version, ids)| (version, ids.join("\n").into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_names_round_trip() {
        for kind in [MarkKind::Listed, MarkKind::Removed] {
            let mark = Mark { kind, version: 42 };
            assert_eq!(Mark::parse(&mark.file_name()), Some(mark));
        }
        let (digits, more) = ("0".repeat(19), "9".repeat(20));
        for bad in ["block.json", "listed-7", "listed", &format!("x-{digits}1")] {
            assert_eq!(Mark::parse(bad), None, "{bad}");
        }
        assert_eq!(Mark::parse(&format!("removed-{more}")), None, "too large");
        assert_eq!(Mark::parse(&format!("removed-+{digits}")), None);
    }
}
