//! Records the external labels that each import has given its source blocks.
//!
//! Two servers can have the same series and differ only in the value of an external label. Stored
//! series therefore cannot show that one server was imported with two values, but these records can.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::{Catalog, ObjectPath, paths};
use varve_model::{TenantId, TimeRanges};
use xxhash_rust::xxh3::xxh3_64;

use super::periods::sources;
use super::relabel::public_labels;
use super::undo::undo_command;
use super::{Import, Job, SourceBlock};
use crate::endpoint::label_text;
use crate::error::Result;

/// Maximum size of the label set in a record.
const MAX_RECORD_BYTES: u64 = 1 << 20;

/// The record of one source block and one import. The object contains the external labels as text.
#[derive(Clone, Debug)]
pub(super) struct OriginRecord {
    path: ObjectPath,
    labels_hash: u64,
    import: Ulid,
}

/// The records of a tenant, by the origin of their source block.
pub(super) struct Origins(HashMap<u64, Vec<OriginRecord>>);

impl Origins {
    /// Lists the records of a tenant without reading their contents.
    pub(super) async fn list(catalog: &Catalog, tenant: &TenantId) -> Result<Self> {
        let mut records: HashMap<u64, Vec<OriginRecord>> = HashMap::new();
        for object in catalog.bucket().list_dir(&paths::import_origins(tenant)).await?.objects {
            if let Some((origin, labels_hash, import)) = parse(object.path.file_name()) {
                let record = OriginRecord { path: object.path, labels_hash, import };
                records.entry(origin).or_default().push(record);
            }
        }
        Ok(Self(records))
    }

    /// Returns the records of the imports that have given `blocks` other labels than `labels`.
    pub(super) fn with_other_labels(
        &self,
        blocks: &[SourceBlock],
        labels: &BTreeMap<String, String>,
    ) -> Vec<OriginRecord> {
        let labels_hash = xxh3_64(label_text(labels).as_bytes());
        let records = blocks.iter().flat_map(origins).filter_map(|origin| self.0.get(&origin));
        records.flatten().filter(|record| record.labels_hash != labels_hash).cloned().collect()
    }
}

impl Import {
    /// Writes the records of a job. They are durable on return.
    pub(super) async fn record_origins(&self, job: &Job) -> Result<()> {
        let labels = label_text(job.external_labels());
        let labels_hash = xxh3_64(labels.as_bytes());
        for origin in job.blocks.iter().filter_map(|block| origins(block).next()) {
            let name = format!("{origin:016x}_{labels_hash:016x}_{}", self.id);
            let path = paths::import_origins(&job.tenant).join(&name);
            self.catalog.bucket().put(&path, labels.clone().into()).await?;
        }
        Ok(())
    }

    /// Returns a warning if the `stored` blocks have the source data of `jobs` with other external
    /// labels. `jobs` must have one stream.
    pub(super) async fn compare_origins(
        &self,
        jobs: &[Job],
        stored: &[BlockEntry],
    ) -> Result<Option<String>> {
        // Records remain after an undo, and a trial can cover another part of the same block.
        let times: TimeRanges = jobs.iter().map(|job| job.range).collect();
        let blocks = stored.iter().filter(|block| times.overlaps(block.span()));
        let present: BTreeSet<&Ulid> = blocks.flat_map(|b| b.provenance.imports()).collect();
        let mut records = Vec::from_iter(jobs.iter().flat_map(|job| &job.relabeled));
        records.retain(|record| present.contains(&record.import));
        let Some(example) = records.first() else { return Ok(None) };
        let earlier = self.catalog.bucket().get(&example.path, MAX_RECORD_BYTES).await?;
        Ok(Some(format!(
            "an earlier import has read the same source with the external labels {}, and this \
             import has {}. If both imports select the same series, queries such as sum() will \
             count them twice. In that case, run `{}`, and then repeat this import",
            String::from_utf8_lossy(&earlier),
            label_text(jobs[0].external_labels()),
            undo_command(&records.iter().map(|record| record.import).collect())
        )))
    }
}

/// Returns the hashes that identify the data of a block. A compaction in the source keeps them.
fn origins(block: &SourceBlock) -> impl Iterator<Item = u64> {
    let labels = label_text(public_labels(&block.meta));
    sources(block)
        .chain([&block.meta.ulid])
        .map(move |id| xxh3_64(format!("{id}{labels}").as_bytes()))
}

/// Parses the origin, the hash of the labels and the import ID from the name of a record.
fn parse(name: &str) -> Option<(u64, u64, Ulid)> {
    let [origin, labels, import] = name.split('_').collect::<Vec<_>>()[..] else { return None };
    let hash = |text| u64::from_str_radix(text, 16).ok();
    Some((hash(origin)?, hash(labels)?, import.parse().ok()?))
}
