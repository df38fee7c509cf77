//! Child processes that log to a file and are killed by PID.
//!
//! Every child is reaped, so its CPU time counts in the resource usage of its parent.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::panics::first_panic;
use crate::{ProcessStats, log_tail, print_log_tail};

/// A child process that is killed and reaped when dropped. A panic prints the end of its log.
///
/// Dropping it panics if the child has logged a panic, which a server usually survives.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    /// The log from the start of this process. It stays readable if its directory is removed.
    own_output: File,
}

impl Process {
    /// Starts `command` and appends its standard output and standard error to `<dir>/<name>.log`.
    ///
    /// # Errors
    /// Fails if the log file cannot be opened or the process cannot be started.
    pub fn try_start(name: &str, dir: &Path, command: &mut Command) -> io::Result<Self> {
        let log = dir.join(format!("{name}.log"));
        let open = || File::options().create(true).read(true).append(true).open(&log);
        let mut own_output = open()?;
        own_output.seek(SeekFrom::End(0))?;
        let child = command.stdin(Stdio::null()).stdout(open()?).stderr(open()?).spawn();
        let child = child.map_err(|error| {
            let program = command.get_program().display();
            io::Error::other(format!("failed to start {program}: {error}"))
        })?;
        Ok(Self { name: name.to_owned(), child, log, own_output })
    }

    /// Like [`Process::try_start`], but panics on failure.
    pub fn start(name: &str, dir: &Path, command: &mut Command) -> Self {
        Self::try_start(name, dir, command).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the CPU time of all threads so far, or zero after the process was reaped.
    pub fn cpu(&self) -> Duration {
        cpu_time(self.pid()).unwrap_or_default()
    }

    /// Returns the peak resident memory in bytes. Panics except on Linux.
    pub fn peak_memory(&self) -> u64 {
        memory(self.pid(), "VmHWM").unwrap_or_else(|| self.panic_unmeasurable())
    }

    /// Returns the peak resident memory in megabytes for a report, or zero if it is unavailable.
    pub fn peak_megabytes(&self) -> f64 {
        memory(self.pid(), "VmHWM").unwrap_or(0) as f64 / 1e6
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
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Returns whether the process has exited.
    pub fn has_exited(&mut self) -> bool {
        self.status().is_some()
    }

    /// Waits for the process to exit.
    ///
    /// # Errors
    /// Fails if the exit status is not success. The error includes the last lines of the log.
    pub fn wait(&mut self) -> io::Result<()> {
        match self.child.wait()? {
            status if status.success() => Ok(()),
            status => Err(self.exit_error(status)),
        }
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends the named signal, such as `KILL`, and returns at once.
    pub fn send_signal(&self, name: &str) {
        let signal: Signal = format!("SIG{name}").parse().expect("parse the signal name");
        kill(Pid::from_raw(self.pid().cast_signed()), signal)
            .unwrap_or_else(|e| panic!("failed to send {signal} to {}: {e}", self.name));
    }

    /// Sends the named signal, such as `STOP`. That signal waits until the process has stopped, because
    /// a process on a busy machine can still serve a request after the signal was sent.
    pub fn signal(&mut self, name: &str) {
        self.send_signal(name);
        if name == "STOP" {
            wait_for("the process stops", Duration::from_secs(60), || {
                let is_stopped = ProcessStats::of(self.pid()).is_some_and(|stats| stats.is_stopped);
                (is_stopped || self.has_exited()).then_some(())
            });
        }
    }

    /// Sends SIGTERM and waits for the process to exit. Panics if that takes longer than `limit`.
    pub fn terminate(&mut self, limit: Duration) -> ExitStatus {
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

    /// Checks that the process is still running.
    ///
    /// # Errors
    /// Fails if the process has exited. The error includes the last lines of its log.
    pub fn check_running(&mut self) -> io::Result<()> {
        self.status().map_or(Ok(()), |status| Err(self.exit_error(status)))
    }

    fn exit_error(&self, status: ExitStatus) -> io::Error {
        io::Error::other(format!("{} exited ({status}):\n{}", self.name, log_tail(&self.output())))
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
            print_log_tail(&name, &self.output());
        }
        let mut output = Vec::new();
        let _ = self.own_output.read_to_end(&mut output);
        match first_panic(&String::from_utf8_lossy(&output)) {
            Some(panic) if std::thread::panicking() => print_log_tail(&self.name, &panic),
            Some(panic) => panic!("{}: {panic}", self.name),
            None => {}
        }
    }
}

/// Returns the user and system CPU time of a process, including threads that have exited.
///
/// Returns `None` if the process does not exist.
pub fn cpu_time(pid: u32) -> Option<Duration> {
    // The CPU clock counts nanoseconds, whereas `/proc` has a resolution of 10 ms.
    #[cfg(target_os = "linux")]
    {
        let pid = Pid::from_raw(pid.try_into().ok()?);
        nix::time::clock_getcpuclockid(pid).ok()?.now().ok().map(Duration::from)
    }
    #[cfg(not(target_os = "linux"))]
    ProcessStats::of(pid).map(|stats| stats.cpu_time)
}

/// Returns a memory field of `/proc/<pid>/status` in bytes, such as `VmRSS`, or `VmHWM` for the
/// peak.
pub fn memory(pid: u32, field: &str) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = text.lines().find_map(|l| l.strip_prefix(field)?.strip_prefix(':'))?;
    line.trim().trim_end_matches("kB").trim().parse::<u64>().ok().map(|kb| kb << 10)
}

/// Polls `check` until it returns a value. Panics after `limit`, with `condition` in the message.
///
/// An expensive check, such as a command, is repeated less often, so that waiting needs little CPU time.
pub fn wait_for<T>(condition: &str, limit: Duration, mut check: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        let check_start = Instant::now();
        if let Some(value) = check() {
            return value;
        }
        assert!(start.elapsed() < limit, "timed out after {limit:?} waiting until {condition}");
        let pause = 4 * check_start.elapsed();
        std::thread::sleep(pause.clamp(Duration::from_millis(50), Duration::from_millis(500)));
    }
}
