//! Storage for the disk cache. The cache uses a few large files instead of many small ones, because
//! each file stays open and counts against the process's open file limit.

use std::io;
use std::path::Path;

use bytes::Bytes;
use foyer::{BlockEngineConfig, DeviceBuilder, FsDeviceBuilder, HybridCacheProperties};
use varve_disk::{Disk, RealDisk};
use varve_runtime::memory::default_memory;

/// Configuration for the foyer engine that reads and writes the cache files.
pub(super) type Engine = BlockEngineConfig<String, Bytes, HybridCacheProperties>;

/// Maximum number of cache files.
const MAX_FILES: usize = 32;
/// Minimum size of a cache file. The cache evicts one whole file at a time.
const MIN_FILE_BYTES: usize = 2 << 20;
/// Prefix of foyer's file names, which is followed by a number.
const PREFIX: &str = "foyer-storage-direct-fs-";
/// The default cache size is the disk size divided by this number, up to `MAX_DEFAULT_BYTES`.
const DEFAULT_SIZE_DIVISOR: u64 = 10;
/// Upper bound of the default cache size.
const MAX_DEFAULT_BYTES: u64 = 10 << 30;
/// The size of the write queue and of each of the two write buffers is the process's memory divided
/// by this number, within the bounds below. Pages that do not fit are not written to the disk.
const WRITE_BUFFER_DIVISOR: usize = 64;
const MIN_WRITE_BUFFER_BYTES: usize = 4 << 20;
const MAX_WRITE_BUFFER_BYTES: usize = 16 << 20;

/// Opens a disk cache of `bytes` bytes in `dir`. If `bytes` is 0, the size is derived from the disk
/// size. Performs blocking I/O.
pub(super) fn open(dir: &Path, bytes: usize) -> io::Result<Engine> {
    std::fs::create_dir_all(dir)?;
    let bytes = match bytes {
        0 => (RealDisk.space(dir)?.total / DEFAULT_SIZE_DIVISOR).min(MAX_DEFAULT_BYTES) as usize,
        set => set,
    };
    let file = (bytes / MAX_FILES).max(MIN_FILE_BYTES).next_multiple_of(4096);
    remove_excess_files(dir, bytes / file)?;
    let device =
        FsDeviceBuilder::new(dir).with_capacity(bytes).build().map_err(io::Error::other)?;
    let buffer = (default_memory().as_usize() / WRITE_BUFFER_DIVISOR).next_multiple_of(4096);
    let buffer = buffer.clamp(MIN_WRITE_BUFFER_BYTES, MAX_WRITE_BUFFER_BYTES);
    let engine = BlockEngineConfig::new(device).with_block_size(file);
    Ok(engine.with_buffer_pool_size(buffer).with_submit_queue_size_threshold(buffer))
}

/// Replaces the content of all cache files with zeros, durably. The files keep their sizes, because
/// the cache has them open. Performs blocking I/O.
pub(super) fn erase(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            let file = std::fs::OpenOptions::new().write(true).open(entry.path())?;
            let size = file.metadata()?.len();
            file.set_len(0)?;
            file.set_len(size)?;
            file.sync_all()?;
        }
    }
    Ok(())
}

/// Removes the cache files numbered `count` and higher. A previous process with a larger cache may
/// have left them, and they would never be reused.
fn remove_excess_files(dir: &Path, count: usize) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|n| n.strip_prefix(PREFIX)?.parse::<usize>().ok());
        if number.is_some_and(|number| number >= count) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
