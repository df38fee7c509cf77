//! Starts, flushes and measures the servers under comparison.
//!
//! Each server gets free loopback ports and its own data directory. Servers use their default
//! settings, except for limits and timers that would be triggered by sending samples faster than
//! real time.
//!
//! The servers differ in durability. Varve acknowledges writes after `fdatasync`. VictoriaMetrics
//! acknowledges before anything is on disk (it flushes every few seconds), and Prometheus
//! acknowledges before it syncs its WAL.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use varve_testkit::free_port;

use super::process::{Process, dir_size};
use crate::load::http::{Connection, Response};

/// A server product that can be benchmarked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Kind {
    /// Varve.
    Varve,
    /// Single-node VictoriaMetrics, such as Debian's `victoria-metrics` package.
    Victoria,
    /// Prometheus, such as Debian's `prometheus` package.
    Prometheus,
}

impl Kind {
    /// Returns the product name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Varve => "Varve",
            Self::Victoria => "VictoriaMetrics",
            Self::Prometheus => "Prometheus",
        }
    }
}

/// The settings that a server is started with.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The server product.
    pub kind: Kind,
    /// Path of the server binary.
    pub program: PathBuf,
    /// Directory for the server's data, configuration and log. [`Server::start`] empties it.
    pub dir: PathBuf,
    /// Number of partitions (Varve only).
    pub partitions: u32,
    /// Interval at which in-memory samples are written to local files (`ingester.seal_interval`),
    /// in seconds (Varve only).
    pub seal_seconds: u64,
    /// Time that samples stay in memory after they are uploaded to the bucket, in seconds (Varve
    /// only).
    pub shipped_retention_seconds: u64,
    /// Whether results caches are enabled.
    pub caches: bool,
    /// Whether to build rollups for each day (Varve only). Five-minute rollups require a scrape
    /// interval of 30 s or less.
    pub rollups: bool,
    /// HTTP port on the loopback interface, or 0 to choose a free port.
    pub port: u16,
    /// Additional lines for the configuration file. VictoriaMetrics ignores them.
    pub config: String,
    /// Additional command-line flags.
    pub flags: Vec<String>,
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    /// The settings that the server was started with.
    pub setup: Setup,
    /// The server process.
    pub process: Process,
    address: String,
}

impl Server {
    /// Starts a server with an empty data directory and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the server cannot be started or is not ready within a minute.
    pub fn start(setup: Setup) -> io::Result<Self> {
        if setup.dir.exists() {
            std::fs::remove_dir_all(&setup.dir)?;
        }
        std::fs::create_dir_all(&setup.dir)?;
        let mut server = Self::spawn(setup)?;
        server.wait_ready(Duration::from_secs(60))?;
        Ok(server)
    }

    /// Starts a server on its existing data directory and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the server cannot be started or is not ready within ten minutes.
    pub fn open(setup: Setup) -> io::Result<Self> {
        let mut server = Self::spawn(setup)?;
        server.wait_ready(Duration::from_secs(600))?;
        Ok(server)
    }

    /// Starts a server on its existing data directory without waiting for it.
    ///
    /// # Errors
    /// Fails if the server cannot be started.
    pub fn spawn(setup: Setup) -> io::Result<Self> {
        let grpc = free_port();
        let http = if setup.port == 0 { free_port() } else { setup.port };
        let address = format!("127.0.0.1:{http}");
        let mut command = Command::new(&setup.program);
        let dir = &setup.dir;
        match setup.kind {
            Kind::Varve => {
                let config = dir.join("varve.yaml");
                std::fs::write(&config, varve_yaml(&setup, http, grpc))?;
                command.arg("run").arg("--config-file").arg(config);
            }
            Kind::Victoria => {
                command.arg(format!("-storageDataPath={}", dir.join("data").display()));
                command.arg(format!("-httpListenAddr={address}"));
                command.arg("-search.latencyOffset=1ms");
                if !setup.caches {
                    command.args(["-search.disableCache", "-search.maxQueryDuration=10m"]);
                }
            }
            Kind::Prometheus => {
                let config = dir.join("prometheus.yml");
                std::fs::write(
                    &config,
                    format!("global: {{scrape_interval: 1h}}\n{}", setup.config),
                )?;
                command.arg(format!("--config.file={}", config.display()));
                command.arg(format!("--storage.tsdb.path={}", dir.join("data").display()));
                command.arg(format!("--web.listen-address={address}"));
                command.args(["--web.enable-remote-write-receiver", "--web.enable-admin-api"]);
            }
        }
        command.args(&setup.flags);
        let process = Process::start(&mut command, &dir.join("server.log"))?;
        Ok(Self { setup, process, address })
    }

    /// Returns the URL of the remote write endpoint.
    pub fn write_url(&self) -> String {
        format!("http://{}/api/v1/write", self.address)
    }

