//! Stores the list of the users to whom credentials belong, so that a restarted or new process still
//! attributes the writes with a removed credential to their user.
//!
//! The data directory has a copy, which is available at startup and during a bucket outage.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use varve_auth::Authenticator;
use varve_bucket::{Bucket, paths};
use varve_config::Config;
use varve_disk::{RealDisk, read_file, write_private_file_atomic};
use varve_runtime::spawn_blocking;

use super::SharedDeps;
use crate::cli::Failure;

const MAX_BYTES: u64 = 16 << 20;
/// Interval between checks for a changed list, and between retries.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

fn file(config: &Config) -> PathBuf {
    config.data_dir.join("credential-owners.json")
}

/// Loads the copy in the data directory, if there is one.
pub(super) fn load(users: &Authenticator, config: &Config) {
    let saved = read_file(&RealDisk, &file(config), MAX_BYTES).unwrap_or_default();
    users.merge_credential_owners(&saved);
}

/// Spawns the task that merges the list with the bucket's, and saves each change.
pub(super) fn spawn(shared: &SharedDeps) {
    let (access, bucket) = (shared.access.clone(), shared.bucket.clone());
    let Some(users) = access.authenticator().map(Arc::clone) else { return };
    let path = file(&shared.config);
    varve_runtime::spawn(async move {
        let (mut on_disk, mut in_bucket) = (Vec::new(), Vec::new());
        loop {
            if access.users().is_some() {
                let list = users.merge_credential_owners(&[]);
                if list != on_disk {
                    record(&mut on_disk, save(path.clone(), list.clone()).await);
                }
                if list != in_bucket {
                    record(&mut in_bucket, exchange(&users, &bucket).await);
                }
            }
            tokio::time::sleep(SAVE_INTERVAL).await;
        }
    });
}

fn record(saved: &mut Vec<u8>, result: Result<Vec<u8>, Failure>) {
    match result {
        Ok(list) => *saved = list,
        Err(error) => tracing::debug!(%error, "failed to save the credential owners, retrying"),
    }
}

async fn save(path: PathBuf, list: Vec<u8>) -> Result<Vec<u8>, Failure> {
    let write = move || write_private_file_atomic(&RealDisk, &path, &list).map(|()| list);
    Ok(spawn_blocking(write).await??)
}

/// Merges the bucket's list into this process's list, and stores the result. A concurrent write can
/// undo that, until the list changes on the next day.
async fn exchange(users: &Authenticator, bucket: &Bucket) -> Result<Vec<u8>, Failure> {
    let path = paths::credential_owners();
    let stored = match bucket.get(&path, MAX_BYTES).await {
        Err(error) if error.is_not_found() => Default::default(),
        result => result?,
    };
    let list = users.merge_credential_owners(&stored);
    if list != stored {
        bucket.put(&path, list.clone().into()).await?;
    }
    Ok(list)
}
