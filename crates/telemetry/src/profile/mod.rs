//! CPU profiles of this process, recorded with the `pprof` crate.
//!
//! While a profile is recorded, `SIGPROF` interrupts the threads that use the CPU. The signal
//! handler copies the stack into a preallocated table. It never allocates, so it can interrupt the
//! allocator. At other times, no timer is running.

mod format;
mod sampling;

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use parking_lot::Mutex;
use pprof::ProfilerGuardBuilder;
use tokio::sync::oneshot;
use varve_model::{Error, ErrorKind};

/// A frequency whose period rounds to zero, so that the `pprof` crate does not start the timer.
const TIMER_DISABLED: i32 = i32::MAX;
/// Libraries in which no samples are taken, because unwinding from them can deadlock or crash.
const UNSAMPLED_LIBRARIES: &[&str] = if cfg!(target_os = "macos") {
    &["libunwind", "dyld", "libsystem_pthread", "libsystem_platform"]
} else {
    &["libgcc", "ld-linux", "vdso"]
};
/// Stack size of the profiler's thread. The `pprof` crate recurses once per row of its table.
const STACK_SIZE: usize = 16 << 20;
/// Memory that the profiler needs at its peak: two tables of 67 MiB, and the symbols. One table and
/// the symbols stay allocated afterward.
const REQUIRED_MEMORY: u64 = 256 << 20;

/// Held while a profile is recorded, because a process has only one `SIGPROF` handler.
static RECORDING: Mutex<()> = Mutex::new(());

/// Records a CPU profile for `duration`, and returns it in the gzip-compressed pprof format.
/// Dropping the future stops the recording.
///
/// The profiler keeps a file in `scratch_dir`. `free_memory` is the number
/// of bytes that the process may still allocate.
///
/// During the recording, only a panic may capture a backtrace, because the unwinder is not
/// reentrant.
///
/// # Errors
/// Fails with `Conflict` if another profile is being recorded, and with `Unavailable` if too little
/// memory is free.
pub async fn cpu_profile(
    duration: Duration,
    scratch_dir: PathBuf,
    free_memory: u64,
) -> Result<Vec<u8>, Error> {
    if free_memory < REQUIRED_MEMORY {
        let (needed, free) = (REQUIRED_MEMORY >> 20, free_memory >> 20);
        let text = format!(
            "a CPU profile needs {needed} MiB, but only {free} MiB of the memory limit are free"
        );
        return Err(Error::new(ErrorKind::Unavailable, text));
    }
    let (_cancel_on_drop, canceled) = mpsc::channel();
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("profiler".to_owned()).stack_size(STACK_SIZE);
    thread
        .spawn(move || drop(sender.send(record(duration, &scratch_dir, &canceled))))
        .map_err(failed)?;
    result.await.map_err(failed)?
}

fn record(
    duration: Duration,
    scratch_dir: &Path,
    canceled: &mpsc::Receiver<()>,
) -> Result<Vec<u8>, Error> {
    let Some(_recording) = RECORDING.try_lock() else {
        return Err(Error::new(ErrorKind::Conflict, "another CPU profile is being recorded"));
    };
    // The container image has no /tmp. The profiler keeps its file for the life of the process, so
    // only the first call removes the files of earlier runs.
    if tempfile::env::override_temp_dir(scratch_dir).is_ok() {
        let _ = std::fs::remove_dir_all(scratch_dir);
    }
    std::fs::create_dir_all(scratch_dir).map_err(failed)?;
    let builder = ProfilerGuardBuilder::default().frequency(TIMER_DISABLED);
    let profiler = builder.blocklist(UNSAMPLED_LIBRARIES).build().map_err(failed)?;
    sampling::start().map_err(failed)?;
    if canceled.recv_timeout(duration) != Err(RecvTimeoutError::Timeout) {
        return Err(Error::new(ErrorKind::Canceled, "the client disconnected"));
    }
    let report = profiler.report().build().map_err(failed)?;
    drop(profiler);
    format::encode(&report).map_err(failed)
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Internal, format!("failed to record a CPU profile: {error}"))
}
