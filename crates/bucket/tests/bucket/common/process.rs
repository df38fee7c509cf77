//! Committers that run as child processes. The child is this test binary, and its standard input
//! specifies the block to commit and the failpoint at which to pause.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use varve_block::BlockEntry;
use varve_bucket::CutKey;

/// Timeout for one step of the child process.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// Prefix of the child's messages. All other output comes from the test harness.
const MESSAGE_PREFIX: &str = "committer: ";

/// The instructions for a child process.
#[derive(Serialize, Deserialize)]
pub struct ChildConfig {
    pub url: String,
    pub options: BTreeMap<String, String>,
    pub clock: PathBuf,
    pub failpoint: String,
    pub block: BlockEntry,
    pub key: CutKey,
}

/// The parent's handle to a child process. The child is killed on drop.
pub struct Process {
    child: Child,
    stdin: ChildStdin,
    messages: Receiver<String>,
}

impl Process {
    /// Starts the ignored `committer` test of this binary as a child process.
    pub fn start(instructions: &ChildConfig) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "paused_commits::subprocess::committer", "--ignored", "--nocapture"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdin = child.stdin.take().unwrap();
        writeln!(stdin, "{}", serde_json::to_string(instructions).unwrap()).unwrap();
        let (sender, messages) = channel();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                if let Some((_, message)) = line.split_once(MESSAGE_PREFIX) {
                    let _ = sender.send(message.to_owned());
                }
            }
        });
        Self { child, stdin, messages }
    }

    fn receive(&self) -> String {
        self.messages
            .recv_timeout(STEP_TIMEOUT)
            .expect("the committer sends a message before the timeout")
    }

    pub fn wait_at_gate(&mut self) {
        assert_eq!(self.receive(), "here");
    }

    /// Stops the child with SIGSTOP and releases its failpoint, so that it proceeds as soon as it
    /// is resumed.
    pub fn stop(&mut self) {
        self.signal(Signal::SIGSTOP);
        // The kernel reports the stop only after all threads have stopped.
        let status = waitpid(self.pid(), Some(WaitPidFlag::WUNTRACED)).unwrap();
        assert_eq!(status, WaitStatus::Stopped(self.pid(), Signal::SIGSTOP));
        writeln!(self.stdin, "continue").unwrap();
    }

    /// Asserts that the child has neither continued nor exited since [`Self::stop`].
    pub fn assert_stopped(&self) {
        let changes = WaitPidFlag::WCONTINUED | WaitPidFlag::WNOHANG;
        assert_eq!(waitpid(self.pid(), Some(changes)).unwrap(), WaitStatus::StillAlive);
    }

    pub fn resume(&mut self) {
        self.signal(Signal::SIGCONT);
    }

    /// Waits for the child to exit and returns the version that it committed.
    pub fn committed_version(&mut self) -> u64 {
        let message = self.receive();
        let version = message.strip_prefix("committed ").unwrap_or_else(|| panic!("{message}"));
        assert!(self.child.wait().unwrap().success());
        version.parse().unwrap()
    }

    fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).unwrap();
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads the child's instructions from standard input. Returns `None` if there are none.
pub fn instructions() -> Option<ChildConfig> {
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).unwrap();
    serde_json::from_str(&line).ok()
}

/// Sends a message from the child to its parent.
#[expect(clippy::print_stdout, reason = "the parent process reads standard output")]
pub fn send_to_parent(text: &str) {
    println!("\n{MESSAGE_PREFIX}{text}");
    std::io::stdout().flush().unwrap();
}

/// Makes the child's first commit that reaches `failpoint` notify the parent and wait for a line on
/// standard input.
pub fn pause_at(failpoint: &str) {
    static REACHED: AtomicBool = AtomicBool::new(false);
    varve_runtime::fail::cfg_callback(failpoint, || {
        if !REACHED.swap(true, Ordering::SeqCst) {
            send_to_parent("here");
            std::io::stdin().read_line(&mut String::new()).unwrap();
        }
    })
    .unwrap();
}
