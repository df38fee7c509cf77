//! Records which source blocks each import has read, with a hash of the external labels that it has
//! given them.
//!
//! Two servers can have the same series and differ only in the value of an external label. Stored
//! series therefore cannot show that one server was imported with two values, but these records can.
//! A record is an empty object, because the purge of a tenant must leave no labels in the bucket.

use std::collections::{BTreeMap, HashMap};

use ulid::Ulid;
use varve_bucket::{Catalog, paths};
use varve_model::TenantId;
use xxhash_rust::xxh3::xxh3_64;

use super::SourceBlock;
use super::periods::sources;
use crate::endpoint::label_text;
use crate::error::Result;

/// An import, and the external labels that it has given a source block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct OriginRecord {
    import: Ulid,
    labels_hash: u64,
}

impl OriginRecord {
    pub(super) fn new(import: Ulid, labels: &BTreeMap<String, String>) -> Self {
        Self { import, labels_hash: hash(labels) }
    }

    /// Stores the record for each of `blocks`. The objects are durable on return.
    pub(super) async fn store(
        self,
        catalog: &Catalog,
        tenant: &TenantId,
        blocks: &[SourceBlock],
    ) -> Result<()> {
        for origin in blocks.iter().filter_map(|block| origins(block).next()) {
            let name = format!("{origin:016x}_{:016x}_{}", self.labels_hash, self.import);
            let path = paths::import_origins(tenant).join(&name);
            catalog.bucket().put(&path, Default::default()).await?;
        }
        Ok(())
    }
}

/// The records of a tenant, by the origin of their source block.
pub(super) struct Origins(HashMap<u64, Vec<OriginRecord>>);

impl Origins {
    pub(super) async fn list(catalog: &Catalog, tenant: &TenantId) -> Result<Self> {
        let objects = catalog.bucket().list_dir(&paths::import_origins(tenant)).await?.objects;
        let mut records: HashMap<u64, Vec<OriginRecord>> = HashMap::new();
        for (origin, record) in objects.iter().filter_map(|o| parse(o.path.file_name())) {
            records.entry(origin).or_default().push(record);
        }
        Ok(Self(records))
    }

    /// Returns the records of the imports that have given `blocks` other labels than `labels`.
    pub(super) fn with_other_labels(
        &self,
        blocks: &[SourceBlock],
        labels: &BTreeMap<String, String>,
    ) -> Vec<OriginRecord> {
        let labels_hash = hash(labels);
        let records = blocks.iter().flat_map(origins).filter_map(|origin| self.0.get(&origin));
        records.flatten().filter(|record| record.labels_hash != labels_hash).copied().collect()
    }
}

fn hash(labels: &BTreeMap<String, String>) -> u64 {
    xxh3_64(label_text(labels).as_bytes())
}

/// Returns the hashes that identify the data of a block. Uploads and compactions keep them.
fn origins(block: &SourceBlock) -> impl Iterator<Item = u64> {
    sources(block).chain([&block.meta.ulid]).map(|id| xxh3_64(id.as_bytes()))
}

/// Parses the origin and the record from the name of an object.
fn parse(name: &str) -> Option<(u64, OriginRecord)> {
    let [origin, labels, import] = name.split('_').collect::<Vec<_>>()[..] else { return None };
    let hash = |text| u64::from_str_radix(text, 16).ok();
    Some((hash(origin)?, OriginRecord { import: import.parse().ok()?, labels_hash: hash(labels)? }))
}
