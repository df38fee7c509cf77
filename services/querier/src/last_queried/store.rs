//! Stores selector logs in the bucket, as immutable objects with unique names.
//!
//! Queriers do not coordinate. A querier deletes objects only after it has written their merged
//! contents, so concurrent merges can duplicate selectors but cannot lose them.

use futures::{StreamExt, TryStreamExt, stream};
use ulid::Ulid;
use varve_bucket::{Bucket, BucketError, ObjectInfo, paths};
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::random_bytes;

use super::log::SelectorLog;

/// The number of objects of a tenant at which they are merged.
const MERGE_THRESHOLD: usize = 16;
/// Maximum size of a tenant's merged selectors, in bytes. About 20,000 metric names fit.
const MAX_LOG_BYTES: usize = 4 << 20;
/// Maximum size of an object, in bytes. JSON escapes can make a log six times larger.
const MAX_OBJECT_BYTES: u64 = 32 << 20;
/// Maximum number of objects that are read concurrently.
const READ_CONCURRENCY: usize = 4;
/// Maximum number of listings while other queriers merge the objects.
const READ_ATTEMPTS: usize = 3;

/// Writes `log` as a new object, which is durable on return.
pub(super) async fn append(
    bucket: &Bucket,
    tenant: &TenantId,
    log: &SelectorLog,
) -> Result<(), Error> {
    let name = format!("{}.json", Ulid::from_bytes(random_bytes()));
    let bytes = serde_json::to_vec(log).map_err(|e| Error::new(ErrorKind::Internal, e.to_string()));
    Ok(bucket.put(&paths::queried(tenant).join(&name), bytes?.into()).await?)
}

/// Returns the merged contents of the tenant's objects.
pub(super) async fn read(bucket: &Bucket, tenant: &TenantId) -> Result<SelectorLog, Error> {
    let mut attempt = 1;
    loop {
        match read_objects(bucket, bucket.list(&paths::queried(tenant)).await?).await {
            Err(error) if error.is_not_found() && attempt < READ_ATTEMPTS => attempt += 1,
            result => return Ok(result?),
        }
    }
}

/// Replaces the tenant's objects with one object, if there are many.
pub(super) async fn compact(bucket: &Bucket, tenant: &TenantId) -> Result<(), Error> {
    let objects = bucket.list(&paths::queried(tenant)).await?;
    if objects.len() < MERGE_THRESHOLD {
        return Ok(());
    }
    append(bucket, tenant, &read_objects(bucket, objects.clone()).await?).await?;
    for object in objects {
        bucket.delete(&object.path).await?;
    }
    Ok(())
}

async fn read_objects(
    bucket: &Bucket,
    objects: Vec<ObjectInfo>,
) -> Result<SelectorLog, BucketError> {
    let logs = stream::iter(objects).map(|object| read_object(bucket, object));
    let mut logs = logs.buffer_unordered(READ_CONCURRENCY);
    let mut merged = SelectorLog::new(i64::MAX);
    while let Some(log) = logs.try_next().await? {
        merged.merge(log);
        merged.truncate(MAX_LOG_BYTES);
    }
    Ok(merged)
}

/// Reads one log. A damaged object yields a log that is incomplete up to the object's creation.
async fn read_object(bucket: &Bucket, object: ObjectInfo) -> Result<SelectorLog, BucketError> {
    let log = match bucket.get(&object.path, MAX_OBJECT_BYTES).await {
        Ok(bytes) => serde_json::from_slice(&bytes).ok(),
        Err(BucketError::TooLarge { .. }) => None,
        Err(error) => return Err(error),
    };
    Ok(log.unwrap_or_else(|| {
        let mut log = SelectorLog::new(object.modified_ms);
        log.mark_dropped(object.modified_ms);
        log
    }))
}
