//! Varve as a user runs it: the binary, with ports of its own.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use varve_wire::v1::ClusterStatus;

use crate::container::Container;
use crate::http::{self, Response};
use crate::network::Machine;
use crate::process::{Process, free_port, wait_for};

/// A Varve process that can be killed and started again on the same folder.
pub struct Varve {
    name: String,
    binary: PathBuf,
    dir: PathBuf,
    /// Where it runs, if not beside the test.
    machine: Option<Machine>,
    container: Option<Arc<Container>>,
    http: u16,
    /// Whether its HTTP API is encrypted.
    encrypted: bool,
    grpc: u16,
    args: Vec<String>,
    env: Vec<(String, String)>,
    process: Option<Process>,
}

impl Varve {
    /// A process that has not been started. `binary` is
    /// `env!("CARGO_BIN_EXE_varve")` of the test; `dir` keeps data and logs.
    pub fn new(binary: &str, name: &str, dir: &Path) -> Self {
        Self {
            name: name.to_owned(),
            binary: binary.into(),
            dir: dir.to_owned(),
            machine: None,
            container: None,
            http: free_port(),
            encrypted: false,
            grpc: free_port(),
            args: Vec::new(),
            env: Vec::new(),
            process: None,
        }
    }

    /// Is of this binary from the next start on.
    pub fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Runs on a machine of a network.
    pub fn on(mut self, machine: &Machine) -> Self {
        self.machine = Some(machine.clone());
        self
    }

    /// Runs in a container.
    pub fn within(mut self, container: &Arc<Container>) -> Self {
        self.container = Some(Arc::clone(container));
        self
    }

    /// Runs only these roles.
    pub fn roles(mut self, roles: &str) -> Self {
        self.args.extend(["--roles".to_owned(), roles.to_owned()]);
        self
    }

    /// Is reached by https: its configuration has certificates.
    pub fn encrypted(mut self) -> Self {
        self.encrypted = true;
        self
    }

    /// Uses this configuration, from its next start on.
    pub fn config(mut self, yaml: &str) -> Self {
        let path = self.dir.join(format!("{}.yaml", self.name));
        std::fs::write(&path, yaml).expect("write configuration");
        if !self.args.iter().any(|arg| arg == "--config-file") {
            self.args.extend(["--config-file".to_owned(), path.to_string_lossy().into_owned()]);
        }
        self
    }

