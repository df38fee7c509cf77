//! The local copy of the selectors that are not in the bucket yet.
//!
//! The file preserves them if the process is killed, or restarts during a bucket outage. It exists
//! only while selectors are pending.

use std::path::Path;
use std::{fs, io};

use super::log::SelectorLog;

/// The pending selectors by tenant name.
pub(super) type PendingLogs = Vec<(String, SelectorLog)>;

/// Returns the saved selectors, which are empty if the file does not exist.
pub(super) fn read(path: &Path) -> io::Result<PendingLogs> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

/// Replaces the file, or removes it if `logs` is empty.
pub(super) fn write(path: &Path, logs: &PendingLogs) -> io::Result<()> {
    if logs.is_empty() {
        return match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        };
    }
    let temporary = path.with_extension("tmp");
    fs::write(&temporary, serde_json::to_vec(logs)?)?;
    // An empty file after a power loss would restart the observation of all tenants.
    fs::File::open(&temporary)?.sync_all()?;
    fs::rename(temporary, path)
}
