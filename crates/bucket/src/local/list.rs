//! Listings of a local store, one directory at a time, in name order.
//!
//! Entries that disappear during the listing are skipped, as are names that are not valid object
//! paths.

use std::collections::VecDeque;
use std::io;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::path::{Path, PathPart};
use object_store::{Error, ObjectMeta, Result};

use super::LocalStore;
use super::root_dir::{RootDir, meta, store_error};
use super::scratch::SCRATCH;

/// The objects and subdirectories directly in one directory.
#[derive(Default)]
pub(super) struct Level {
    pub(super) objects: Vec<ObjectMeta>,
    pub(super) dirs: Vec<Path>,
}

impl RootDir {
    pub(super) fn level(&self, prefix: &Path) -> Result<Level> {
        let dir = self.dir(prefix);
        let mut level = Level::default();
        let names = match self.disk().list(&dir) {
            Err(error) if is_gone(&error) => return Ok(level),
            other => other.map_err(|error| store_error(&dir, error))?,
        };
        for name in names {
            let Ok(part) = PathPart::parse(&name) else { continue };
            if name == SCRATCH && dir == self.root() {
                continue;
            }
            let location = prefix.clone().join(part);
            match self.disk().stat(&dir.join(&name)) {
                Ok(stat) if stat.is_dir => level.dirs.push(location),
                Ok(stat) => level.objects.push(meta(location, stat)),
                Err(error) if is_gone(&error) => {}
                Err(error) => return Err(store_error(&dir.join(&name), error)),
            }
        }
        Ok(level)
    }
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Lists all objects under a prefix recursively.
pub(super) fn list(store: LocalStore, prefix: Path) -> BoxStream<'static, Result<ObjectMeta>> {
    let waiting = VecDeque::from([prefix]);
    let levels = stream::try_unfold((store, waiting), |(store, mut waiting)| async move {
        let Some(prefix) = waiting.pop_front() else { return Ok::<_, Error>(None) };
        let level = store.run(move |root| root.level(&prefix)).await?;
        for dir in level.dirs.into_iter().rev() {
            waiting.push_front(dir);
        }
        let objects = stream::iter(level.objects.into_iter().map(Ok));
        Ok(Some((objects, (store, waiting))))
    });
    levels.try_flatten().boxed()
}
