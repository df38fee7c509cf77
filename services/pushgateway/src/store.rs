//! Reads and writes the objects of pushed groups.
//!
//! A group is the merge of all objects in its directory. A change adds an object with a unique name
//! and then deletes the objects that it has merged. No object is ever replaced, so concurrent
//! changes cannot overwrite each other.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use varve_bucket::paths::ObjectPath;
use varve_bucket::{Bucket, BucketError, ObjectInfo};
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::{random_bytes, spawn_blocking};

use crate::format;
use crate::group::Group;

/// Maximum size of an object that can be read, in bytes. It is also the highest valid value of
/// `ruler.max_push_group_size`, so every object that is written can be read.
const MAX_OBJECT_BYTES: u32 = 256 << 20;
/// Maximum number of listings for one load. A listing is repeated if a concurrent change has
/// deleted one of its objects.
const MAX_LISTINGS: usize = 20;

/// A client for the objects of pushed groups.
pub(crate) struct Store {
    pub(crate) bucket: Bucket,
    /// One permit per byte of the objects whose groups are in memory.
    loaded_bytes: Semaphore,
    cache: Mutex<ObjectCache>,
}

/// The content of readable objects. Objects are immutable, so an entry is never outdated.
struct ObjectCache {
    objects: HashMap<ObjectPath, Bytes>,
    free_bytes: usize,
}

/// The outcome of reading one object.
enum Content {
    Valid(Group),
    Missing,
    /// The object is damaged or too large. The string describes the cause.
    Unreadable(String),
}

/// A group and the objects that it was merged from.
pub(crate) struct LoadedGroup<'a> {
    pub(crate) group: Group,
    /// The merged objects, oldest change first.
    pub(crate) merged: Vec<ObjectPath>,
    /// The objects that could not be read, each with the cause.
    pub(crate) unreadable: Vec<(ObjectPath, String)>,
    _permit: Option<SemaphorePermit<'a>>,
}

impl Store {
    /// Creates a store that caches up to `cache_bytes` of objects.
    pub(crate) fn new(bucket: Bucket, cache_bytes: usize) -> Self {
        let cache = Mutex::new(ObjectCache { objects: HashMap::new(), free_bytes: cache_bytes });
        Self { bucket, loaded_bytes: Semaphore::new(MAX_OBJECT_BYTES as usize), cache }
    }

    /// Evicts all cached objects that are not in `listing`, which is sorted by path.
    pub(crate) fn retain_cached(&self, listing: &[ObjectInfo]) {
        let ObjectCache { objects, free_bytes } = &mut *self.cache.lock();
        objects.retain(|path, bytes| {
            let is_listed = listing.binary_search_by(|object| object.path.cmp(path)).is_ok();
            *free_bytes += if is_listed { 0 } else { bytes.len() };
            is_listed
        });
    }

    /// Loads the group in `dir`, starting from a listing of that directory. Waits while other large
    /// groups are in memory.
    pub(crate) async fn load(
        &self,
        tenant: &TenantId,
        dir: &ObjectPath,
        mut listing: Vec<ObjectInfo>,
    ) -> Result<LoadedGroup<'_>, Error> {
        let size: u64 = listing.iter().map(|object| object.size).sum();
        let permits = size.min(MAX_OBJECT_BYTES.into()) as u32;
        let _permit = self.loaded_bytes.acquire_many(permits).await.ok();
        let (merged, unreadable) = (Vec::new(), Vec::new());
        let mut loaded = LoadedGroup { group: Group::default(), merged, unreadable, _permit };
        let mut seen = BTreeSet::new();
        for _ in 0..MAX_LISTINGS {
            let mut is_complete = true;
            listing.retain(|object| seen.insert(object.path.clone()));
            for ObjectInfo { path, .. } in listing {
                match self.read(&path).await? {
                    Content::Valid(group) if format::group_dir(tenant, &group.labels) != *dir => {
                        let cause = "the object belongs to another group".to_owned();
                        loaded.unreadable.push((path, cause));
                    }
                    Content::Valid(group) => {
                        loaded.group.merge(group);
                        loaded.merged.push(path);
                    }
                    Content::Missing => is_complete = false,
                    Content::Unreadable(cause) => loaded.unreadable.push((path, cause)),
                }
            }
            if is_complete {
                loaded.merged.sort();
                return Ok(loaded);
            }
            listing = self.bucket.list(dir).await?;
        }
        let text = format!("failed to read {dir}: too many concurrent pushes to the group");
        Err(Error::new(ErrorKind::Unavailable, text))
    }

    /// Reads and decodes one object. Fails only if the bucket is unavailable.
    async fn read(&self, path: &ObjectPath) -> Result<Content, Error> {
        let cached = self.cache.lock().objects.get(path).cloned();
        let bytes = match cached {
            Some(bytes) => bytes,
            None => match self.bucket.get(path, MAX_OBJECT_BYTES.into()).await {
                Ok(bytes) => bytes,
                Err(error) if error.is_not_found() => return Ok(Content::Missing),
                Err(BucketError::TooLarge { size, limit, .. }) => {
                    let cause = format!("the object is {size} bytes, the limit is {limit}");
                    return Ok(Content::Unreadable(cause));
                }
                Err(error) => return Err(error.into()),
            },
        };
        let json = bytes.clone();
        Ok(match run_blocking(move || format::decode(&json)).await? {
            Ok(group) => {
                self.cache.lock().insert(path, bytes);
                Content::Valid(group)
            }
            Err(cause) => Content::Unreadable(cause),
        })
    }

    /// Stores `group` in a new object and returns its path. The object is durable on success.
    ///
    /// Fails with `TooLarge`, and writes nothing, if the object would exceed `max_bytes`.
    pub(crate) async fn save(
        &self,
        tenant: &TenantId,
        group: Group,
        max_bytes: u64,
    ) -> Result<ObjectPath, Error> {
        let id = u64::from_le_bytes(random_bytes());
        let name = format!("{:020}-{id:016x}.json", group.changed.0);
        let path = format::group_dir(tenant, &group.labels).join(&name);
        let json = run_blocking(move || format::encode(&group)).await?;
        let json = json.map_err(|cause| Error::new(ErrorKind::Internal, cause))?;
        let (size, limit) = (json.len() as u64, max_bytes.min(MAX_OBJECT_BYTES.into()));
        if size > limit {
            let text = format!(
                "the group would take {size} bytes, the limit is {limit} \
                 (ruler.max_push_group_size); split the metrics into several groups"
            );
            return Err(Error::new(ErrorKind::TooLarge, text));
        }
        self.bucket.put(&path, json.into()).await?;
        Ok(path)
    }

    /// Deletes objects in order, and stops at the first error.
    pub(crate) async fn delete(&self, paths: &[ObjectPath]) -> Result<(), Error> {
        for path in paths {
            self.bucket.delete(path).await?;
        }
        Ok(())
    }
}

impl ObjectCache {
    fn insert(&mut self, path: &ObjectPath, bytes: Bytes) {
        if bytes.len() <= self.free_bytes && !self.objects.contains_key(path) {
            self.free_bytes -= bytes.len();
            self.objects.insert(path.clone(), bytes);
        }
    }
}

/// Runs work whose duration grows with the size of a group outside the async worker threads.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))
}
