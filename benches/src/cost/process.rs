//! Waits for server processes, and measures their memory and disk usage.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub use varve_testkit::process::{Process, memory};

use crate::load::http::Connection;

/// Maximum time for a server to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until a GET request for `path` on the loopback port of `process` returns 200.
///
/// # Errors
/// Fails if the process exits or is not ready within two minutes.
pub fn wait_until_ready(process: &mut Process, port: u16, path: &str) -> io::Result<()> {
    let get =
        || Connection::new(&format!("127.0.0.1:{port}"), START_TIMEOUT).send("GET", path, "", b"");
    let started = Instant::now();
    while !get().is_ok_and(|response| response.status == 200) {
        process.check_running()?;
        if started.elapsed() > START_TIMEOUT {
            return Err(io::Error::other(format!("timed out waiting for {path} to return 200")));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// A background thread that samples a process' resident memory every 200 ms until dropped.
#[derive(Debug)]
pub struct RssSampler {
    stop: Arc<AtomicBool>,
    thread: Option<std::thread::JoinHandle<Vec<(Duration, u64)>>>,
    peak: Arc<AtomicU64>,
}

impl RssSampler {
    /// Starts sampling the process `pid`.
    pub fn start(pid: u32) -> Self {
        let (stop, peak) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopped, thread_peak) = (Arc::clone(&stop), Arc::clone(&peak));
        let thread = std::thread::spawn(move || {
            let (started, mut samples) = (Instant::now(), Vec::new());
            while !stopped.load(Ordering::Relaxed) {
                let Some(rss) = memory(pid, "VmRSS") else { break };
                thread_peak.fetch_max(rss, Ordering::Relaxed);
                samples.push((started.elapsed(), rss));
                std::thread::sleep(Duration::from_millis(200));
            }
            samples
        });
        Self { stop, thread: Some(thread), peak }
    }

    /// Returns the highest sample so far, in bytes.
    pub fn peak(&self) -> u64 {
        self.peak.load(Ordering::Relaxed)
    }

    /// Stops sampling. Returns each sample as the time since the start and the size in bytes.
    pub fn finish(mut self) -> Vec<(Duration, u64)> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().and_then(|thread| thread.join().ok()).unwrap_or_default()
    }
}

impl Drop for RssSampler {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Runs a command to its end, and returns its standard output.
///
/// # Errors
/// Fails if the command cannot be started or does not succeed.
pub fn output(command: &mut Command) -> io::Result<String> {
    let fail =
        |command: &Command, cause| io::Error::other(format!("failed to run {command:?}: {cause}"));
    let output = command.output().map_err(|error| fail(command, error.to_string()))?;
    if !output.status.success() {
        return Err(fail(command, String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Creates `dir`, or removes its contents.
///
/// # Errors
/// Fails if the directory cannot be removed or created.
pub fn empty_dir(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        std::fs::remove_dir_all(dir)?;
    }
    std::fs::create_dir_all(dir)
}

/// Hard-links all files under `from` into the directory `into`.
///
/// # Errors
/// Fails if the directories are on different file systems.
pub fn link(from: &Path, into: &Path) -> io::Result<()> {
    std::fs::create_dir_all(into)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let into = into.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => link(&entry.path(), &into)?,
            false => std::fs::hard_link(entry.path(), into)?,
        }
    }
    Ok(())
}

/// Evicts all files under a directory from the page cache.
///
/// # Errors
/// Fails if the directory cannot be read or `dd` cannot be started.
pub fn evict(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            evict(&path)?;
            continue;
        }
        // With `count=0`, `dd` reads nothing and only advises the kernel to drop the file's cached
        // pages.
        let mut command = Command::new("dd");
        command.arg(format!("if={}", path.display())).args(["iflag=nocache", "count=0"]);
        command.stderr(Stdio::null()).status()?;
    }
    Ok(())
}

/// Returns the total length of all files under a directory, in bytes. Each hard link counts
/// separately.
pub fn dir_size(path: &Path) -> u64 {
    sum_file_sizes(path, &std::fs::Metadata::len)
}

/// Returns the disk space allocated to all files under a directory, in bytes. Holes in sparse files
/// do not count.
pub fn dir_allocated_size(path: &Path) -> u64 {
    sum_file_sizes(path, &|metadata| 512 * metadata.blocks())
}

fn sum_file_sizes(path: &Path, size: &dyn Fn(&std::fs::Metadata) -> u64) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else { return 0 };
    let entry_size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => sum_file_sizes(&entry.path(), size),
        Ok(metadata) => size(&metadata),
        Err(_) => 0,
    };
    entries.filter_map(Result::ok).map(entry_size).sum()
}
