//! The source of an import or the destination of an export: a local directory or a bucket.
//!
//! Local directories are accessed directly. Opening one as a bucket would leave files in it that
//! Prometheus does not recognize.

use std::fmt;
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use prometheus::Registry;
use tokio::runtime::Handle;
use varve_bucket::{Bucket, BucketConfig, BucketError, ObjectPath, paths};
use varve_model::TenantId;
use varve_runtime::hide_password;
use varve_tsdb::block::{BlockFiles, LocalFiles, META_JSON};

use crate::error::Result;
use crate::scratch::TempDir;
use crate::{MigrateError, Scratch};

/// Suffix of the directory of a block that is still being written.
const TEMP_SUFFIX: &str = ".tmp-for-creation";
/// Name of the tombstones file.
const TOMBSTONES: &str = "tombstones";
/// Maximum size of a `meta.json`.
const MAX_META_BYTES: u64 = 64 << 20;
/// Size of each request of a download.
const DOWNLOAD_BYTES: u64 = 16 << 20;

/// A directory or bucket that contains TSDB blocks or Parquet files. Paths are separated by `/`.
#[derive(Clone, Debug)]
pub enum Location {
    /// A local directory.
    Dir(PathBuf),
    /// An object storage bucket.
    Bucket(Bucket),
}

impl Location {
    /// Opens a local path, or a bucket URL in the format of `bucket.url`.
    ///
    /// # Errors
    /// Fails if the directory does not exist or the URL is invalid.
    pub fn open(location: &str, config: &BucketConfig) -> Result<Self> {
        let path = location.strip_prefix("file://").unwrap_or(location);
        if path.contains("://") {
            return Ok(Self::Bucket(Bucket::open(location, config, &Registry::new())?));
        }
        if !Path::new(path).is_dir() {
            let detail = "no such directory".to_owned();
            return Err(MigrateError::Location { location: hide_password(location), detail });
        }
        Ok(Self::Dir(path.into()))
    }

    /// Opens the destination of an export of `tenant` from `source`, and creates a missing directory.
    ///
    /// Fails if the destination is a mistyped URL, is not persistent, or is inside `source`.
    pub(crate) async fn create(
        location: &str,
        config: &BucketConfig,
        source: &Bucket,
        tenant: &TenantId,
    ) -> Result<Self> {
        let invalid = |detail: &str| {
            Err(MigrateError::Location { location: location.to_owned(), detail: detail.to_owned() })
        };
        let path = location.strip_prefix("file://").unwrap_or(location);
        if path.starts_with("memory:") {
            return invalid("a bucket in memory would be discarded when the export ends");
        }
        if is_inside(location, config, source.url(), tenant).await? {
            return invalid("the destination is inside Varve's bucket; use another path or bucket");
        }
        if !path.contains("://") {
            if path.split('/').next().is_some_and(|first| first.ends_with(':')) {
                return invalid("a bucket URL needs two slashes, as in s3://bucket/prefix");
            }
            std::fs::create_dir_all(path).map_err(MigrateError::io("create", Path::new(path)))?;
        }
        Self::open(location, config)
    }

    /// Creates or replaces `path` with the local `file`, atomically and durably. For a directory,
    /// `file` is moved and must be on the same file system. Blocks the calling thread.
    pub(crate) async fn publish(&self, file: &Path, path: &str) -> Result<()> {
        match self {
            Self::Bucket(bucket) => Ok(bucket.put_file(&object(path), file).await.map(drop)?),
            Self::Dir(root) => {
                let path = root.join(path);
                let dir = path.parent().unwrap_or(root);
                sync(file)?;
                std::fs::create_dir_all(dir).map_err(MigrateError::io("create", dir))?;
                std::fs::rename(file, &path).map_err(MigrateError::io("create", &path))?;
                sync(dir)?;
                sync(root)
            }
        }
    }

    /// Returns a local path with the content of the file `path`, or `None` if the file does not
    /// exist. An object in a bucket is downloaded to `copy`. Blocks the calling thread.
    pub(crate) async fn local_file(&self, path: &str, copy: &Path) -> Result<Option<PathBuf>> {
        let Some(size) = self.size(path).await? else { return Ok(None) };
        let bucket = match self {
            Self::Dir(root) => return Ok(Some(root.join(path))),
            Self::Bucket(bucket) => bucket,
        };
        let mut file = std::fs::File::create(copy).map_err(MigrateError::io("create", copy))?;
        for start in (0..size).step_by(DOWNLOAD_BYTES as usize) {
            let bytes =
                bucket.get_range(&object(path), start..size.min(start + DOWNLOAD_BYTES)).await?;
            file.write_all(&bytes).map_err(MigrateError::io("write", copy))?;
        }
        Ok(Some(copy.to_owned()))
    }

