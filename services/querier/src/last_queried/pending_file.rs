//! The local copy of the selectors that are not in the bucket yet.
//!
//! The file preserves them if the process is killed, or restarts during a bucket outage. It exists
//! only while selectors are pending. Each line is the JSON of one [`PendingLogs`].

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use super::log::SelectorLog;

/// Selectors by tenant name.
pub(super) type PendingLogs = BTreeMap<String, SelectorLog>;

/// A change of the file.
pub(super) enum Update {
    /// The selectors that were recorded since the last update.
    Append(PendingLogs),
    /// All pending selectors.
    Replace(PendingLogs),
}

/// Returns the saved selectors, which are empty if the file does not exist.
pub(super) fn read(path: &Path) -> io::Result<PendingLogs> {
    let mut logs = PendingLogs::new();
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(logs),
        bytes => bytes?,
    };
    // A crash during an append leaves an unfinished last line.
    for line in bytes.split_inclusive(|&byte| byte == b'\n').filter(|line| line.ends_with(b"\n")) {
        for (tenant, log) in serde_json::from_slice::<PendingLogs>(line)? {
            logs.entry(tenant).or_insert_with(|| SelectorLog::new(i64::MAX)).merge(log);
        }
    }
    Ok(logs)
}

/// Applies `update`. After an error, the next update must replace the file.
pub(super) fn write(path: &Path, update: &Update) -> io::Result<()> {
    match update {
        Update::Append(logs) if logs.is_empty() => Ok(()),
        Update::Append(logs) => {
            write_line(File::options().create(true).append(true).open(path)?, logs)
        }
        Update::Replace(logs) if logs.is_empty() => match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        },
        Update::Replace(logs) => {
            let temporary = path.with_extension("tmp");
            write_line(File::create(&temporary)?, logs)?;
            fs::rename(temporary, path)
        }
    }
}

fn write_line(mut file: File, logs: &PendingLogs) -> io::Result<()> {
    let mut line = serde_json::to_vec(logs)?;
    line.push(b'\n');
    file.write_all(&line)?;
    file.sync_data()
}
