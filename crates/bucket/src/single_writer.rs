//! Create-if-absent for a store that lacks it, if only one process writes to the bucket.
//!
//! A lock makes the check and the write atomic within the process. That is not enough, because a
//! write that timed out, or whose process crashed, may still arrive later and replace the object.
//! All writes of one object must therefore carry the same content:
//!
//! 1. If the object exists, nothing is written.
//! 2. The content is that of the object's latest *intent*, or the caller's if there is none.
//! 3. The content is stored as a new intent. Only then is the object written.
//! 4. The intents are deleted.
//!
//! An intent that arrives late is older than the intent of any later attempt, so step 2 never
//! prefers it to content that has been sent.

use bytes::Bytes;
use varve_runtime::random_bytes;

use crate::bucket::PutOutcome;
use crate::paths::{self, ObjectPath};
use crate::{Bucket, Result};

/// Maximum size of an object that is created conditionally.
const MAX_BYTES: u64 = 256 << 20;

impl Bucket {
    /// Creates an object unless it exists. `sequence` is the number of this process's last intent,
    /// and its lock serializes all creates.
    pub(crate) async fn create_as_single_writer(
        &self,
        path: &ObjectPath,
        bytes: Bytes,
        sequence: &tokio::sync::Mutex<u64>,
    ) -> Result<PutOutcome> {
        let mut sequence = sequence.lock().await;
        match self.head(path).await {
            Err(error) if error.is_not_found() => {}
            exists => return exists.map(|_| PutOutcome::Exists),
        }
        let dir = paths::intents(path);
        let mut intents: Vec<_> = self.list(&dir).await?.into_iter().map(|o| o.path).collect();
        let content = match intents.last() {
            Some(latest) => self.get(latest, MAX_BYTES).await?,
            None => bytes.clone(),
        };
        // The time orders the intents of this process after those of an earlier process.
        let listed = intents.last().and_then(|latest| latest.file_name().get(..20)?.parse().ok());
        let now_us = std::time::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_micros() as u64);
        *sequence = now_us.max(listed.unwrap_or(0).max(*sequence) + 1);
        let intent =
            dir.join(&format!("{:020}-{:x}", *sequence, u64::from_le_bytes(random_bytes())));
        self.put(&intent, content.clone()).await?;
        intents.push(intent);
        let outcome = self.create(path, content.clone()).await?;
        for intent in &intents {
            // A leftover intent has no effect while the object exists.
            let _ = self.delete(intent).await;
        }
        Ok(if content == bytes { outcome } else { PutOutcome::Exists })
    }
}
