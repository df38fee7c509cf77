//! Runs the complete Prometheus server in the version of the oracle.

use std::path::Path;
use std::time::Duration;

use varve_testkit::dependency::{self, Program};

use crate::http;
use crate::process::{Process, free_port, wait_for};

/// A running Prometheus server that accepts remote write and OTLP.
pub struct Prometheus {
    _process: Process,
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
        let (port, path) = (free_port(), dir.join(format!("{name}.yml")));
        std::fs::write(&path, config).expect("write configuration");
        let mut command = program.command();
        command.arg(format!("--config.file={}", path.display()));
        command.arg(format!("--storage.tsdb.path={}", dir.join(name).display()));
        command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
        command.args(["--web.enable-remote-write-receiver", "--web.enable-otlp-receiver"]);
        command.args(["--enable-feature", features]);
        let mut process = Process::start(name, dir, &mut command);
        wait_for("prometheus is ready", Duration::from_secs(60), || {
            process.assert_running();
            (http::get(&format!("http://127.0.0.1:{port}/-/ready"), &[]).status == 200)
                .then_some(())
        });
        Self { _process: process, port }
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
