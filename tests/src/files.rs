//! Copies and lists directory trees.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Returns all files below `dir`.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Copies the contents of the directory `from` into `to`, which is created if necessary. Files keep
/// their modification times.
pub fn copy_dir(from: &Path, to: &Path) {
    try_copy_dir(from, to)
        .unwrap_or_else(|e| panic!("failed to copy {} to {}: {e}", from.display(), to.display()));
}

fn try_copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (metadata, target) = (entry.metadata()?, to.join(entry.file_name()));
        if metadata.is_dir() {
            try_copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), &target)?;
            File::open(&target)?.set_modified(metadata.modified()?)?;
        }
    }
    Ok(())
}
