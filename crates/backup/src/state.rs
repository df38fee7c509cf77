//! The small objects of a bucket: rules, alert state, and the records of deletions and imports.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use varve_bucket::{Bucket, ObjectInfo, ObjectPath, paths};
use varve_model::{Error, TenantId};

use crate::{IN_FLIGHT, Result};

/// Maximum size of one object.
const MAX_BYTES: u64 = 256 << 20;

/// The contents of objects, by path.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "Base64Objects", into = "Base64Objects")]
pub(crate) struct StateObjects(pub(crate) BTreeMap<ObjectPath, Bytes>);

type Base64Objects = BTreeMap<String, String>;

impl From<StateObjects> for Base64Objects {
    fn from(objects: StateObjects) -> Self {
        objects.0.iter().map(|(path, bytes)| (path.to_string(), STANDARD.encode(bytes))).collect()
    }
}

impl TryFrom<Base64Objects> for StateObjects {
    type Error = String;

    fn try_from(objects: Base64Objects) -> Result<Self, String> {
        let decode = |(path, text): (&String, &String)| {
            let object = ObjectPath::parse(path).zip(STANDARD.decode(text).ok().map(Bytes::from));
            object.ok_or_else(|| format!("invalid object {path:?}"))
        };
        objects.iter().map(decode).collect::<Result<_, _>>().map(Self)
    }
}

impl StateObjects {
    /// Reads the shared state of a bucket and the records of `tenants`.
    pub(crate) async fn read(bucket: &Bucket, tenants: &[TenantId]) -> Result<Self> {
        let dirs = tenants.iter().flat_map(paths::tenant_records).chain(paths::shared_state());
        Self::read_dirs(bucket, dirs.collect()).await
    }

    /// Reads all objects in `dirs`.
    pub(crate) async fn read_dirs(bucket: &Bucket, dirs: Vec<ObjectPath>) -> Result<Self> {
        let lists = stream::iter(dirs).map(|dir| async move { bucket.list(&dir).await });
        let objects: Vec<ObjectInfo> = lists.buffered(IN_FLIGHT).try_concat().await?;
        let reads = stream::iter(objects).map(|ObjectInfo { path, size, .. }| async move {
            let read =
                if size == 0 { Ok(Bytes::new()) } else { bucket.get(&path, MAX_BYTES).await };
            match read {
                Err(error) if error.is_not_found() => Ok::<_, Error>(None),
                read => Ok(Some((path, read?))),
            }
        });
        let objects: Vec<_> = reads.buffered(IN_FLIGHT).try_collect().await?;
        Ok(Self(objects.into_iter().flatten().collect()))
    }

    /// Returns the objects in `dir` and its subdirectories.
    pub(crate) fn in_dir(&self, dir: ObjectPath) -> impl Iterator<Item = (&ObjectPath, &Bytes)> {
        let prefix = dir.to_string();
        let objects = self
            .0
            .range(dir.clone()..)
            .take_while(move |(path, _)| path.as_str().starts_with(&prefix));
        objects.filter(move |(path, _)| path.is_in(&dir))
    }

    /// Returns the tenants that have been queried or have uploaded rules.
    pub(crate) fn named_tenants(&self) -> BTreeSet<TenantId> {
        let objects =
            [paths::queried_tenants(), paths::rules()].into_iter().flat_map(|dir| self.in_dir(dir));
        objects.filter_map(|(path, _)| paths::tenant_of(path.as_str().split('/').nth(2)?)).collect()
    }

    /// Writes the objects that differ from `stored`.
    pub(crate) async fn write_changes(&self, bucket: &Bucket, stored: &Self) -> Result<()> {
        let changed = self.0.iter().filter(|(path, bytes)| stored.0.get(path) != Some(bytes));
        let changed: Vec<_> = changed.map(|(path, bytes)| (path.clone(), bytes.clone())).collect();
        let write = |(path, bytes)| async move { bucket.put(&path, bytes).await };
        Ok(stream::iter(changed).map(Ok).try_for_each_concurrent(IN_FLIGHT, write).await?)
    }
}

/// Deletes `objects`, in any order.
pub(crate) async fn delete_all(bucket: &Bucket, objects: Vec<ObjectPath>) -> Result<()> {
    let delete = |path| async move { bucket.delete_unchecked(&path).await };
    Ok(stream::iter(objects).map(Ok).try_for_each_concurrent(IN_FLIGHT, delete).await?)
}

/// Deletes all objects in `dir`.
pub(crate) async fn delete_dir(bucket: &Bucket, dir: &ObjectPath) -> Result<()> {
    delete_all(bucket, bucket.list(dir).await?.into_iter().map(|object| object.path).collect())
        .await
}
