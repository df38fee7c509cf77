//! Where blocks of Prometheus' format lie: a local folder, or a bucket.
//!
//! A folder is used as it is: the bucket of a local path would leave traces
//! there, which Prometheus does not know.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use prometheus::Registry;
use tokio::runtime::Handle;
use varve_bucket::{Bucket, BucketConfig, BucketError, ObjectPath};
use varve_tsdb::block::{BlockFiles, LocalFiles, META_JSON};

use crate::error::Result;
use crate::scratch::Folder;
use crate::{ExchangeError, Scratch};

/// What follows the name of a block that is being written.
const UNFINISHED: &str = ".tmp-for-creation";
/// The file of deletions.
const TOMBSTONES: &str = "tombstones";
/// The most bytes of a `meta.json`.
const MAX_JSON: u64 = 64 << 20;

/// A place with blocks; paths in it have `/` between their parts.
#[derive(Clone, Debug)]
pub enum Place {
    /// A local folder.
    Folder(PathBuf),
    /// A bucket.
    Bucket(Bucket),
}

impl Place {
    /// Opens a path, or the URL of a bucket as `bucket.url` takes it.
    ///
    /// # Errors
    /// When there is no such folder, or the URL is none.
    pub fn open(place: &str, config: &BucketConfig) -> Result<Self> {
        let path = place.strip_prefix("file://").unwrap_or(place);
        if path.contains("://") {
            return Ok(Self::Bucket(Bucket::open(place, config, &Registry::new())?));
        }
        if !Path::new(path).is_dir() {
            let detail = "there is no such folder".to_owned();
            return Err(ExchangeError::Place { place: place.to_owned(), detail });
        }
        Ok(Self::Folder(path.into()))
    }

    /// Names of the folders in a folder, in order.
    pub(crate) async fn folders(&self, path: &str) -> Result<Vec<String>> {
        let mut names = match self {
            Self::Bucket(bucket) => bucket.list_folder(&object(path)).await?.folders,
            Self::Folder(root) => {
                let folder = root.join(path);
                let list = || -> io::Result<Vec<String>> {
                    let mut names = Vec::new();
                    for entry in std::fs::read_dir(&folder)? {
                        let entry = entry?;
                        if entry.path().is_dir() {
                            names.extend(entry.file_name().into_string());
                        }
                    }
                    Ok(names)
                };
                list().map_err(ExchangeError::io("list", &folder))?
            }
        };
        names.sort();
        Ok(names)
    }

    /// A small file; `None` when it is not there.
    pub(crate) async fn get(&self, path: &str) -> Result<Option<Vec<u8>>> {
        match self {
            Self::Bucket(bucket) => match bucket.get(&object(path), MAX_JSON).await {
                Ok(bytes) => Ok(Some(bytes.into())),
                Err(error) if error.is_not_found() => Ok(None),
                Err(error) => Err(error.into()),
            },
            Self::Folder(root) => match std::fs::read(root.join(path)) {
                Ok(bytes) => Ok(Some(bytes)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(ExchangeError::io("read", &root.join(path))(error)),
            },
        }
    }

    /// Where a block is written that is to lie here: beside it under a name that
    /// Prometheus clears away, if it is left, or in the scratch folder.
    pub(crate) fn begin(&self, id: &str, scratch: &Scratch) -> Result<Folder> {
        match self {
            Self::Bucket(_) => scratch.folder(),
            Self::Folder(root) => Folder::create(root.join(format!("{id}{UNFINISHED}"))),
        }
    }

    /// Puts a written block into its place. It is durable when this returns, and
    /// there as a whole or not at all. Blocks the thread.
    pub(crate) fn finish(&self, block: Folder, id: &str, runtime: &Handle) -> Result<()> {
        let files = files(block.path())?;
        match self {
            Self::Bucket(bucket) => {
                // Thanos knows a block by its meta.json, and no tombstones.
                for name in files.iter().filter(|name| *name != TOMBSTONES) {
                    let path = object(&format!("{id}/{name}"));
                    runtime.block_on(bucket.put_file(&path, &block.path().join(name)))?;
                }
            }
            Self::Folder(root) => {
                let synced = files.iter().map(String::as_str).chain(["chunks", ""]);
                for name in synced {
                    sync(&block.path().join(name))?;
                }
                let path = root.join(id);
                std::fs::rename(block.path(), &path)
                    .map_err(ExchangeError::io("rename to", &path))?;
                sync(root)?;
            }
        }
        Ok(())
    }

    /// The files of the block in a folder, for a thread that may block.
    pub(crate) fn block(&self, path: &str) -> Box<dyn BlockFiles> {
        match self {
            Self::Folder(root) => Box::new(LocalFiles::new(root.join(path))),
            Self::Bucket(bucket) => {
                let (bucket, folder) = (bucket.clone(), path.to_owned());
                Box::new(BucketFiles { bucket, folder, runtime: Handle::current() })
            }
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => path.display().fmt(f),
            Self::Bucket(bucket) => f.write_str(bucket.url()),
        }
    }
}

/// The files of a written block; `meta.json` is the last.
fn files(block: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for (folder, prefix) in [(block.join("chunks"), "chunks/"), (block.to_owned(), "")] {
        for entry in std::fs::read_dir(&folder).map_err(ExchangeError::io("list", &folder))? {
            let entry = entry.map_err(ExchangeError::io("list", &folder))?;
            if entry.path().is_file() {
                names.push(format!("{prefix}{}", entry.file_name().to_string_lossy()));
            }
        }
    }
    names.sort_by_key(|name| (name == META_JSON, name.clone()));
    Ok(names)
}

fn sync(path: &Path) -> Result<()> {
    let synced = std::fs::File::open(path).and_then(|file| file.sync_all());
    synced.map_err(ExchangeError::io("sync", path))
}

fn object(path: &str) -> ObjectPath {
    ObjectPath::from_parts(path.split('/').filter(|part| !part.is_empty()))
}

/// The files of a block in a bucket.
struct BucketFiles {
    bucket: Bucket,
    folder: String,
    runtime: Handle,
}

impl BucketFiles {
    fn path(&self, file: &str) -> ObjectPath {
        object(&format!("{}/{file}", self.folder))
    }
}

impl BlockFiles for BucketFiles {
    fn size(&self, file: &str) -> io::Result<u64> {
        let info = self.runtime.block_on(self.bucket.head(&self.path(file)));
        Ok(info.map_err(failed)?.size)
    }

    fn read(&self, file: &str, range: Range<u64>) -> io::Result<Vec<u8>> {
        let path = self.path(file);
        let bytes = self.runtime.block_on(self.bucket.get_range(&path, range));
        Ok(bytes.map_err(failed)?.into())
    }
}

fn failed(error: BucketError) -> io::Error {
    match error.is_not_found() {
        true => io::Error::new(io::ErrorKind::NotFound, error),
        false => io::Error::other(error),
    }
}
