//! Runs the Varve binary as a child process on its own ports.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use varve_testkit::Container;
use varve_wire::v1::ClusterStatus;

use crate::files::copy_dir;
use crate::http::{self, Response};
use crate::network::Machine;
use crate::process::{Process, free_port, wait_for};

/// The configuration section that disables the default rollups, for tests that count blocks or jobs.
pub const NO_ROLLUPS: &str = "limits: {inline: {defaults: {rollups_1h_after: 0}}}\n";
/// The configuration section that keeps raw blocks in days, for tests that count blocks or jobs.
pub const NO_WEEKS: &str = "compactor: {merge_weeks_after: 0}\n";
/// The configuration section that applies a shortened retention at the next compactor run.
pub const NO_RETENTION_DELAY: &str = "compactor: {retention_delay: 0}\n";

/// A Varve process that can be killed and restarted with the same data directory.
pub struct Varve {
    name: String,
    binary: PathBuf,
    dir: PathBuf,
    /// The emulated machine to run on, or `None` for the test's own network namespace.
    machine: Option<Machine>,
    http: u16,
    /// Whether the HTTP API uses TLS.
    https: bool,
    grpc: u16,
    args: Vec<String>,
    env: Vec<(String, String)>,
    process: Option<Process>,
    /// Dropped after `process`, because a cgroup with a process cannot be removed.
    container: Option<Arc<Container>>,
}

impl Varve {
    /// Configures a process without starting it. `binary` is usually the test's
    /// `env!("CARGO_BIN_EXE_varve")`, and `dir` holds data and logs.
    pub fn new(binary: &str, name: &str, dir: &Path) -> Self {
        Self {
            name: name.to_owned(),
            binary: binary.into(),
            dir: dir.to_owned(),
            machine: None,
            container: None,
            http: free_port(),
            https: false,
            grpc: free_port(),
            args: Vec::new(),
            env: Vec::new(),
            process: None,
        }
    }

    /// Sets the binary to use from the next start.
    pub fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Runs the process on an emulated machine.
    pub fn on_machine(mut self, machine: &Machine) -> Self {
        self.machine = Some(machine.clone());
        // The test is not a loopback client of that machine.
        self.env("VARVE_REMOTE_ADMIN", "true")
    }

    /// Runs the process within the limits of a container.
    pub fn in_container(mut self, container: &Arc<Container>) -> Self {
        self.container = Some(Arc::clone(container));
        self
    }

    /// Runs only the given comma-separated roles.
    pub fn roles(mut self, roles: &str) -> Self {
        self.args.extend(["--roles".to_owned(), roles.to_owned()]);
        self
    }

    /// Uses HTTPS for requests to the process. Its configuration must provide certificates.
    pub fn https(mut self) -> Self {
        self.https = true;
        self
    }

    /// Writes the configuration file, which takes effect at the next start.
    pub fn config(mut self, yaml: &str) -> Self {
        self.set_config(yaml);
        self
    }

    /// Like [`Self::config`], for a borrowed process.
    pub fn set_config(&mut self, yaml: &str) {
        let path = self.dir.join(format!("{}.yaml", self.name));
        std::fs::write(&path, yaml).expect("write configuration");
        if !self.args.iter().any(|arg| arg == "--config-file") {
            self.args.extend(["--config-file".to_owned(), path.to_string_lossy().into_owned()]);
        }
    }

