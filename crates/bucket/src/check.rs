//! Checks that an object store has the features that Varve's guarantees rely on.
//!
//! Several S3-compatible servers accept a conditional create and overwrite the object anyway, and
//! some do so only under concurrency. Processes would then overwrite each other's catalog versions.
//! The module `suitability` decides when the checks run, and acts on their results.

use std::fmt;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use ulid::Ulid;

use crate::bucket::PutOutcome;
use crate::cause::is_temporary_status;
use crate::paths::{self, ObjectPath};
use crate::{Bucket, BucketError, Result};

/// Number of concurrent creates of one object. SeaweedFS 4.18 can take one to two seconds for each
/// create that has to wait for another, so more creates would delay the start of a process.
const RACERS: usize = 3;
/// Number of objects that the creates race for, all at the same time. SeaweedFS 4.09 has several
/// winners in at least 70% of all races, so it is very unlikely to pass all of them.
const RACES: usize = 12;
/// Number of objects that brief checks choose from, so that processes rarely wait for each other.
const EXISTING_OBJECTS: u8 = 8;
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
    const ALL: [Self; 4] =
        [Self::IgnoresCreate, Self::RacyCreate, Self::NoRangedReads, Self::IncompleteListing];

    /// Returns the name under which the defect is recorded in the bucket.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::IgnoresCreate => "ignores-create",
            Self::RacyCreate => "racy-create",
            Self::NoRangedReads => "no-ranged-reads",
            Self::IncompleteListing => "incomplete-listing",
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|defect| defect.name() == name)
    }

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
        let dir = paths::checks().join(&unique_name());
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
        join_all(objects.iter().map(|path| self.delete_unchecked(path))).await;
        defects
    }

    /// Tests create-if-absent with one request. If `races` is set, also runs one race.
    pub(crate) async fn check_briefly(&self, races: bool) -> Result<Option<Defect>> {
        let [random] = varve_runtime::random_bytes::<1>();
        let existing = paths::checks().join(&format!("existing-{}", random % EXISTING_OBJECTS));
        // The first create also succeeds if the object does not exist yet.
        if self.create(&existing, unique_name().into()).await? == PutOutcome::Created
            && self.create(&existing, unique_name().into()).await? == PutOutcome::Created
        {
            return Ok(Some(Defect::IgnoresCreate));
        }
        if !races {
            return Ok(None);
        }
        let path = paths::checks().join(&unique_name());
        let winners = self.race(&path).await;
        // A leftover test object is harmless.
        let _ = self.delete_unchecked(&path).await;
        Ok((winners? > 1).then_some(Defect::RacyCreate))
    }

    /// Returns `Unsuitable` if the configuration does not waive all of `defects`.
    pub fn require_suitable(&self, defects: Vec<Defect>) -> Result<()> {
        let defects = self.without_waived(defects);
        match defects.is_empty() {
            true => Ok(()),
            false => Err(BucketError::Unsuitable { url: self.url().to_owned(), defects }),
        }
    }

    pub(crate) fn without_waived(&self, mut defects: Vec<Defect>) -> Vec<Defect> {
        defects.retain(|defect| !(self.is_single_writer() && defect.allows_single_writer()));
        defects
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
        // The client reports a missing 206 like a broken connection. Conclude that it is a defect only
        // if ranged reads fail twice, while reads of the whole object succeed after each failure.
        let is_temporary = |error: &BucketError| match error {
            BucketError::Store { cause, .. } => is_temporary_status(cause),
            other => matches!(other, BucketError::Timeout { .. }),
        };
        for _ in 0..2 {
            match self.get_range(path, 3..7).await {
                Ok(bytes) if bytes == CONTENT[3..7] => return Ok(None),
                Err(error) if is_temporary(&error) => return Err(error),
                _ => {}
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

fn unique_name() -> String {
    Ulid::from_bytes(varve_runtime::random_bytes()).to_string()
}
