//! The files of many blocks, from one recursive listing.

use std::collections::{BTreeMap, BTreeSet};

use ulid::Ulid;
use varve_block::{BlockEntry, FILTER_FILE};

use crate::{Bucket, ObjectInfo, ObjectPath, Result};

/// The names and sizes of the files in a directory of blocks.
#[derive(Clone, Debug, Default)]
pub struct BlockListing {
    blocks: BTreeMap<Ulid, BTreeMap<String, u64>>,
    /// The subdirectories whose names are not block IDs.
    pub(crate) strays: BTreeSet<String>,
}

impl Bucket {
    /// Lists `dir`, which has one subdirectory per block. Needs one request per 1,000 files.
    pub async fn list_blocks(&self, dir: &ObjectPath) -> Result<BlockListing> {
        Ok(BlockListing::new(dir, self.list(dir).await?))
    }

    /// Lists only one block of `dir`.
    pub(crate) async fn list_block(&self, dir: &ObjectPath, block: Ulid) -> Result<BlockListing> {
        Ok(BlockListing::new(dir, self.list(&dir.join(&block.to_string())).await?))
    }
}

impl BlockListing {
    fn new(dir: &ObjectPath, objects: Vec<ObjectInfo>) -> Self {
        let mut listing = Self::default();
        for object in objects {
            let relative = object.path.as_str().get(dir.as_str().len() + 1..).unwrap_or_default();
            let Some((block, file)) = relative.split_once('/') else { continue };
            match Ulid::from_string(block) {
                Ok(id) => {
                    _ = listing.blocks.entry(id).or_default().insert(file.into(), object.size);
                }
                Err(_) => _ = listing.strays.insert(block.to_owned()),
            }
        }
        listing
    }

    /// Returns the IDs of the blocks that have any file, in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = Ulid> {
        self.blocks.keys().copied()
    }

    /// Returns the name and the size in bytes of each file of a block.
    pub fn files(&self, block: Ulid) -> impl Iterator<Item = (&str, u64)> {
        self.blocks.get(&block).into_iter().flatten().map(|(name, size)| (name.as_str(), *size))
    }

    /// Returns the size of a file in bytes, or `None` if the file does not exist.
    pub fn size(&self, block: Ulid, file: &str) -> Option<u64> {
        self.blocks.get(&block)?.get(file).copied()
    }

    /// Describes a file that queries of `block` need, and that is missing or has the wrong size.
    pub fn defect(&self, block: &BlockEntry) -> Option<String> {
        let mut needed = block.files.iter().filter(|(name, _)| *name != FILTER_FILE);
        needed.find_map(|(name, file)| match self.size(block.id, name) {
            Some(size) if size == file.size => None,
            Some(size) => Some(format!("{name} has {size} bytes, expected {}", file.size)),
            None => Some(format!("{name} is missing")),
        })
    }

    /// Removes the filter file from `block` unless that file exists. Queries do not need the file.
    pub fn omit_missing_filter(&self, block: &mut BlockEntry) {
        let id = block.id;
        block
            .files
            .retain(|name, file| name != FILTER_FILE || self.size(id, name) == Some(file.size));
    }
}