    /// Starts it by the command that a page of the documentation gives: the
    /// first `sh` block that begins with `varve run`.
    pub fn documented(mut self, page: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page);
        let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{page}: {e}"));
        let command =
            text.split("```sh\nvarve run ").nth(1).and_then(|rest| rest.split("```").next());
        let command = command.unwrap_or_else(|| panic!("{page} has no block with varve run"));
        self.args.extend(command.replace("\\\n", " ").split_whitespace().map(str::to_owned));
        self
    }

    /// Keeps blocks there.
    pub fn bucket(mut self, url: &str) -> Self {
        self.args.extend(["--bucket-url".to_owned(), url.to_owned()]);
        self
    }

    /// Sets an environment variable, from the next start on.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.set_env(name, value);
        self
    }

    /// Sets or (with an empty value) clears an environment variable, from the next start on.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.env.retain(|(n, _)| n != name);
        if !value.is_empty() {
            self.env.push((name.to_owned(), value.to_owned()));
        }
    }

    /// Listens on this gRPC port (before the first start); 0 = another free one
    /// after each start, as when nobody says which.
    pub fn grpc_port(mut self, port: u16) -> Self {
        self.grpc = port;
        self
    }

    /// Starts it and waits until it is ready.
    pub fn started(mut self) -> Self {
        self.start();
        self
    }

    /// Starts it in place of the only node of its cluster, whose disk is gone: it
    /// is told so, and does not wait whether that comes back.
    pub fn started_instead_of(mut self, node: u64) -> Self {
        self.launch();
        let node = node.to_string();
        wait_for("the lost node is given up", Duration::from_secs(60), || {
            self.cluster(&["forget", &node, "--yes"]).ok()
        });
        self.wait_until_ready();
        self
    }

    /// Starts it and waits until it is ready.
    pub fn start(&mut self) {
        self.launch();
        self.wait_until_ready();
    }

    /// Waits until it is ready.
    pub fn wait_until_ready(&mut self) {
        let url = self.url("/-/ready");
        let process = self.process.as_mut().expect("was started");
        wait_for("varve is ready", Duration::from_secs(60), || {
            process.must_run();
            (http::get(&url, &[]).status == 200).then_some(())
        });
    }

    /// Starts it and does not wait.
    pub fn launch(&mut self) {
        let there = self.machine.as_ref().map(|machine| machine.command(&self.binary));
        let there = there.or(self.container.as_ref().map(|within| within.command(&self.binary)));
        let mut command = there.unwrap_or_else(|| Command::new(&self.binary));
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

    /// Where it keeps its data.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join(format!("{}-data", self.name))
    }

    /// kill -9.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    /// Ends it gracefully.
    pub fn terminate(&mut self) {
        if let Some(mut process) = self.process.take() {
            let status = process.terminate(Duration::from_secs(90));
            assert!(status.success(), "{} ended with {status}:\n{}", self.name, process.output());
        }
    }

    /// Loses the catalog of tenant `anonymous` and has it made anew from the blocks,
    /// between two lives of the process.
    pub fn rebuild_catalog(&mut self) {
        self.terminate();
        let bucket = self.data_dir().join("bucket");
        std::fs::remove_dir_all(bucket.join("anonymous/catalog")).expect("lose the catalog");
        let mut rebuild = Command::new(&self.binary);
        rebuild.args(["tools", "bucket", "rebuild-catalog", "--bucket-url"]).arg(&bucket);
        let out = rebuild.output().expect("run the tool");
        assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
        self.start();
    }

    /// Waits until it has ended by itself.
    pub fn wait_for_end(&mut self) {
        if let Some(process) = self.process.as_mut() {
            wait_for("varve has ended", Duration::from_secs(60), || process.ended().then_some(()));
        }
        self.process = None;
    }

    /// What `varve cluster …` prints when it asks this process, or its error.
    pub fn cluster(&self, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new(&self.binary);
        command.arg("cluster").args(args).args(["--url", &self.url("")]);
        let out = command.output().expect("run varve");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if out.status.success() { Ok(text(&out.stdout)) } else { Err(text(&out.stderr)) }
    }

    /// The running process.
    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("is running")
    }

    /// The URL of a path.
    pub fn url(&self, path: &str) -> String {
        let scheme = if self.encrypted { "https" } else { "http" };
        format!("{scheme}://{}:{}{path}", self.host(), self.http)
    }

    fn host(&self) -> &str {
        self.machine.as_ref().map_or("127.0.0.1", |machine| &machine.address)
    }

    /// The gRPC address.
    pub fn grpc_address(&self) -> String {
        format!("{}:{}", self.host(), self.grpc)
    }

    /// Where it takes remote write.
    pub fn write_url(&self) -> String {
        self.url("/api/v1/write")
    }

    /// Ships everything now; returns the ids of the blocks.
    pub fn ship(&self) -> Vec<String> {
        let answer = self.try_ship();
        assert_eq!(answer.status, 200, "ship: {}", answer.body);
        let blocks = answer.json()["data"]["blocks"].clone();
        serde_json::from_value(blocks).unwrap_or_else(|e| panic!("{e}: {}", answer.body))
    }

    /// Lets its compactor do what is due; returns what it did, by tenant.
    pub fn compact(&self, params: &[(&str, &str)]) -> Vec<serde_json::Value> {
        let answer = self.try_compact(params);
        assert_eq!(answer.status, 200, "compact: {}", answer.body);
        answer.json()["data"]["tenants"].as_array().cloned().unwrap_or_default()
    }

    /// Asks its compactor to do what is due.
    pub fn try_compact(&self, params: &[(&str, &str)]) -> Response {
        http::post(&self.url("/api/v1/admin/compact"), params)
    }

    /// Asks to ship everything now.
    pub fn try_ship(&self) -> Response {
        http::post(&self.url("/api/v1/admin/ship"), &[])
    }
}

/// The cluster as a process tells of it; `None` while it does not answer.
pub fn status(varve: &Varve) -> Option<ClusterStatus> {
    let answer = http::get(&varve.url("/api/v1/admin/cluster"), &[]);
    serde_json::from_value(answer.json()["data"].take()).ok()
}
