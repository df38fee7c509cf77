//! The record that a restore leaves in a bucket, so that the next backup expects the restored state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use varve_bucket::{Bucket, BucketAddress, paths};
use varve_model::{Error, ErrorKind};

use crate::Result;

/// Maximum size of the record.
const MAX_BYTES: u64 = 64 << 20;

/// The last restore of a whole bucket.
#[derive(Serialize, Deserialize)]
pub(crate) struct RestoreRecord {
    /// The end of the restore, in milliseconds since the epoch. It identifies the restore.
    pub(crate) time_ms: i64,
    /// The restored bucket. A copy of that bucket has the record too.
    pub(crate) bucket: BucketAddress,
    /// The ID of the restored snapshot, or `None` for a plain copy.
    pub(crate) snapshot: Option<String>,
    /// The catalog version that the restore has created, by tenant.
    pub(crate) versions: BTreeMap<String, u64>,
}

impl RestoreRecord {
    /// Returns the record of `bucket`, unless it is missing or damaged, or describes another bucket.
    pub(crate) async fn read(bucket: &Bucket) -> Result<Option<Self>> {
        let bytes = match bucket.get(&paths::restored(), MAX_BYTES).await {
            Err(error) if error.is_not_found() => return Ok(None),
            bytes => bytes?,
        };
        let record = serde_json::from_slice::<Self>(&bytes).ok();
        Ok(record.filter(|record| record.bucket == bucket.address()))
    }

    /// Writes the record. It is durable on return.
    pub(crate) async fn write(&self, bucket: &Bucket) -> Result<()> {
        let bytes = serde_json::to_vec(self).map_err(|error| {
            Error::new(ErrorKind::Internal, format!("failed to encode the restore: {error}"))
        })?;
        Ok(bucket.put(&paths::restored(), bytes.into()).await?)
    }
}
