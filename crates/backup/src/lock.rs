//! Keeps pruning from deleting the files that a running backup has copied or relies on.
//!
//! Each operation first writes its own lock and then lists the others, so at least one of two
//! concurrent operations finds the other. This needs no conditional write. A lock expires unless its
//! owner renews it, because the owner may have been killed.

use std::convert::Infallible;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use varve_bucket::ObjectPath;

use crate::backup::dir;
use crate::{Backup, Result};

/// Time after its last renewal at which a lock expires, in milliseconds. Its owner relies on it for
/// half of this time, which allows for clock skew.
const LIFETIME_MS: i64 = 600_000;
/// Interval between renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// The operation that holds a lock.
#[derive(Clone, Copy)]
pub(crate) enum Operation {
    Create,
    Prune,
}

impl Operation {
    fn dir(self) -> ObjectPath {
        dir("locks").join(match self {
            Self::Create => "create",
            Self::Prune => "prune",
        })
    }
}

/// The lock of one operation.
pub(crate) struct Lock<'a> {
    backup: &'a Backup,
    path: ObjectPath,
    valid_until_ms: AtomicI64,
}

impl Lock<'_> {
    /// Returns whether other operations have respected the lock since it was acquired.
    pub(crate) fn is_valid(&self) -> bool {
        self.backup.clock.now_ms() < self.valid_until_ms.load(Ordering::Relaxed)
    }

    async fn renew(&self) -> Result<()> {
        let now_ms = self.backup.clock.now_ms();
        self.backup.bucket.put(&self.path, (now_ms + LIFETIME_MS).to_string().into()).await?;
        if self.is_valid() {
            self.valid_until_ms.store(now_ms + LIFETIME_MS / 2, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn renew_periodically(&self) -> Infallible {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            if let Err(error) = self.renew().await {
                tracing::warn!(%error, "failed to renew the lock of the backup");
            }
        }
    }
}

impl Backup {
    /// Runs `work` while holding a lock for `operation`.
    pub(crate) async fn with_lock<T>(
        &self,
        operation: Operation,
        work: impl AsyncFnOnce(&Lock<'_>) -> Result<T>,
    ) -> Result<T> {
        let path = operation.dir().join(&self.new_id().to_string());
        let lock = Lock {
            backup: self,
            path,
            valid_until_ms: (self.clock.now_ms() + LIFETIME_MS / 2).into(),
        };
        lock.renew().await?;
        let result = tokio::select! {
            result = work(&lock) => result,
            never = lock.renew_periodically() => match never {},
        };
        if let Err(error) = self.bucket.delete_unchecked(&lock.path).await {
            tracing::warn!(%error, "failed to remove the lock of the backup");
        }
        result
    }

    /// Returns whether a process holds a lock for `operation`. Removes the expired locks.
    pub(crate) async fn is_running(&self, operation: Operation) -> Result<bool> {
        for object in self.bucket.list_dir(&operation.dir()).await?.objects {
            let text = match self.bucket.get(&object.path, object.size.max(32)).await {
                Err(error) if error.is_not_found() => continue,
                text => text?,
            };
            if String::from_utf8_lossy(&text)
                .parse()
                .is_ok_and(|expiry_ms: i64| self.clock.now_ms() < expiry_ms)
            {
                return Ok(true);
            }
            self.bucket.delete_unchecked(&object.path).await?;
        }
        Ok(false)
    }
}
