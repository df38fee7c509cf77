//! The objects of a backup (`docs/formats/backup.md`).

use std::io::{BufReader, BufWriter};
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_bucket::catalog::CatalogContents;
use varve_bucket::{Bucket, MissingPeriod, ObjectPath, paths};
use varve_model::{Error, ErrorKind, TenantId, TimeRange};
use varve_runtime::{Clock, random_bytes};

use crate::blocks::is_damage;
use crate::intact::Revisions;
use crate::origin::Origin;
use crate::state::StateObjects;
use crate::{BlockStore, IN_FLIGHT, Result};

/// The directory that holds all objects of a backup. It is not a valid tenant name.
const ROOT: &str = "__backup";
/// The version of the layout and of the JSON objects.
const FORMAT: u32 = 1;
/// Maximum size of a JSON object after compression.
const MAX_BYTES: u64 = 2 << 30;

/// A bucket or directory with snapshots.
#[derive(Clone)]
pub struct Backup {
    pub(crate) bucket: Bucket,
    pub(crate) clock: Arc<dyn Clock>,
}

/// The summary of a snapshot. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The ID, whose timestamp precedes the reads of all catalogs.
    pub id: Ulid,
    /// The time up to which the snapshot has all acknowledged samples, except for `missing`.
    pub complete_until_ms: i64,
    /// The tenants that have a catalog.
    pub tenants: Vec<TenantId>,
    /// Number of blocks.
    pub blocks: u64,
    /// Total size of the blocks in bytes.
    pub bytes: u64,
    /// The periods that the source had already lost.
    pub missing: Vec<MissingPeriod>,
    /// The time of the newest sample, if it is known.
    pub last_sample_ms: Option<i64>,
    pub(crate) origin: Option<Origin>,
}

/// The JSON form of a [`SnapshotInfo`].
#[derive(Serialize, Deserialize)]
struct Summary {
    format: u32,
    complete_until_ms: i64,
    tenants: Vec<String>,
    blocks: u64,
    bytes: u64,
    /// The tenant, the start and the end of each period.
    missing: Vec<(Option<String>, i64, i64)>,
    last_sample_ms: Option<i64>,
    origin: Option<Origin>,
}

impl SnapshotInfo {
    /// Returns the time at which the snapshot was started, in milliseconds since the epoch.
    pub fn time_ms(&self) -> i64 {
        time_of(self.id)
    }
}

/// Returns the timestamp of an ID, in milliseconds since the epoch.
pub(crate) fn time_of(id: Ulid) -> i64 {
    i64::try_from(id.timestamp_ms()).unwrap_or(i64::MAX)
}

impl Backup {
    /// Returns a handle to the backup in `bucket`, which may be empty. Makes no request.
    pub fn new(bucket: Bucket, clock: Arc<dyn Clock>) -> Self {
        Self { bucket, clock }
    }

    /// Returns the URL of the backup.
    pub fn url(&self) -> &str {
        self.bucket.url()
    }

    /// Returns whether the bucket holds a backup, even one without a complete snapshot.
    pub async fn exists(&self) -> Result<bool> {
        Ok(self.bucket.list_dir(&paths::root()).await?.dirs.iter().any(|dir| dir == ROOT))
    }

