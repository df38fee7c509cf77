//! Reads the object store's clock, which is independent of the clocks of Varve's nodes.

use bytes::Bytes;

use crate::{Bucket, Result, paths};

impl Bucket {
    /// Returns the store's current time in milliseconds since the epoch, accurate to about a second.
    /// Returns `None` for a store that has no clock of its own.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable or not writable.
    pub async fn now_ms(&self) -> Result<Option<i64>> {
        if !self.0.has_clock {
            return Ok(None);
        }
        let path = paths::probe().join("clock");
        self.put(&path, Bytes::from_static(b"varve")).await?;
        Ok(Some(self.head(&path).await?.modified_ms))
    }
}