    /// Returns the size of a file in bytes, or `None` if it does not exist.
    pub(crate) async fn size(&self, path: &str) -> Result<Option<u64>> {
        let size = match self {
            Self::Bucket(bucket) => {
                bucket.head(&object(path)).await.map(|info| info.size).map_err(to_io_error)
            }
            Self::Dir(root) => std::fs::metadata(root.join(path)).map(|info| info.len()),
        };
        match size {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            size => size.map(Some).map_err(MigrateError::io("read", Path::new(path))),
        }
    }

    /// Returns the sorted names of the subdirectories of `path`.
    pub(crate) async fn dirs(&self, path: &str) -> Result<Vec<String>> {
        let mut names = match self {
            Self::Bucket(bucket) => bucket.list_dir(&object(path)).await?.dirs,
            Self::Dir(root) => {
                let dir = root.join(path);
                let list = || -> io::Result<Vec<String>> {
                    let mut names = Vec::new();
                    for entry in std::fs::read_dir(&dir)? {
                        let entry = entry?;
                        if entry.path().is_dir() {
                            names.extend(entry.file_name().into_string());
                        }
                    }
                    Ok(names)
                };
                list().map_err(MigrateError::io("list", &dir))?
            }
        };
        names.sort();
        Ok(names)
    }

    /// Reads a small file, or returns `None` if it does not exist.
    pub(crate) async fn get(&self, path: &str) -> Result<Option<Vec<u8>>> {
        match self {
            Self::Bucket(bucket) => match bucket.get(&object(path), MAX_META_BYTES).await {
                Ok(bytes) => Ok(Some(bytes.into())),
                Err(error) if error.is_not_found() => Ok(None),
                Err(error) => Err(error.into()),
            },
            Self::Dir(root) => match std::fs::read(root.join(path)) {
                Ok(bytes) => Ok(Some(bytes)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(MigrateError::io("read", &root.join(path))(error)),
            },
        }
    }

    /// Creates the directory in which a new block is written.
    ///
    /// If the destination is a bucket, the directory is created in `scratch`. Otherwise, it is a
    /// temporary directory inside the destination, which Prometheus removes if it is left behind.
    pub(crate) fn begin(&self, id: &str, scratch: &Scratch) -> Result<TempDir> {
        match self {
            Self::Bucket(_) => scratch.create_dir(),
            Self::Dir(root) => TempDir::create(root.join(format!("{id}{TEMP_SUFFIX}"))),
        }
    }

    /// Publishes a written block atomically and durably. Blocks the calling thread.
    pub(crate) fn finish(&self, block: TempDir, id: &str, runtime: &Handle) -> Result<()> {
        let files = files(block.path())?;
        match self {
            Self::Bucket(bucket) => {
                // Upload `meta.json` last, because Thanos discovers a block by that file. Skip the
                // tombstones file, which Thanos does not use.
                for name in files.iter().filter(|name| *name != TOMBSTONES) {
                    let path = object(&format!("{id}/{name}"));
                    runtime.block_on(bucket.put_file(&path, &block.path().join(name)))?;
                }
            }
            Self::Dir(root) => {
                let synced = files.iter().map(String::as_str).chain(["chunks", ""]);
                for name in synced {
                    sync(&block.path().join(name))?;
                }
                let path = root.join(id);
                std::fs::rename(block.path(), &path)
                    .map_err(MigrateError::io("move the block to", &path))?;
                sync(root)?;
            }
        }
        Ok(())
    }

    /// Returns the files of the block at `path`. Reading them blocks the calling thread.
    pub(crate) fn block(&self, path: &str) -> Box<dyn BlockFiles> {
        match self {
            Self::Dir(root) => Box::new(LocalFiles::new(root.join(path))),
            Self::Bucket(bucket) => {
                let (bucket, dir) = (bucket.clone(), path.to_owned());
                Box::new(BucketFiles { bucket, dir, runtime: Handle::current() })
            }
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dir(path) => path.display().fmt(f),
            Self::Bucket(bucket) => f.write_str(bucket.url()),
        }
    }
}

/// Returns whether `destination` is inside the bucket at the URL `source`, which has data of `tenant`.
///
/// URLs do not identify a server, and one server can have several endpoints. If the bucket name and
/// the prefix match, the destination's server is therefore checked for Varve's marker objects.
async fn is_inside(
    destination: &str,
    config: &BucketConfig,
    source: &str,
    tenant: &TenantId,
) -> Result<bool> {
    let Some(((scheme, path), (_, root))) = split_url(destination).zip(split_url(source)) else {
        return Ok(resolve(destination).starts_with(resolve(source)));
    };
    if !Path::new(path).starts_with(root) {
        return Ok(false);
    }
    let bucket = Bucket::open(&format!("{scheme}://{root}"), config, &Registry::new())?;
    for marker in [paths::has_cluster(), paths::has_catalog(tenant)] {
        match bucket.head(&marker).await {
            Ok(_) => return Ok(true),
            Err(error) if error.is_not_found() => {}
            Err(error) => {
                let detail = format!("failed to check that this is not Varve's bucket: {error}");
                return Err(MigrateError::Location { location: destination.to_owned(), detail });
            }
        }
    }
    Ok(false)
}

/// Splits a bucket URL into its scheme and its path. Returns `None` for a local directory.
fn split_url(location: &str) -> Option<(&str, &str)> {
    location.split_once("://").filter(|(scheme, _)| *scheme != "file")
}

/// Lists the files of a written block, with `meta.json` last.
fn files(block: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for (dir, prefix) in [(block.join("chunks"), "chunks/"), (block.to_owned(), "")] {
        for entry in std::fs::read_dir(&dir).map_err(MigrateError::io("list", &dir))? {
            let entry = entry.map_err(MigrateError::io("list", &dir))?;
            if entry.path().is_file() {
                names.push(format!("{prefix}{}", entry.file_name().to_string_lossy()));
            }
        }
    }
    names.sort_by_key(|name| (name == META_JSON, name.clone()));
    Ok(names)
}

/// Returns a bucket URL unchanged, or the absolute form of a local path without symbolic links. The
/// path does not have to exist.
pub(crate) fn resolve(location: &str) -> PathBuf {
    let path = location.strip_prefix("file://").unwrap_or(location);
    if path.contains("://") {
        return path.trim_end_matches('/').into();
    }
    let path = Path::new(".").join(path);
    let resolved = path.ancestors().find_map(|existing| {
        let rest = path.strip_prefix(existing).ok()?;
        Some(existing.canonicalize().ok()?.iter().chain(rest).collect())
    });
    resolved.unwrap_or(path)
}

fn sync(path: &Path) -> Result<()> {
    let synced = std::fs::File::open(path).and_then(|file| file.sync_all());
    synced.map_err(MigrateError::io("sync", path))
}

fn object(path: &str) -> ObjectPath {
    ObjectPath::from_parts(path.split('/').filter(|part| !part.is_empty()))
}

/// The files of a block in a bucket.
struct BucketFiles {
    bucket: Bucket,
    dir: String,
    runtime: Handle,
}

impl BucketFiles {
    fn path(&self, file: &str) -> ObjectPath {
        object(&format!("{}/{file}", self.dir))
    }
}

impl BlockFiles for BucketFiles {
    fn size(&self, file: &str) -> io::Result<u64> {
        let info = self.runtime.block_on(self.bucket.head(&self.path(file)));
        Ok(info.map_err(to_io_error)?.size)
    }

    fn read(&self, file: &str, range: Range<u64>) -> io::Result<Vec<u8>> {
        let path = self.path(file);
        let bytes = self.runtime.block_on(self.bucket.get_range(&path, range));
        Ok(bytes.map_err(to_io_error)?.into())
    }
}

fn to_io_error(error: BucketError) -> io::Error {
    match error.is_not_found() {
        true => io::Error::new(io::ErrorKind::NotFound, error),
        false => io::Error::other(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn destination_with_the_same_name_is_inside_only_on_the_same_server() {
        let (config, tenant) = (BucketConfig::default(), TenantId::anonymous());
        let check = async |destination: &str| {
            is_inside(destination, &config, "s3://lake/varve", &tenant).await.unwrap()
        };
        assert!(!check("memory://lake/varve/export").await);
        let alias = Bucket::open("memory://lake/varve", &config, &Registry::new()).unwrap();
        alias.put(&paths::has_cluster(), "varve".into()).await.unwrap();
        assert!(check("memory://lake/varve/export").await);
        assert!(!check("memory://lake/varve-export").await);
    }
}
