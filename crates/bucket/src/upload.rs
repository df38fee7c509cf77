//! Uploads local files: small files in one request, and large files as multipart uploads.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::MultipartUpload;
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;

use crate::cause::describe;
use crate::paths::ObjectPath;
use crate::retry::within;
use crate::{Bucket, BucketError, Result, storage_class};

/// Maximum number of parts in flight. Together with the part size, it bounds an upload's memory.
pub(crate) const PARTS_IN_FLIGHT: usize = 4;
/// Minimum part size that S3 accepts, except for the last part.
const MIN_PART: u64 = 5 << 20;

impl Bucket {
    /// Uploads a local file to `path`, replacing any existing object, and returns its size in
    /// bytes. The object appears atomically and is durable on return. A multipart upload that
    /// fails, times out or is canceled is aborted in the background.
    ///
    /// The object gets the storage class `bucket.client.storage_class`.
    pub fn put_file<'a>(
        &'a self,
        path: &'a ObjectPath,
        file: &'a Path,
    ) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let local = |source| BucketError::Local { path: file.display().to_string(), source };
            let (name, small) = (file.to_owned(), self.part_size(0));
            let begin = varve_runtime::spawn_blocking(move || -> std::io::Result<_> {
                let size = std::fs::metadata(&name)?.len();
                let bytes = if size <= small { Some(std::fs::read(&name)?) } else { None };
                Ok((size, bytes))
            });
            let (size, bytes) = begin.await.map_err(Into::into).flatten().map_err(local)?;
            if let Some(bytes) = bytes {
                let size = bytes.len() as u64;
                self.put_in_class(path, Bytes::from(bytes)).await?;
                return Ok(size);
            }
            self.put_parts(path, size, &|| read_parts(file, self.part_size(size))).await?;
            Ok(size)
        })
    }

    /// Returns the size of the parts in which an object of `size` bytes is uploaded.
    pub(crate) fn part_size(&self, size: u64) -> u64 {
        // S3 accepts at most 10,000 parts.
        self.0.config.part_size.0.max(MIN_PART).max(size.div_ceil(9_000))
    }

    /// Uploads an object of `size` bytes in several parts. Each attempt calls `parts` again.
    pub(crate) async fn put_parts<'a>(
        &self,
        path: &ObjectPath,
        size: u64,
        parts: &(dyn Fn() -> Parts<'a> + Sync),
    ) -> Result<()> {
        let config = &self.0.config;
        let upload = |_| async move {
            let timeout = config.timeout(0);
            let options = storage_class::attributes(config).into();
            let start = self.0.retrying.put_multipart_opts(path.inner(), options);
            let started = within(timeout, start).await?;
            let mut upload = AbortOnDrop { upload: Some(started), path: path.clone(), timeout };
            upload
                .send(parts(), config.timeout(self.part_size(size) * PARTS_IN_FLIGHT as u64))
                .await?;
            upload.upload = None;
            Ok(())
        };
        self.run("upload", path, config.timeout(size), upload).await?;
        self.record_bytes("upload", size);
        Ok(())
    }
}

/// The consecutive parts of an object.
type Parts<'a> = BoxStream<'a, object_store::Result<Bytes>>;

/// Reads `file` in parts of `part` bytes.
fn read_parts(file: &Path, part: u64) -> Parts<'_> {
    let read = move |mut reader: tokio::fs::File| async move {
        let mut buffer = Vec::with_capacity(part as usize);
        let length = (&mut reader).take(part).read_to_end(&mut buffer).await?;
        Ok::<_, std::io::Error>((length > 0).then(|| (Bytes::from(buffer), reader)))
    };
    let parts = stream::once(tokio::fs::File::open(file))
        .map_ok(move |reader| stream::try_unfold(reader, read));
    let local =
        |source| object_store::Error::Generic { store: "local file", source: Box::new(source) };
    parts.try_flatten().map_err(local).boxed()
}

/// An unfinished multipart upload. Its parts are stored and billed until it is aborted.
struct AbortOnDrop {
    upload: Option<Box<dyn MultipartUpload>>,
    path: ObjectPath,
    /// Timeout for the abort request.
    timeout: Duration,
}

impl AbortOnDrop {
    /// Sends `parts` and completes the upload.
    async fn send(&mut self, mut parts: Parts<'_>, timeout: Duration) -> object_store::Result<()> {
        let Some(upload) = &mut self.upload else { return Ok(()) };
        let mut sending = JoinSet::new();
        loop {
            if sending.len() == PARTS_IN_FLIGHT {
                sending.join_next().await.transpose()?.transpose()?;
            }
            let Some(part) = parts.try_next().await? else { break };
            sending.spawn(within(timeout, upload.put_part(part.into())));
        }
        while let Some(result) = sending.join_next().await {
            result??;
        }
        within(timeout, upload.complete()).await.map(drop)
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        let (path, timeout) = (self.path.clone(), self.timeout);
        let runtime = tokio::runtime::Handle::try_current();
        let (Some(mut upload), Ok(runtime)) = (self.upload.take(), runtime) else { return };
        runtime.spawn(async move {
            if let Err(error) = within(timeout, upload.abort()).await {
                let error = describe(&error, 1);
                tracing::warn!(%error, %path, "failed to abort multipart upload");
            }
        });
    }
}