    /// Adds the arguments of a command in the documentation: the first `sh` block in `page` that
    /// starts with `varve run`. `page` is relative to the repository root.
    pub fn with_documented_args(mut self, page: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page);
        let text =
            std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("failed to read {page}: {e}"));
        let command =
            text.split("```sh\nvarve run ").nth(1).and_then(|rest| rest.split("```").next());
        let command = command
            .unwrap_or_else(|| panic!("{page} has no `sh` block that starts with `varve run`"));
        self.args.extend(command.replace("\\\n", " ").split_whitespace().map(str::to_owned));
        self
    }

    /// Sets the bucket URL.
    pub fn bucket(mut self, url: &str) -> Self {
        self.args.extend(["--bucket-url".to_owned(), url.to_owned()]);
        self
    }

    /// Sets an environment variable, which takes effect at the next start.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.set_env(name, value);
        self
    }

    /// Sets an environment variable, or removes it if `value` is empty. The change takes effect at
    /// the next start.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.env.retain(|(n, _)| n != name);
        if !value.is_empty() {
            self.env.push((name.to_owned(), value.to_owned()));
        }
    }

    /// Sets the process' wall clock `seconds` ahead of the real time, from the next start. This
    /// replaces all failpoints.
    pub fn set_clock_offset(&mut self, seconds: i64) {
        self.set_env("VARVE_FAILPOINTS", &format!("clock.offset=return({})", seconds * 1000));
    }

    /// Makes the process read its failpoints from a file, which [`Self::set_failpoints`] writes.
    pub fn with_failpoint_file(self) -> Self {
        let path = self.failpoint_file();
        self.env("VARVE_FAILPOINTS", &path.to_string_lossy())
    }

    /// Configures failpoints, such as `log.sync=pause`, and waits until a running process has had
    /// time to read them. They also apply after a restart.
    pub fn set_failpoints(&self, points: &str) {
        std::fs::write(self.failpoint_file(), points).expect("write the failpoints");
        std::thread::sleep(Duration::from_millis(200));
    }

    fn failpoint_file(&self) -> PathBuf {
        self.dir.join(format!("{}.failpoints", self.name))
    }

    /// Sets the gRPC port. Call this before the first start. With 0, the process picks a free port
    /// at each start, as it does by default.
    pub fn grpc_port(mut self, port: u16) -> Self {
        self.grpc = port;
        self
    }

    /// Starts the process, waits until it is ready and returns it.
    pub fn started(mut self) -> Self {
        self.start();
        self
    }

    /// Starts the process as the replacement for `node`, which was the cluster's only node and has
    /// lost its disk.
    ///
    /// Runs `varve cluster forget`, so that the process does not wait for `node` to return.
    pub fn started_replacing(mut self, node: u64) -> Self {
        self.launch();
        let node = node.to_string();
        wait_for("the lost node is forgotten", Duration::from_secs(60), || {
            self.cluster(&["forget", &node, "--yes"]).ok()
        });
        self.wait_until_ready();
        self
    }

    /// Starts the process and waits until it is ready.
    pub fn start(&mut self) {
        self.launch();
        self.wait_until_ready();
    }

    /// Waits up to one minute for the process to become ready.
    pub fn wait_until_ready(&mut self) {
        let url = self.url("/-/ready");
        let process = self.process.as_mut().expect("the process was started");
        wait_for("varve is ready", Duration::from_secs(60), || {
            process.assert_running();
            (http::get(&url, &[]).status == 200).then_some(())
        });
    }

    /// Waits until `/-/ready` reports `reason`, and asserts that the process does not become ready.
    pub fn wait_for_not_ready_reason(&mut self, reason: &str) {
        wait_for(reason, Duration::from_secs(60), || {
            self.process().assert_running();
            let ready = http::get(&self.url("/-/ready"), &[]);
            assert_ne!(ready.status, 200, "{}", ready.body);
            ready.body.contains(reason).then_some(())
        });
    }

    /// Starts the process without waiting for it to become ready.
    pub fn launch(&mut self) {
        let wrapped = self.machine.as_ref().map(|machine| machine.command(&self.binary));
        let mut command = wrapped.unwrap_or_else(|| Command::new(&self.binary));
        if let Some(container) = &self.container {
            let inner = command;
            command = container.command(inner.get_program().as_ref());
            command.args(inner.get_args());
        }
        command
            .arg("run")
            .args(["--http-listen", &format!("{}:{}", self.host(), self.http)])
            .args(["--grpc-listen", &self.grpc_address()])
            .arg("--data-dir")
            .arg(self.data_dir())
            .args(&self.args)
            .envs(self.env.iter().map(|(k, v)| (k, v)));
        self.process = Some(Process::start(&self.name, &self.dir, &mut command));
    }

    /// Returns the path of the data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join(format!("{}-data", self.name))
    }

    /// Deletes the record of a drain, if there is one, so that the next start joins as a new node.
    pub fn allow_rejoin(&self) {
        let _ = std::fs::remove_file(self.data_dir().join("drained"));
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    /// Stops the process with SIGTERM and asserts that it exits successfully.
    pub fn terminate(&mut self) {
        if let Some(mut process) = self.process.take() {
            let status = process.terminate(Duration::from_secs(90));
            // Dropping the process prints the end of its log.
            let output = process.output();
            let error = output.lines().rfind(|line| line.starts_with("varve: "));
            assert!(status.success(), "{} exited with {status}: {error:?}", self.name);
        }
    }

    /// Stops the process, deletes the catalog of the tenant `anonymous`, rebuilds the catalog from
    /// the blocks and restarts the process.
    pub fn rebuild_catalog(&mut self) {
        self.terminate();
        let bucket = self.data_dir().join("bucket");
        std::fs::remove_dir_all(bucket.join("anonymous/catalog")).expect("delete the catalog");
        let mut rebuild = Command::new(&self.binary);
        rebuild.args(["tools", "bucket", "rebuild-catalog", "--bucket-url"]).arg(&bucket);
        let out = rebuild.output().expect("run rebuild-catalog");
        assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
        self.start();
    }

    /// Waits up to one minute for the process to exit by itself.
    pub fn wait_for_exit(&mut self) {
        if let Some(process) = self.process.as_mut() {
            wait_for("varve has exited", Duration::from_secs(60), || {
                process.has_exited().then_some(())
            });
        }
        self.process = None;
    }

    /// Runs `varve cluster <args>` against this process. Returns standard output on success and
    /// standard error on failure.
    pub fn cluster(&self, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new(&self.binary);
        command.arg("cluster").args(args).args(["--url", &self.url("")]);
        let out = command.output().expect("run varve");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if out.status.success() { Ok(text(&out.stdout)) } else { Err(text(&out.stderr)) }
    }

    /// Returns the value of one of the process's own metrics that has no labels, or 0 if it is
    /// missing.
    pub fn metric(&self, name: &str) -> f64 {
        let metrics = http::get(&self.url("/metrics"), &[]).body;
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.map_or(0.0, |value| value.parse().expect("parse the metric"))
    }

    /// Copies a directory that the running process writes to. The process is paused meanwhile, so
    /// that no temporary file disappears during the copy.
    pub fn snapshot_dir(&mut self, from: &Path, to: &Path) {
        self.process().signal("STOP");
        copy_dir(from, to);
        self.process().signal("CONT");
    }

    /// Returns the running process.
    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("the process is running")
    }

    /// Returns the URL of `path` on the HTTP API.
    pub fn url(&self, path: &str) -> String {
        let scheme = if self.https { "https" } else { "http" };
        format!("{scheme}://{}:{}{path}", self.host(), self.http)
    }

    fn host(&self) -> &str {
        self.machine.as_ref().map_or("127.0.0.1", |machine| &machine.address)
    }

    /// Returns the gRPC address.
    pub fn grpc_address(&self) -> String {
        format!("{}:{}", self.host(), self.grpc)
    }

    /// Returns the URL of the remote write endpoint.
    pub fn write_url(&self) -> String {
        self.url("/api/v1/write")
    }

    /// Uploads all in-memory samples to the bucket as blocks, and returns the IDs of the new
    /// blocks.
    pub fn ship(&self) -> Vec<String> {
        let response = self.try_ship();
        assert_eq!(response.status, 200, "failed to ship: {}", response.body);
        let blocks = response.json()["data"]["blocks"].clone();
        serde_json::from_value(blocks).unwrap_or_else(|e| panic!("{e}: {}", response.body))
    }

    /// Runs pending compactor work and returns one report per tenant.
    pub fn compact(&self, params: &[(&str, &str)]) -> Vec<serde_json::Value> {
        let response = self.try_compact(params);
        assert_eq!(response.status, 200, "failed to compact: {}", response.body);
        response.json()["data"]["tenants"].as_array().cloned().unwrap_or_default()
    }

    /// Like `compact`, but returns the HTTP response without checking its status.
    pub fn try_compact(&self, params: &[(&str, &str)]) -> Response {
        http::post(&self.url("/api/v1/admin/compact"), params)
    }

    /// Like `ship`, but returns the HTTP response without checking its status.
    pub fn try_ship(&self) -> Response {
        http::post(&self.url("/api/v1/admin/ship"), &[])
    }
}

/// Returns the cluster status that `varve` reports, or `None` if the request fails.
pub fn status(varve: &Varve) -> Option<ClusterStatus> {
    let response = http::get(&varve.url("/api/v1/admin/cluster"), &[]);
    serde_json::from_value(response.json()["data"].take()).ok()
}
