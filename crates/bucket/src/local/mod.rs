//! An object store backed by a local directory on a [`Disk`](varve_disk::Disk).
//!
//! An object is written to a scratch file, synced, and then given its final name, which is also
//! synced. Writes are therefore atomic. An object is durable once its write has returned or any
//! process has read it in full. Any number of processes may use the same directory concurrently.

mod list;
mod root_dir;
mod scratch;
mod secrets;
#[cfg(test)]
mod tests;
mod upload;

use std::fmt;
use std::path::Path as FilePath;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use object_store::path::Path;
use object_store::{
    CopyMode, CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult,
    MultipartUpload, ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload,
    PutResult, Result,
};
use varve_disk::{Disk, DiskFile};
use varve_runtime::spawn_blocking;

use root_dir::{RootDir, generic};

/// Maximum number of bytes per file read.
const READ_BYTES: u64 = 4 << 20;
/// Maximum number of concurrent deletes per delete stream.
const DELETES_IN_FLIGHT: usize = 8;

/// An object store in a local directory. Clones share their state.
#[derive(Clone)]
pub(crate) struct LocalStore(Arc<RootDir>);

impl LocalStore {
    /// Opens the store, creating the directory if necessary, and removes scratch files left by
    /// processes that have exited. Performs blocking I/O.
    pub(crate) fn open(disk: Arc<dyn Disk>, root: &FilePath) -> std::io::Result<Self> {
        Ok(Self(Arc::new(RootDir::open(disk, root)?)))
    }

    /// Runs file I/O on a blocking thread.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&RootDir) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let root = Arc::clone(&self.0);
        spawn_blocking(move || work(&root)).await?
    }
}

fn put_result() -> PutResult {
    PutResult { e_tag: None, version: None, extensions: Default::default() }
}

#[async_trait]
impl ObjectStore for LocalStore {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let replace = match options.mode {
            PutMode::Overwrite => true,
            PutMode::Create => false,
            PutMode::Update(_) => return Err(self.not_implemented("put_opts with PutMode::Update")),
        };
        if !options.attributes.is_empty() {
            return Err(self.not_implemented("put_opts with attributes"));
        }
        let location = location.clone();
        self.run(move |root| {
            let target = root.file(&location)?;
            let scratch = root.scratch()?;
            let parts: Vec<&[u8]> = payload.iter().map(Bytes::as_ref).collect();
            scratch.write(0, &parts)?;
            scratch.publish(root, &target, replace)
        })
        .await?;
        Ok(put_result())
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        if !options.attributes.is_empty() {
            return Err(self.not_implemented("put_multipart_opts with attributes"));
        }
        let location = location.clone();
        let begun = self.run(move |root| Ok((root.file(&location)?, root.scratch()?)));
        let (target, scratch) = begun.await?;
        Ok(Box::new(upload::Upload::new(self.clone(), target, scratch)))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let location = location.clone();
        let (first, result) = self.run(move |root| get(root, location, &options)).await?;
        let Some((file, bytes)) = first else { return Ok(result) };
        let begun = result.range.start + bytes.len() as u64;
        let end = result.range.end;
        let rest = stream::try_unfold((file, begun), move |(file, at)| async move {
            if at >= end {
                return Ok(None);
            }
            let read = move || {
                let bytes = read(&*file, at, (end - at).min(READ_BYTES))?;
                Ok::<_, Error>((bytes, file))
            };
            let (bytes, file) = spawn_blocking(read).await??;
            let next = at + bytes.len() as u64;
            Ok(Some((bytes, (file, next))))
        });
        let all = stream::once(async move { Ok(bytes) }).chain(rest);
        Ok(GetResult { payload: GetResultPayload::Stream(all.boxed()), ..result })
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |location: Result<Path>| {
            let store = store.clone();
            async move {
                let location = location?;
                let path = location.clone();
                store.run(move |root| root.remove(&path)).await?;
                Ok(location)
            }
        };
        locations.map(delete).buffered(DELETES_IN_FLIGHT).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        list::list(self.clone(), prefix.cloned().unwrap_or_default())
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let prefix = prefix.cloned().unwrap_or_default();
        let level = self.run(move |root| root.level(&prefix)).await?;
        let extensions = Default::default();
        Ok(ListResult { common_prefixes: level.dirs, objects: level.objects, extensions })
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let replace = match options.mode {
            CopyMode::Overwrite => true,
            CopyMode::Create => false,
        };
        let (from, to) = (from.clone(), to.clone());
        self.run(move |root| {
            let (source, target) = (root.file(&from)?, root.file(&to)?);
            // Objects are immutable, so two names can be hard links to the same file.
            root.scratch_of(&source)?.publish(root, &target, replace)
        })
        .await
    }
}

/// Opens an object and reads its first bytes. A HEAD request reads no bytes.
#[allow(
    clippy::type_complexity,
    reason = "the only caller destructures the tuple into named parts"
)]
fn get(
    root: &RootDir,
    location: Path,
    options: &GetOptions,
) -> Result<(Option<(Arc<dyn DiskFile>, Bytes)>, GetResult)> {
    let path = root.file(&location)?;
    if options.range.is_none() {
        // Callers act on the content of objects that they read in full, such as manifests. Make the
        // object durable first, so that it cannot disappear in a crash after it was read.
        root.make_existing_durable(&path)?;
    }
    let (file, meta) = root.open_object(&path, location)?;
    options.check_preconditions(&meta)?;
    let all = 0..meta.size;
    let range = match &options.range {
        Some(range) => range.as_range(meta.size).map_err(generic)?,
        None => all,
    };
    let first = if options.head {
        None
    } else {
        let bytes = read(&*file, range.start, (range.end - range.start).min(READ_BYTES))?;
        Some((file, bytes))
    };
    let payload = GetResultPayload::Stream(stream::empty().boxed());
    let (attributes, extensions) = Default::default();
    Ok((first, GetResult { payload, meta, range, attributes, extensions }))
}

/// Reads exactly `len` bytes.
fn read(file: &dyn DiskFile, at: u64, len: u64) -> Result<Bytes> {
    let mut bytes = vec![0; usize::try_from(len).map_err(generic)?];
    let got = file.read_at(at, &mut bytes).map_err(generic)?;
    if got < bytes.len() {
        let detail = format!("expected {len} bytes at offset {at}, but the file ends after {got}");
        return Err(generic(detail));
    }
    Ok(bytes.into())
}

impl LocalStore {
    fn not_implemented(&self, operation: &str) -> Error {
        Error::NotImplemented { operation: operation.to_owned(), implementer: self.to_string() }
    }
}

impl fmt::Display for LocalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "directory {}", self.0.root().display())
    }
}

impl fmt::Debug for LocalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LocalStore({})", self.0.root().display())
    }
}
