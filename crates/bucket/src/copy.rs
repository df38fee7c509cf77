//! Copies an object from another bucket, and verifies its checksum before the copy becomes visible.

use std::sync::atomic::{AtomicU32, Ordering};

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use object_store::Error as StoreError;

use crate::{Bucket, BucketError, ObjectPath, Result};

/// Maximum number of parts that one copy reads ahead of its upload.
const READS_IN_FLIGHT: usize = 2;

/// An object to copy.
#[derive(Clone, Copy, Debug)]
pub struct CopySource<'a> {
    /// The bucket that has the object.
    pub bucket: &'a Bucket,
    /// The object's path.
    pub path: &'a ObjectPath,
    /// The expected size in bytes.
    pub size: u64,
    /// The expected CRC-32C, if it is known.
    pub crc32c: Option<u32>,
}

impl CopySource<'_> {
    fn check(&self, crc32c: u32) -> Result<()> {
        match self.crc32c.filter(|expected| *expected != crc32c) {
            Some(expected) => {
                Err(BucketError::Checksum { path: self.path.to_string(), expected, got: crc32c })
            }
            None => Ok(()),
        }
    }
}

impl Bucket {
    /// Returns the maximum memory that [`Bucket::copy`] uses for an object of `size` bytes.
    pub fn copy_memory(&self, size: u64) -> u64 {
        size.min(self.part_size(size) * (READS_IN_FLIGHT + crate::upload::PARTS_IN_FLIGHT) as u64)
    }

    /// Copies `source` to `path`, in the storage class of block files. The object appears
    /// atomically, and is durable on return.
    ///
    /// # Errors
    /// Returns `NotFound` or `Corrupt` if the source is missing, too short or has another checksum.
    /// Nothing is written in these cases. Also fails if either bucket is unavailable.
    pub fn copy<'a>(
        &'a self,
        source: CopySource<'a>,
        path: &'a ObjectPath,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let CopySource { bucket, size, .. } = source;
            let part = self.part_size(size);
            if size <= part {
                let bytes = bucket.get_range(source.path, 0..size).await?;
                source.check(crc32c::crc32c(&bytes))?;
                return self.put_in_class(path, bytes).await;
            }
            // A read has already been retried, so its error must end the upload.
            let (failure, crc32c) = (&parking_lot::Mutex::new(None), &AtomicU32::new(0));
            let parts = || {
                crc32c.store(0, Ordering::Relaxed);
                let reads =
                    (0..size.div_ceil(part)).map(move |n| n * part).map(move |start| async move {
                        let end = size.min(start + part);
                        bucket
                            .get_range(source.path, start..end)
                            .await
                            .map(|bytes| (bytes, end == size))
                    });
                let verified = stream::iter(reads).buffered(READS_IN_FLIGHT).map(move |read| {
                    let (bytes, is_last) = read?;
                    let sum = crc32c::crc32c_append(crc32c.load(Ordering::Relaxed), &bytes);
                    crc32c.store(sum, Ordering::Relaxed);
                    if is_last { source.check(sum).map(|()| bytes) } else { Ok(bytes) }
                });
                let abort = move |error| {
                    *failure.lock() = Some(error);
                    StoreError::NotSupported { source: "the source is unreadable".into() }
                };
                verified.map(move |read| read.map_err(abort)).boxed()
            };
            let uploaded = self.put_parts(path, size, &parts).await;
            failure.lock().take().map_or(uploaded, Err)
        })
    }
}
