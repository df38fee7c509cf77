//! Records which source blocks each import has read, with a hash of the external labels that it has
//! given them, and a hash of their tenant in the source.
//!
//! Two servers can have the same series and differ only in the value of an external label. Stored
//! series therefore cannot show that one server was imported with two values, but these records can.
//! A record is an empty object, because the purge of a tenant must leave no labels in the bucket.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ulid::Ulid;
use varve_bucket::{Catalog, paths};
use varve_model::TenantId;
use xxhash_rust::xxh3::xxh3_64;

use super::periods::sources;
use super::{Job, SourceBlock};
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

    /// Stores the record for each block of `job`. The objects are durable on return.
    pub(super) async fn store(self, catalog: &Catalog, job: &Job) -> Result<()> {
        let tenant = job.source_tenant.as_ref().map(|name| xxh3_64(name.as_bytes()));
        let suffix = tenant.map(|hash| format!("_{hash:016x}")).unwrap_or_default();
        for origin in job.blocks.iter().filter_map(|block| of_block(block).next()) {
            let name = format!("{origin:016x}_{:016x}_{}{suffix}", self.labels_hash, self.import);
            let path = paths::import_origins(&job.tenant).join(&name);
            catalog.bucket().put(&path, Default::default()).await?;
        }
        Ok(())
    }
}

/// The records of a tenant.
#[derive(Default)]
pub(super) struct Origins {
    /// The records, by the origin of their source block.
    records: HashMap<u64, Vec<OriginRecord>>,
    /// The hash of the source tenant, for each import whose source has tenants.
    source_tenants: HashMap<Ulid, u64>,
}

impl Origins {
    pub(super) async fn list(catalog: &Catalog, tenant: &TenantId) -> Result<Self> {
        let objects = catalog.bucket().list_dir(&paths::import_origins(tenant)).await?.objects;
        let mut all = Self::default();
        for (origin, record, tenant) in objects.iter().filter_map(|o| parse(o.path.file_name())) {
            all.records.entry(origin).or_default().push(record);
            all.source_tenants.extend(tenant.map(|hash| (record.import, hash)));
        }
        Ok(all)
    }

    /// Returns the imports that have read another source tenant than `name`.
    pub(super) fn of_other_tenants(&self, name: &str) -> BTreeSet<Ulid> {
        let others = self.source_tenants.iter().filter(|(_, h)| **h != xxh3_64(name.as_bytes()));
        others.map(|(import, _)| *import).collect()
    }

    /// Returns the imports that have given `labels` only to blocks whose origin fails `is_known`.
    pub(super) fn of_other_sources(
        &self,
        labels: &BTreeMap<String, String>,
        is_known: impl Fn(&u64) -> bool,
    ) -> BTreeSet<Ulid> {
        let (labels_hash, mut known, mut others) = (hash(labels), BTreeSet::new(), BTreeSet::new());
        for (origin, records) in &self.records {
            for record in records.iter().filter(|record| record.labels_hash == labels_hash) {
                let imports = if is_known(origin) { &mut known } else { &mut others };
                imports.insert(record.import);
            }
        }
        &others - &known
    }

    /// Returns the imports that have recorded `labels`.
    pub(super) fn with_labels(&self, labels: &BTreeMap<String, String>) -> BTreeSet<Ulid> {
        self.of_other_sources(labels, |_| false)
    }

    /// Returns the records of the imports that have given `blocks` other labels than `labels`.
    pub(super) fn with_other_labels(
        &self,
        blocks: &[SourceBlock],
        labels: &BTreeMap<String, String>,
    ) -> Vec<OriginRecord> {
        let labels_hash = hash(labels);
        let records =
            blocks.iter().flat_map(of_block).filter_map(|origin| self.records.get(&origin));
        records.flatten().filter(|record| record.labels_hash != labels_hash).copied().collect()
    }
}

/// Returns the hash that records store, so the function must not change.
fn hash(labels: &BTreeMap<String, String>) -> u64 {
    let keys =
        labels.iter().map(|(name, value)| varve_model::Matcher::equal(name, value).stored_key());
    xxh3_64(format!("{{{}}}", Vec::from_iter(keys).join(", ")).as_bytes())
}

/// Returns the hashes that identify the data of a block. Uploads and compactions keep them.
pub(super) fn of_block(block: &SourceBlock) -> impl Iterator<Item = u64> {
    sources(block).chain([&block.meta.ulid]).map(|id| xxh3_64(id.as_bytes()))
}

/// Parses the origin, the record and the hash of the source tenant from the name of an object.
fn parse(name: &str) -> Option<(u64, OriginRecord, Option<u64>)> {
    let (mut parts, hash) = (name.split('_'), |text| u64::from_str_radix(text, 16).ok());
    let (origin, labels_hash) = (hash(parts.next()?)?, hash(parts.next()?)?);
    let record = OriginRecord { import: parts.next()?.parse().ok()?, labels_hash };
    Some((origin, record, parts.next().and_then(hash)))
}
