//! Lists, reads and copies directory trees.
//!
//! The disk cache in a data directory consists of sparse files that span up to 10 GiB. These
//! functions skip the holes, because writing them would stall the WAL of every running test.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// Returns all files below `dir`.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Returns the content of a file without its holes.
///
/// # Errors
/// Fails if `path` is not a readable file.
pub fn read_without_holes(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    for_each_extent(&File::open(path)?, |_, extent| content.write_all(extent))?;
    Ok(content)
}

/// Copies the contents of the directory `from` into `to`, which is created if necessary. Files keep
/// their holes, permissions and modification times.
pub fn copy_dir(from: &Path, to: &Path) {
    try_copy_dir(from, to)
        .unwrap_or_else(|e| panic!("failed to copy {} to {}: {e}", from.display(), to.display()));
}

fn try_copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = if entry.file_type()?.is_dir() { try_copy_dir } else { copy_file };
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let (original, copy) = (File::open(from)?, File::create(to)?);
    let metadata = original.metadata()?;
    copy.set_len(metadata.len())?;
    for_each_extent(&original, |offset, extent| copy.write_all_at(extent, offset))?;
    copy.set_permissions(metadata.permissions())?;
    copy.set_modified(metadata.modified()?)
}

/// Calls `visit` with the offset and the content of each range of `file` that is not a hole.
fn for_each_extent(
    file: &File,
    mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut end = 0;
    loop {
        let start = match seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return Ok(()),
            start => start?,
        };
        end = seek(file, SeekFrom::Hole(start))?;
        seek(file, SeekFrom::Start(start))?;
        let mut extent = Vec::new();
        file.take(end - start).read_to_end(&mut extent)?;
        visit(start, &extent)?;
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    const SIZE: u64 = 64 << 20;

    /// Creates a file that has a hole before, between and after two words.
    fn write_sparse_file(path: &Path) {
        let file = File::create(path).unwrap();
        file.set_len(SIZE).unwrap();
        file.write_all_at(b"first", SIZE / 4).unwrap();
        file.write_all_at(b"second", SIZE / 2).unwrap();
    }

    #[test]
    fn copy_keeps_the_content_and_the_holes_of_a_file() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [original, copy] = [&from, &to].map(|dir| dir.path().join("file"));
        write_sparse_file(&original);
        copy_dir(from.path(), to.path());
        assert!(fs::read(&original).unwrap() == fs::read(&copy).unwrap());
        let allocated = 512 * copy.metadata().unwrap().blocks();
        assert!(allocated < SIZE / 2, "the copy occupies {allocated} bytes");
    }

    #[test]
    fn read_skips_only_the_holes_of_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        write_sparse_file(file.path());
        let mut content = read_without_holes(file.path()).unwrap();
        assert!((content.len() as u64) < SIZE / 2, "read {} bytes", content.len());
        content.retain(|byte| *byte != 0);
        assert_eq!(content, b"firstsecond");
    }
}
