//! Child processes that log to a file and are killed by PID.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
pub use varve_testkit::free_port;
use varve_testkit::{ProcessStats, dependency};

/// A child process that is killed when dropped.
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command` and appends its standard output and standard error to `<dir>/<name>.log`.
    pub fn start(name: &str, dir: &Path, command: &mut Command) -> Self {
        let log = dir.join(format!("{name}.log"));
        let open = || File::options().create(true).append(true).open(&log).expect("open log file");
        let child = command
            .stdin(Stdio::null())
            .stdout(open())
            .stderr(open())
            .spawn()
            .unwrap_or_else(|e| panic!("failed to start {name}: {e}"));
        Self { name: name.to_owned(), child, log }
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the peak resident memory in bytes. See [`require_peak_memory`].
    pub fn peak_memory(&self) -> u64 {
        let path = format!("/proc/{}/status", self.pid());
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let line = text.lines().find_map(|l| l.strip_prefix("VmHWM:"));
        let kib = line.and_then(|l| l.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        kib.unwrap_or_else(|| self.panic_unmeasurable()) << 10
    }

    /// Resets [`Process::peak_memory`] to the current resident memory.
    pub fn reset_peak_memory(&self) {
        std::fs::write(format!("/proc/{}/clear_refs", self.pid()), "5")
            .expect("reset the peak memory");
    }

    /// Returns the current resident memory in bytes.
    pub fn memory(&self) -> u64 {
        let stats = ProcessStats::of(self.pid());
        // A process that has exited has no resident memory.
        let bytes = stats.map(|stats| stats.resident_memory).filter(|&bytes| bytes > 0);
        bytes.unwrap_or_else(|| self.panic_unmeasurable())
    }

    fn panic_unmeasurable(&self) -> ! {
        panic!("failed to read the memory use of {}:\n{}", self.name, self.output())
    }

    /// Returns the path of the log file.
    pub fn log(&self) -> PathBuf {
        self.log.clone()
    }

    /// Returns all output so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the exit status, or `None` if the process is still running.
    pub fn status(&mut self) -> Option<std::process::ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Returns whether the process has exited.
    pub fn has_exited(&mut self) -> bool {
        self.status().is_some()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends the named signal, such as `STOP`. That signal waits until the process has stopped, because
    /// a process on a busy machine can still serve a request after the signal was sent.
    pub fn signal(&mut self, name: &str) {
        let signal: Signal = format!("SIG{name}").parse().expect("parse the signal name");
        kill(Pid::from_raw(self.pid().cast_signed()), signal)
            .unwrap_or_else(|e| panic!("failed to send {signal} to {}: {e}", self.name));
        if signal == Signal::SIGSTOP {
            wait_for("the process stops", Duration::from_secs(60), || {
                let is_stopped = ProcessStats::of(self.pid()).is_some_and(|stats| stats.is_stopped);
                (is_stopped || self.has_exited()).then_some(())
            });
        }
    }

    /// Sends SIGTERM and waits for the process to exit. Panics if that takes longer than `limit`.
    pub fn terminate(&mut self, limit: Duration) -> std::process::ExitStatus {
        self.signal("TERM");
        let start = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().expect("wait for child") {
                return status;
            }
            assert!(
                start.elapsed() < limit,
                "{} did not exit within {limit:?}:\n{}",
                self.name,
                self.output()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Panics with the process' output if it has exited.
    pub fn assert_running(&mut self) {
        assert!(!self.has_exited(), "{} exited unexpectedly:\n{}", self.name, self.output());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let exit_note = self.status().map(|status| format!(" (already exited with {status})"));
        self.kill();
        if std::thread::panicking() {
            let name = format!("{}{}", self.name, exit_note.unwrap_or_default());
            varve_testkit::print_log_tail(&name, &self.output());
        }
    }
}

/// Returns the CPU time used by all threads of process `pid`, with a resolution of 10 ms.
pub fn process_cpu_time(pid: u32) -> Duration {
    ProcessStats::of(pid).expect("read the CPU time of the process").cpu_time
}

/// Returns whether [`Process::peak_memory`] is available, and otherwise skips the current test.
#[must_use]
pub fn require_peak_memory() -> bool {
    dependency::require_linux("reading the peak memory of a process")
}

/// Polls `check` until it returns a value. Panics after `limit`, with `condition` in the message.
pub fn wait_for<T>(condition: &str, limit: Duration, mut check: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(start.elapsed() < limit, "timed out after {limit:?} waiting until {condition}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
