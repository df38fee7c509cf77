//! The health of a bucket: the outcome of its latest requests, and of a probe
//! once a minute while there are none.
//!
//! Blocks ship hours after their first sample, so without the look a wrong
//! endpoint or key would show when it is late. Nothing else depends on this:
//! what is asked of a bucket in trouble is tried all the same.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::IntGauge;
use varve_model::ErrorKind;

use crate::{Bucket, BucketConfig, BucketError, paths};

/// How often to look.
const INTERVAL: Duration = Duration::from_secs(60);

/// What stands in the way of using a bucket, for people. All processes say the same of one
/// cause, but for the error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// What is wrong with which bucket.
    pub what: String,
    /// Whom it hurts.
    pub hurts: &'static str,
    /// What helps.
    pub remedy: String,
    /// The operation that failed last, and what the store said.
    pub error: String,
}

/// What stands in the way of reads and of writes, as far as known.
#[derive(Debug, Default)]
pub(crate) struct Health(Mutex<[Option<Failed>; 2]>);

/// How an operation failed.
#[derive(Clone, Debug)]
struct Failed {
    error: String,
    /// Whether the store refuses it to the process' credentials.
    is_denied: bool,
}

impl Health {
    /// Notes how an operation ended.
    pub(crate) fn note(
        &self,
        operation: &'static str,
        error: Option<&BucketError>,
        usable: &IntGauge,
    ) {
        let writes = matches!(operation, "put" | "create" | "upload" | "delete");
        let failed = match error.map(|error| (error.kind(), error)) {
            // Says nothing: a bucket that is not there has no such object either.
            Some((ErrorKind::NotFound, _)) => return,
            None | Some((ErrorKind::Conflict, _)) => None,
            Some((_, error)) => {
                Some(Failed { error: error.to_string(), is_denied: error.is_denied() })
            }
        };
        let mut sides = self.0.lock();
        sides[usize::from(writes)] = failed;
        usable.set(i64::from(sides.iter().all(Option::is_none)));
    }

    fn trouble(&self, url: &str) -> Option<Trouble> {
        let sides = self.0.lock().clone();
        let [reads, writes] = &sides;
        let failed = writes.as_ref().or(reads.as_ref())?;
        let (what, hurts) = match reads {
            None => (
                format!("the bucket {url} can be read and not written"),
                "nothing ships, so disks fill; blocks are neither compacted nor deleted",
            ),
            Some(_) => (
                format!("the bucket {url} cannot be used"),
                "queries that need blocks may fail until it is back; writes go on while disks have room",
            ),
        };
        let remedy = match failed.is_denied {
            true => format!(
                "renew its key if that has expired, else allow it {}",
                rights(url, reads.is_some())
            ),
            false => {
                "see that it is there, and that its key is valid and may read and write".into()
            }
        };
        Some(Trouble { what, hurts, remedy, error: failed.error.clone() })
    }
}

/// What a provider calls the right to write, or to read and write.
fn rights(url: &str, reads: bool) -> &'static str {
    match (url.split("://").next().unwrap_or_default(), reads) {
        ("s3" | "s3a", false) => "s3:PutObject and s3:DeleteObject",
        ("s3" | "s3a", true) => "s3:ListBucket, s3:GetObject, s3:PutObject and s3:DeleteObject",
        ("gs", false) => "storage.objects.create and storage.objects.delete",
        ("gs", true) => "storage.objects.list, .get, .create and .delete",
        ("az" | "azure" | "abfs" | "abfss", _) => "the role Storage Blob Data Contributor",
        (_, false) => "to create, replace and delete objects",
        (_, true) => "to list, read, create, replace and delete objects",
    }
}

impl Bucket {
    /// What stands in the way of using it; `None` when nothing does, as far as
    /// known.
    pub fn trouble(&self) -> Option<Trouble> {
        self.0.health.trouble(&self.0.url)
    }

    /// Looks whether it can be read (and written) at once and every minute; warns for as
    /// long as it cannot. Never ends.
    pub async fn watch(self, writes: bool) {
        // At once: who waits for retries is told late.
        let config = BucketConfig { max_retries: 0, ..self.0.config.clone() };
        let (plain, health) = (Arc::clone(&self.0.plain), Arc::clone(&self.0.health));
        let once = Self(Arc::new(crate::bucket::Inner {
            patient: Arc::clone(&plain),
            plain,
            config,
            metrics: self.0.metrics.clone(),
            health,
            url: self.0.url.clone(),
        }));
        let mut warned = false;
        loop {
            let _ = once.list_folder(&paths::probe()).await;
            if writes {
                let path = paths::probe().join("written");
                let _ = once.put(&path, Bytes::from_static(b"varve")).await;
            }
            match self.trouble() {
                Some(Trouble { what, error, .. }) => tracing::warn!(error, "{what}"),
                None if warned => tracing::info!(bucket = self.url(), "the bucket can be used"),
                None => {}
            }
            warned = self.trouble().is_some();
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