    /// Returns the HTTP listen address as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Waits until the readiness endpoint returns 200, and returns the elapsed time.
    ///
    /// # Errors
    /// Fails if the server exits or is not ready within `timeout`.
    pub fn wait_ready(&mut self, timeout: Duration) -> io::Result<Duration> {
        let started = Instant::now();
        let path = if self.setup.kind == Kind::Victoria { "/health" } else { "/-/ready" };
        loop {
            self.process.check_running()?;
            if self.get(path).is_ok_and(|a| a.status == 200) {
                return Ok(started.elapsed());
            }
            if started.elapsed() > timeout {
                let name = self.setup.kind.name();
                return Err(io::Error::other(format!("{name} is not ready after {timeout:?}")));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits until the server has been nearly idle for two seconds, or until `timeout` has passed.
    pub fn wait_idle(&self, timeout: Duration) {
        let (started, mut idle_polls) = (Instant::now(), 0);
        while idle_polls < 10 && started.elapsed() < timeout {
            let before = self.process.cpu();
            std::thread::sleep(Duration::from_millis(200));
            let idle = self.process.cpu() - before < Duration::from_millis(30);
            idle_polls = if idle { idle_polls + 1 } else { 0 };
        }
    }

    /// Sends SIGTERM and waits up to two minutes for the server to exit, then kills it.
    ///
    /// # Errors
    /// Fails if the `kill` command cannot be run.
    pub fn stop(mut self) -> io::Result<()> {
        let pid = self.process.pid().to_string();
        Command::new("kill").arg(pid).status()?;
        let started = Instant::now();
        while self.process.check_running().is_ok() && started.elapsed() < Duration::from_secs(120) {
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Completes all pending and deferred storage work.
    ///
    /// Varve uploads all samples to its bucket as blocks. VictoriaMetrics flushes and merges its
    /// data into one part. Prometheus writes a snapshot that includes its head as a block.
    ///
    /// # Errors
    /// Fails if a request fails or returns a status other than 2xx.
    pub fn flush(&self) -> io::Result<()> {
        match self.setup.kind {
            Kind::Varve => self.post("/api/v1/admin/ship").map(|_| ()),
            Kind::Prometheus => self.post("/api/v1/admin/tsdb/snapshot").map(|_| ()),
            Kind::Victoria => {
                self.check_status(self.get("/internal/force_flush")?)?;
                self.check_status(self.get("/internal/force_merge")?)?;
                self.wait_for_merges()
            }
        }
    }

    /// Waits for VictoriaMetrics' forced merges, which continue after the request returns.
    fn wait_for_merges(&self) -> io::Result<()> {
        let mut idle_polls = 0;
        while idle_polls < 5 {
            let before = self.process.cpu();
            std::thread::sleep(Duration::from_millis(200));
            let metrics = self.get("/metrics")?.body;
            let active = |name: &str| {
                let lines = metrics.lines().filter(|l| l.starts_with(name));
                lines.filter_map(|l| l.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>()
            };
            let merging = active("vm_active_merges") + active("vm_active_force_merges");
            let idle = self.process.cpu() - before < Duration::from_millis(40);
            idle_polls = if merging == 0.0 && idle { idle_polls + 1 } else { 0 };
        }
        Ok(())
    }

    /// Returns the size of long-term storage in bytes. Call [`Server::flush`] first.
    pub fn stored_bytes(&self) -> u64 {
        let data = self.setup.dir.join("data");
        match self.setup.kind {
            Kind::Varve => dir_size(&data.join("bucket")),
            Kind::Prometheus => dir_size(&data.join("snapshots")),
            Kind::Victoria => dir_size(&data.join("data")) + dir_size(&data.join("indexdb")),
        }
    }

    /// Sends a GET request and returns the response, whatever its status.
    ///
    /// # Errors
    /// Fails if there is no valid response within ten minutes.
    pub fn get(&self, path: &str) -> io::Result<Response> {
        let headers = if self.setup.caches { "" } else { "Cache-Control: no-store\r\n" };
        Connection::new(&self.address, Duration::from_secs(600)).send("GET", path, headers, b"")
    }

    /// Sends a POST request with an empty body.
    ///
    /// # Errors
    /// Fails if the status is not 2xx, or if there is no response within an hour.
    pub fn post(&self, path: &str) -> io::Result<Response> {
        let mut connection = Connection::new(&self.address, Duration::from_secs(3600));
        self.check_status(connection.send("POST", path, "", b"")?)
    }

    fn check_status(&self, response: Response) -> io::Result<Response> {
        if response.status / 100 == 2 {
            return Ok(response);
        }
        let name = self.setup.kind.name();
        Err(io::Error::other(format!("{name} returned {}: {}", response.status, response.body)))
    }
}

/// Returns Varve's configuration file.
///
/// The long `ingester.cut_delay` ensures that Varve builds blocks only when the benchmark requests
/// it. Otherwise, samples that are sent faster than real time would be split into unrealistically
/// small blocks.
fn varve_yaml(setup: &Setup, http: u16, grpc: u16) -> String {
    let data: &Path = &setup.dir.join("data");
    format!(
        "data_dir: {data}\n\
         server: {{http_listen: '127.0.0.1:{http}', grpc_listen: '127.0.0.1:{grpc}'}}\n\
         log: {{filter: warn}}\n\
         cluster: {{partitions: {partitions}}}\n\
         ingester: {{seal_interval: {seal}s, cut_delay: 720h, shipped_retention: {retention}s}}\n\
         limits: {{inline: {{defaults: {{partitions: 65536{rollups}}}}}}}\n{extra}",
        data = data.display(),
        partitions = setup.partitions,
        seal = setup.seal_seconds,
        retention = setup.shipped_retention_seconds,
        extra = setup.config,
        rollups = if setup.rollups { ", rollups_after: 1d, rollups_5m_min_samples: 8" } else { "" },
    )
}