    /// Returns the summaries of all snapshots, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<SnapshotInfo>> {
        let reads = stream::iter(self.snapshot_ids().await?).map(|id| self.snapshot(Some(id)));
        reads.buffered(IN_FLIGHT).try_collect().await
    }

    /// Returns the summaries that are not damaged, oldest first.
    pub(crate) async fn readable_snapshots(&self) -> Result<Vec<SnapshotInfo>> {
        let reads = stream::iter(self.snapshot_ids().await?).map(|id| async move {
            match self.snapshot(Some(id)).await {
                Err(error) if is_damage(error.kind) => Ok(None),
                read => read.map(Some),
            }
        });
        let all: Vec<_> = reads.buffered(IN_FLIGHT).try_collect().await?;
        Ok(all.into_iter().flatten().collect())
    }

    /// Returns the summary of the snapshot `id`, or of the newest snapshot.
    ///
    /// # Errors
    /// Returns `NotFound` if there is no such snapshot.
    pub async fn snapshot(&self, id: Option<Ulid>) -> Result<SnapshotInfo> {
        let not_found =
            |what: &str| Error::new(ErrorKind::NotFound, format!("{} has no {what}", self.url()));
        let id = match id {
            Some(id) => id,
            None => {
                self.snapshot_ids().await?.pop().ok_or_else(|| not_found("complete snapshot"))?
            }
        };
        let summary: Summary = match self.read(&summary_path(id)).await {
            Err(error) if error.kind == ErrorKind::NotFound => {
                return Err(not_found(&format!("snapshot {id}")));
            }
            summary => summary?,
        };
        let format = summary.format;
        if format != FORMAT {
            return Err(Error::invalid(format!(
                "snapshot {id} has format {format}, but this release reads only format {FORMAT}"
            )));
        }
        let tenant = |name: &str| {
            TenantId::new(name).map_err(|error| self.corrupt(&summary_path(id), error))
        };
        let period = |(name, start, end): (Option<String>, i64, i64)| {
            Ok(MissingPeriod {
                tenant: name.as_deref().map(tenant).transpose()?,
                range: TimeRange::new(start, end),
            })
        };
        Ok(SnapshotInfo {
            id,
            complete_until_ms: summary.complete_until_ms,
            tenants: summary.tenants.iter().map(|name| tenant(name)).collect::<Result<_>>()?,
            blocks: summary.blocks,
            bytes: summary.bytes,
            missing: summary.missing.into_iter().map(period).collect::<Result<_>>()?,
            last_sample_ms: summary.last_sample_ms,
            origin: summary.origin,
        })
    }

    /// Returns the IDs of all snapshots, oldest first.
    pub(crate) async fn snapshot_ids(&self) -> Result<Vec<Ulid>> {
        let objects = self.bucket.list_dir(&dir("snapshots")).await?.objects;
        Ok(objects.iter().filter_map(|object| object.path.file_name().parse().ok()).collect())
    }

    /// Writes the summary of a snapshot, which completes the snapshot.
    pub(crate) async fn commit(&self, info: &SnapshotInfo) -> Result<()> {
        let SnapshotInfo { id, complete_until_ms, blocks, bytes, last_sample_ms, .. } = *info;
        let tenants = info.tenants.iter().map(TenantId::to_string).collect();
        let missing = info.missing.iter().map(|MissingPeriod { tenant, range }| {
            (tenant.as_ref().map(TenantId::to_string), range.start, range.end)
        });
        let summary = Summary {
            format: FORMAT,
            complete_until_ms,
            tenants,
            blocks,
            bytes,
            missing: missing.collect(),
            last_sample_ms,
            origin: info.origin.clone(),
        };
        self.write(&summary_path(id), &summary).await
    }

    /// Deletes the summary of a snapshot. Its other objects remain until the backup is pruned.
    pub(crate) async fn remove(&self, id: Ulid) -> Result<()> {
        Ok(self.bucket.delete_unchecked(&summary_path(id)).await?)
    }

    pub(crate) async fn catalog(&self, id: Ulid, tenant: &TenantId) -> Result<CatalogContents> {
        self.read(&catalog_path(id, tenant)).await
    }

    pub(crate) async fn state(&self, id: Ulid) -> Result<StateObjects> {
        self.read(&state_path(id)).await
    }

    /// Returns the revisions that a snapshot has verified, or none if their list is missing or damaged.
    pub(crate) async fn revisions(&self, id: Ulid) -> Result<Revisions> {
        match self.read(&revisions_path(id)).await {
            Err(error) if is_damage(error.kind) => Ok(Revisions::new()),
            read => read,
        }
    }

    pub(crate) fn blocks(&self) -> BlockStore {
        BlockStore { bucket: self.bucket.clone(), root: dir("tenants") }
    }

    pub(crate) fn new_id(&self) -> Ulid {
        let now_ms = u64::try_from(self.clock.now_ms()).unwrap_or(0);
        Ulid::from_parts(now_ms, u128::from_le_bytes(random_bytes()))
    }

    /// Writes `value` as JSON in a zstd frame with a checksum.
    pub(crate) async fn write(&self, path: &ObjectPath, value: &impl Serialize) -> Result<()> {
        let encode = || -> std::io::Result<Vec<u8>> {
            let mut frame = zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL)?;
            frame.include_checksum(true)?;
            let mut buffer = BufWriter::new(frame);
            serde_json::to_writer(&mut buffer, value)?;
            buffer.into_inner().map_err(|error| error.into_error())?.finish()
        };
        let bytes = encode().map_err(|e| {
            Error::new(ErrorKind::Internal, format!("failed to encode {path}: {e}"))
        })?;
        Ok(self.bucket.put(path, bytes.into()).await?)
    }

    async fn read<T: DeserializeOwned>(&self, path: &ObjectPath) -> Result<T> {
        let bytes = self.bucket.get(path, MAX_BYTES).await?;
        let frame =
            zstd::Decoder::with_buffer(&bytes[..]).map_err(|error| self.corrupt(path, error))?;
        serde_json::from_reader(BufReader::new(frame)).map_err(|error| self.corrupt(path, error))
    }

    fn corrupt(&self, path: &ObjectPath, cause: impl std::fmt::Display) -> Error {
        Error::new(ErrorKind::Corrupt, format!("{path} in {} is corrupt: {cause}", self.url()))
    }
}

/// Returns one of the directories of a backup.
pub(crate) fn dir(name: &str) -> ObjectPath {
    ObjectPath::from_parts([ROOT, name])
}

fn summary_path(id: Ulid) -> ObjectPath {
    dir("snapshots").join(&id.to_string())
}

/// Returns the directory with the catalogs and the state objects of a snapshot.
pub(crate) fn contents_dir(id: Ulid) -> ObjectPath {
    dir("contents").join(&id.to_string())
}

pub(crate) fn catalog_path(id: Ulid, tenant: &TenantId) -> ObjectPath {
    contents_dir(id).join("catalogs").join(tenant.as_str())
}

pub(crate) fn state_path(id: Ulid) -> ObjectPath {
    contents_dir(id).join("state")
}

pub(crate) fn revisions_path(id: Ulid) -> ObjectPath {
    contents_dir(id).join("revisions")
}
