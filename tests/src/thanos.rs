//! Runs Thanos components as child processes.

use std::path::Path;
use std::time::Duration;

use crate::http;
use crate::process::{Process, free_port, wait_for};
use varve_testkit::dependency;

/// A running Thanos component.
pub struct Thanos {
    process: Process,
    http: u16,
    grpc: u16,
}

impl Thanos {
    /// Starts `thanos <component>` and waits until it is ready. Returns `None` if Thanos is not
    /// installed.
    pub fn start(name: &str, dir: &Path, component: &str, args: &[&str]) -> Option<Self> {
        let (http, grpc) = (free_port(), free_port());
        let mut command = dependency::THANOS.require()?.command();
        command.arg(component).args(args);
        command.arg(format!("--http-address=127.0.0.1:{http}"));
        command.arg(format!("--grpc-address=127.0.0.1:{grpc}"));
        let mut process = Process::start(name, dir, &mut command);
        wait_for(&format!("{name} is ready"), Duration::from_secs(60), || {
            process.assert_running();
            let response = http::get(&format!("http://127.0.0.1:{http}/-/ready"), &[]);
            (response.status == 200).then_some(())
        });
        Some(Self { process, http, grpc })
    }

    /// Sends a signal, such as `STOP`, to the process.
    pub fn signal(&self, name: &str) {
        self.process.signal(name);
    }

    /// Returns the base URL of the HTTP API.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.http)
    }

    /// Returns the gRPC address that other components connect to.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.grpc)
    }
}
