//! Serializes the changes that one process makes to a group.
//!
//! Concurrent changes would not lose data. The lock makes each change see the previous one, so that
//! the size limit and the staleness markers are exact within a process.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};
use varve_bucket::paths::ObjectPath;

/// One lock per group that is being changed.
#[derive(Default)]
pub(crate) struct GroupLocks(parking_lot::Mutex<HashMap<ObjectPath, Weak<Mutex<()>>>>);

impl GroupLocks {
    /// Waits for the lock of the group in `dir`.
    pub(crate) async fn lock(&self, dir: &ObjectPath) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(dir).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(dir.clone(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}
