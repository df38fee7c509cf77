//! Runs one test in its own process and measures the process.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::plan::{Job, Lane};

/// The result of a job.
pub(crate) struct Outcome {
    pub(crate) verdict: Verdict,
    pub(crate) wall_time: Duration,
    /// The user and system time of the test and of all descendants that their parents waited for.
    pub(crate) cpu_time: Duration,
}

pub(crate) enum Verdict {
    Passed,
    /// The test returned early, because a dependency is unavailable.
    Skipped {
        reason: String,
        remedy: String,
    },
    Failed {
        output: String,
    },
}

/// Runs the test of `job`. All tests of a run share the files in `run_dir`.
pub(crate) fn run(job: &Job<'_>, run_dir: &Path, temp_dir: Option<&Path>) -> Outcome {
    let mut command = job.test.program.command();
    command.args(["--include-ignored", "--exact", &job.test.name]);
    command.envs(&job.tier.env).env("VARVE_TEST_RUN_DIR", run_dir);
    // Files in memory would count toward the memory limits that the exclusive tests set.
    command.envs(temp_dir.filter(|_| job.lane != Lane::Exclusive).map(|dir| ("TMPDIR", dir)));
    restrict(&mut command, job);
    let start = Instant::now();
    let (verdict, cpu_time) = measure(command).unwrap_or_else(|error| {
        (Verdict::Failed { output: format!("failed to run the test: {error}") }, Duration::ZERO)
    });
    Outcome { verdict, wall_time: start.elapsed(), cpu_time }
}

fn measure(mut command: Command) -> io::Result<(Verdict, Duration)> {
    // Reading a pipe would block until all servers that a crashed test left behind have exited.
    let log = tempfile::tempfile()?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?);
    let (status, cpu_time) = wait(&command.spawn()?)?;
    Ok((verdict(status, &read(log)?), cpu_time))
}

fn read(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Interprets the output of a test. `varve_testkit::dependency` prints the `SKIPPED` line.
fn verdict(status: ExitStatus, output: &str) -> Verdict {
    if status.signal() == Some(libc::SIGALRM) {
        return Verdict::Failed { output: format!("{output}\nexceeded the timeout of its tier") };
    }
    // A test that exits the process with status 0 has not passed.
    if !status.success() || !output.contains("test result: ok. 1 passed;") {
        return Verdict::Failed { output: format!("{}\n{status}", output.trim()) };
    }
    let skip = output.lines().find_map(|line| line.strip_prefix("SKIPPED "));
    match skip.map(|line| line.splitn(3, " | ").collect::<Vec<_>>()).as_deref() {
        Some(&[_, reason, remedy]) => {
            Verdict::Skipped { reason: reason.to_owned(), remedy: remedy.to_owned() }
        }
        _ => Verdict::Passed,
    }
}

/// Applies the timeout and the priority of `job` to `command`.
#[expect(unsafe_code, reason = "the standard library cannot set a child's alarm or priority")]
fn restrict(command: &mut Command, job: &Job<'_>) {
    let is_background = job.lane == Lane::Background;
    let background_timeout = job.tier.background_timeout.filter(|_| is_background);
    let timeout = background_timeout.or(job.tier.timeout).unwrap_or(0);
    // SAFETY: the closure only makes system calls, which are allowed between `fork` and `exec`.
    unsafe {
        command.pre_exec(move || {
            // An alarm outlasts `exec`, and its signal ends the process.
            libc::alarm(timeout);
            if is_background && libc::setpriority(libc::PRIO_PROCESS, 0, 19) != 0 {
                return Err(io::Error::last_os_error());
            }
            Ok(())
        });
    }
}

/// Waits for `child` to exit, and returns its exit status and CPU time.
#[expect(unsafe_code, reason = "the standard library does not report the CPU time of a child")]
fn wait(child: &Child) -> io::Result<(ExitStatus, Duration)> {
    // SAFETY: `rusage` consists of integers, for which zero is valid.
    let (mut status, mut usage) = (0, unsafe { std::mem::zeroed::<libc::rusage>() });
    // SAFETY: both pointers are valid for writes.
    while unsafe { libc::wait4(child.id().cast_signed(), &mut status, 0, &mut usage) } < 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    let duration = |time: libc::timeval| {
        Duration::from_secs(time.tv_sec as u64) + Duration::from_micros(time.tv_usec as u64)
    };
    Ok((ExitStatus::from_raw(status), duration(usage.ru_utime) + duration(usage.ru_stime)))
}
