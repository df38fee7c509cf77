//! Runs the real Prometheus server of the oracle's version.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use varve_testkit::dependency;

use crate::http;
use crate::process::{Process, free_port, wait_for};

/// Starts a server with the configuration `yaml` and waits until the server is ready.
///
/// Returns the process and its base URL, or `None` if Prometheus 3 is not installed.
pub fn start(name: &str, dir: &Path, yaml: &str, flags: &[&str]) -> Option<(Process, String)> {
    let mut command = Command::new(dependency::require("prometheus-3")?);
    let (port, config) = (free_port(), dir.join(format!("{name}.yml")));
    std::fs::write(&config, yaml).expect("write configuration");
    command.arg(format!("--config.file={}", config.display()));
    command.arg(format!("--storage.tsdb.path={}", dir.join(name).display()));
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
    let server = Process::start(name, dir, command.args(flags));
    let url = format!("http://127.0.0.1:{port}");
    wait_for("prometheus is ready", Duration::from_secs(60), || {
        (http::get(&format!("{url}/-/ready"), &[]).status == 200).then_some(())
    });
    Some((server, url))
}
