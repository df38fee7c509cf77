//! Runs the complete Prometheus server in the version of the oracle.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use varve_testkit::dependency::{self, Program};

use crate::http;
use crate::process::{Process, free_port, wait_for};

/// A running Prometheus server that accepts remote write and OTLP.
pub struct Prometheus {
    process: Process,
    command: Command,
    name: String,
    dir: PathBuf,
    port: u16,
}

impl Prometheus {
    /// Starts a server with a YAML configuration and comma-separated feature flags, and waits until
    /// it is ready. Returns `None` if Prometheus is not installed.
    pub fn start(name: &str, dir: &Path, config: &str, features: &str) -> Option<Self> {
        Some(Self::run(dependency::PROMETHEUS_3.require()?, name, dir, config, features))
    }

    /// Like [`Self::start`], for a caller that already has the program.
    pub fn run(program: &Program, name: &str, dir: &Path, config: &str, features: &str) -> Self {
        Self::run_with_flush_deadline(program, name, dir, (config, features), "2s")
    }

    /// Like [`Self::run`], with the time after which a remote write queue discards its samples when it
    /// stops or changes its number of shards.
    pub fn run_with_flush_deadline(
        program: &Program,
        name: &str,
        dir: &Path,
        (config, features): (&str, &str),
        deadline: &str,
    ) -> Self {
        let (port, path) = (free_port(), dir.join(format!("{name}.yml")));
        std::fs::write(&path, config).expect("write configuration");
        let mut command = program.command();
        command.arg(format!("--config.file={}", path.display()));
        command.arg(format!("--storage.tsdb.path={}", dir.join(name).display()));
        command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
        command.args(["--web.enable-remote-write-receiver", "--web.enable-otlp-receiver"]);
        command.args(["--enable-feature", features]);
        command.arg(format!("--storage.remote.flush-deadline={deadline}"));
        let process = Process::start(name, dir, &mut command);
        let mut server =
            Self { process, command, name: name.to_owned(), dir: dir.to_owned(), port };
        server.wait_until_ready();
        server
    }

    fn wait_until_ready(&mut self) {
        wait_for("prometheus is ready", Duration::from_secs(60), || {
            self.process.assert_running();
            (http::get(&self.url("/-/ready"), &[]).status == 200).then_some(())
        });
    }

    /// Returns the path of the configuration file.
    pub fn config_file(&self) -> PathBuf {
        self.dir.join(format!("{}.yml", self.name))
    }

    /// Replaces the configuration, and starts a reload.
    pub fn reload(&mut self, config: &str) {
        let next = self.config_file().with_extension("next");
        std::fs::write(&next, config)
            .and_then(|()| std::fs::rename(next, self.config_file()))
            .expect("write configuration");
        self.process.signal("HUP");
    }

    /// Stops the server gracefully, and starts it again after `pause`.
    pub fn restart(&mut self, pause: Duration) {
        self.process.terminate(Duration::from_secs(60));
        std::thread::sleep(pause);
        self.process = Process::start(&self.name, &self.dir, &mut self.command);
        self.wait_until_ready();
    }

    /// Returns the URL of `path` on this server.
    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }

    /// Returns the URL for remote write requests.
    pub fn write_url(&self) -> String {
        self.url("/api/v1/write")
    }
}
