//! Checks that an object store has the features that Varve's guarantees rely on.
//!
//! Several S3-compatible servers accept a conditional create and overwrite the object anyway, and
//! some do so only under concurrency. Processes would then overwrite each other's catalog versions.
//! No conditional create is sent to a remote store before the store has passed this check.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use ulid::Ulid;

use crate::bucket::PutOutcome;
use crate::paths::{self, ObjectPath};
use crate::{Bucket, BucketError, Result};

/// Number of concurrent creates of one object. SeaweedFS 4.18 can take one to two seconds for each
/// create that has to wait for another, so more creates would delay the start of a process.
const RACERS: usize = 3;
/// Number of objects that the creates race for, all at the same time. SeaweedFS 4.09 has several
/// winners in at least 70% of all races, so it is very unlikely to pass all of them.
const RACES: usize = 12;
/// Interval between attempts to check a bucket that is unreachable or read-only.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const CONTENT: Bytes = Bytes::from_static(b"0123456789");

/// A required feature that an object store lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A conditional create replaces an existing object.
    IgnoresCreate,
    /// Several concurrent conditional creates of one object succeed.
    RacyCreate,
    /// A request for part of an object fails or returns other bytes.
    NoRangedReads,
    /// A listing omits an object that has been written.
    IncompleteListing,
}

impl Defect {
    /// Returns whether the store is usable despite this defect if only one process writes to it.
    pub fn allows_single_writer(self) -> bool {
        matches!(self, Self::IgnoresCreate | Self::RacyCreate)
    }
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IgnoresCreate => {
                "it ignores create-if-absent (If-None-Match: *) and overwrites the existing object"
            }
            Self::RacyCreate => {
                "several concurrent create-if-absent requests (If-None-Match: *) for one object \
                 succeed"
            }
            Self::NoRangedReads => {
                "it does not return the requested part of an object with status 206 (ranged reads)"
            }
            Self::IncompleteListing => "its listings omit objects that were written",
        })
    }
}

impl Bucket {
    /// Tests the store with about 60 small requests, and returns its defects. The test objects are
    /// deleted afterward.
    ///
    /// # Errors
    /// Fails if the bucket is unreachable or not writable. Its suitability is then unknown.
    pub async fn check(&self) -> Result<Vec<Defect>> {
        let dir = paths::checks()
            .join(&Ulid::from(u128::from_le_bytes(varve_runtime::random_bytes())).to_string());
        let objects: Vec<_> = (0..=RACES).map(|number| dir.join(&number.to_string())).collect();
        // Test the storage class now, because the first block is uploaded hours later.
        self.put_in_class(&objects[0], CONTENT).await?;
        let defects = async {
            let ranges = self.check_ranges(&objects[0]).await?;
            let listing = self.check_listing(&dir, &objects[0]).await?;
            let creates = self.check_creates(&objects[0], &objects[1..]).await?;
            Ok([creates, ranges, listing].into_iter().flatten().collect())
        };
        let defects = defects.await;
        join_all(objects.iter().map(|path| self.delete(path))).await;
        defects
    }

    /// Checks a remote store once per process. Concurrent callers share the check, and it continues
    /// if they are canceled.
    ///
    /// # Errors
    /// Returns `Unsuitable` if the store has a defect that the configuration does not waive. Any
    /// other error is temporary, and the next call checks again.
    pub async fn verify(&self) -> Result<()> {
        let Some(remote) = &self.0.remote else { return Ok(()) };
        let defects = match remote.defects.get() {
            Some(defects) => defects.clone(),
            None => {
                let (bucket, remote) = (self.clone(), remote.clone());
                let check =
                    async move { remote.defects.get_or_try_init(|| bucket.check()).await.cloned() };
                let failed = |error| BucketError::task_failed(&paths::checks(), error);
                tokio::spawn(check).await.map_err(failed)??
            }
        };
        self.require_suitable(defects)
    }

    /// Returns the error of [`Bucket::verify`] once the store has turned out to be unsuitable. Never
    /// returns for a suitable store. Keeps trying while the bucket is unreachable or read-only.
    pub async fn wait_until_unsuitable(self) -> BucketError {
        loop {
            match self.verify().await {
                Ok(()) => return std::future::pending().await,
                Err(error @ BucketError::Unsuitable { .. }) => return error,
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Returns `Unsuitable` if the configuration does not waive all of `defects`.
    pub fn require_suitable(&self, mut defects: Vec<Defect>) -> Result<()> {
        defects.retain(|defect| !(self.0.config.single_writer && defect.allows_single_writer()));
        match defects.is_empty() {
            true => Ok(()),
            false => Err(BucketError::Unsuitable { url: self.url().to_owned(), defects }),
        }
    }

    async fn check_creates(
        &self,
        existing: &ObjectPath,
        new: &[ObjectPath],
    ) -> Result<Option<Defect>> {
        if self.create(existing, "overwritten".into()).await? == PutOutcome::Created {
            return Ok(Some(Defect::IgnoresCreate));
        }
        let winners = try_join_all(new.iter().map(|path| self.race(path))).await?;
        Ok(winners.iter().any(|count| *count > 1).then_some(Defect::RacyCreate))
    }

    /// Sends concurrent creates of one object, and returns how many of them succeeded.
    async fn race(&self, path: &ObjectPath) -> Result<usize> {
        let racers = (0..RACERS).map(|racer| self.create(path, racer.to_string().into()));
        let outcomes = try_join_all(racers).await?;
        Ok(outcomes.iter().filter(|outcome| **outcome == PutOutcome::Created).count())
    }

    async fn check_ranges(&self, path: &ObjectPath) -> Result<Option<Defect>> {
        // The client reports a missing 206 like an outage. Conclude that it is a defect only if
        // ranged reads fail twice, while reads of the whole object succeed after each failure.
        for _ in 0..2 {
            if self.get_range(path, 3..7).await.is_ok_and(|bytes| bytes == CONTENT[3..7]) {
                return Ok(None);
            }
            self.get(path, CONTENT.len() as u64).await?;
        }
        Ok(Some(Defect::NoRangedReads))
    }

    async fn check_listing(&self, dir: &ObjectPath, path: &ObjectPath) -> Result<Option<Defect>> {
        let parent = self.list_dir(&paths::checks()).await?;
        let is_complete = parent.dirs.iter().any(|name| name == dir.file_name())
            && self.list(dir).await?.iter().any(|object| object.path == *path);
        Ok((!is_complete).then_some(Defect::IncompleteListing))
    }
}
