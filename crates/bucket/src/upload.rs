//! Uploads local files: small files in one request, and large files as multipart uploads.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use object_store::MultipartUpload;
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;

use crate::cause::describe;
use crate::paths::ObjectPath;
use crate::retry::within;
use crate::{Bucket, BucketError, Result, storage_class};

/// Maximum number of parts in flight. Together with the part size, it bounds an upload's memory.
const PARTS_IN_FLIGHT: usize = 4;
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
            let (name, config) = (file.to_owned(), &self.0.config);
            let small = config.part_size.0.max(MIN_PART);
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
            // S3 accepts at most 10,000 parts.
            let part = small.max(size.div_ceil(9_000));
            let upload = |_| async move {
                let timeout = config.timeout(0);
                let options = storage_class::attributes(config).into();
                let start = self.0.retrying.put_multipart_opts(path.inner(), options);
                let started = within(timeout, start).await?;
                let mut upload = AbortOnDrop { upload: Some(started), path: path.clone(), timeout };
                let sent =
                    upload.send(file, part, config.timeout(part * PARTS_IN_FLIGHT as u64)).await?;
                upload.upload = None;
                Ok(sent)
            };
            let sent = self.run("upload", path, config.timeout(size), upload).await?;
            self.record_bytes("upload", sent);
            Ok(sent)
        })
    }
}

/// An unfinished multipart upload. Its parts are stored and billed until it is aborted.
struct AbortOnDrop {
    upload: Option<Box<dyn MultipartUpload>>,
    path: ObjectPath,
    /// Timeout for the abort request.
    timeout: Duration,
}

impl AbortOnDrop {
    /// Sends `file` in parts of `part` bytes and completes the upload. Returns the file's size.
    async fn send(
        &mut self,
        file: &Path,
        part: u64,
        timeout: Duration,
    ) -> object_store::Result<u64> {
        let local = |source: std::io::Error| object_store::Error::Generic {
            store: "local file",
            source: Box::new(source),
        };
        let Some(upload) = &mut self.upload else { return Ok(0) };
        let mut reader = tokio::fs::File::open(file).await.map_err(local)?;
        let (mut parts, mut sent) = (JoinSet::new(), 0);
        loop {
            if parts.len() == PARTS_IN_FLIGHT {
                parts.join_next().await.transpose()?.transpose()?;
            }
            let mut buffer = Vec::with_capacity(part as usize);
            if (&mut reader).take(part).read_to_end(&mut buffer).await.map_err(local)? == 0 {
                break;
            }
            sent += buffer.len() as u64;
            parts.spawn(within(timeout, upload.put_part(buffer.into())));
        }
        while let Some(result) = parts.join_next().await {
            result??;
        }
        within(timeout, upload.complete()).await?;
        Ok(sent)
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
