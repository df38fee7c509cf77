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
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use super::client::Client;
use super::process::{Process, dir_size, empty_dir};
use super::setup::{Kind, Setup};
use crate::load::http::{Connection, Response};

/// Maximum number of compactor runs until a run creates no blocks.
const MAX_COMPACTOR_RUNS: usize = 10;

/// A running server.
#[derive(Debug)]
pub struct Server {
    /// The server process. It is dropped first, so that its container can be removed.
    pub process: Process,
    /// The settings that the server was started with.
    pub setup: Setup,
    address: String,
}

impl Server {
    /// Starts a server with an empty data directory and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the server cannot be started or is not ready within a minute.
    pub fn start(setup: Setup) -> io::Result<Self> {
        empty_dir(&setup.dir)?;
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

    fn spawn(setup: Setup) -> io::Result<Self> {
        let address = loopback(setup.http_port).to_string();
        let mut command = match &setup.container {
            Some(container) => container.command(&setup.program),
            None => Command::new(&setup.program),
        };
        let dir = &setup.dir;
        match setup.kind {
            Kind::Varve | Kind::Baseline => {
                let config = dir.join("varve.yaml");
                std::fs::write(&config, setup.varve_config.to_string())?;
                command.arg("run").arg("--config-file").arg(config);
                command.arg("--data-dir").arg(dir.join("data"));
                command.arg(format!("--http-listen={address}"));
                command.arg(format!("--grpc-listen={}", loopback(setup.grpc_port)));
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
                    format!("global: {{scrape_interval: 1h}}\n{}", setup.prometheus_config),
                )?;
                command.arg(format!("--config.file={}", config.display()));
                command.arg(format!("--storage.tsdb.path={}", dir.join("data").display()));
                command.arg(format!("--web.listen-address={address}"));
                command.args(["--web.enable-remote-write-receiver", "--web.enable-admin-api"]);
            }
        }
        command.args(&setup.flags);
        let process = Process::try_start("server", dir, &mut command)?;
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

    /// Returns a client for the default tenant.
    pub fn client(&self) -> Client {
        Client::new(&self.address)
    }

    /// Returns the sum of all series on the server's `/metrics` page that match `selector`, which
    /// is a metric name, optionally with a complete label set.
    ///
    /// # Errors
    /// Fails if the request fails.
    pub fn metric(&self, selector: &str) -> io::Result<f64> {
        let page = self.client().get("/metrics")?;
        let matching = page.lines().filter_map(|line| line.strip_prefix(selector));
        let matching = matching.filter(|rest| rest.starts_with([' ', '{']));
        let values = matching.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok());
        // An empty sum is -0, which reports would print.
        Ok(values.sum::<f64>() + 0.0)
    }

    fn wait_ready(&mut self, timeout: Duration) -> io::Result<()> {
        let started = Instant::now();
        let path = if self.setup.kind == Kind::Victoria { "/health" } else { "/-/ready" };
        loop {
            self.process.check_running()?;
            if self.get(path).is_ok_and(|a| a.status == 200) {
                return Ok(());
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

    /// Kills the server and starts it again on the same data. Returns the time from the start until
    /// the server is ready.
    ///
    /// # Errors
    /// Fails for the reasons of [`Server::open`].
    pub fn restart(&mut self) -> io::Result<Duration> {
        self.process.kill();
        let started = Instant::now();
        *self = Self::open(self.setup.clone())?;
        Ok(started.elapsed())
    }

    /// Kills the server and deletes its directory.
    ///
    /// # Errors
    /// Fails if the directory cannot be deleted.
    pub fn discard(mut self) -> io::Result<()> {
        self.process.kill();
        std::fs::remove_dir_all(&self.setup.dir)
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
            Kind::Varve | Kind::Baseline => self.post("/api/v1/admin/ship").map(|_| ()),
            Kind::Prometheus => self.post("/api/v1/admin/tsdb/snapshot").map(|_| ()),
            Kind::Victoria => {
                self.check_status(self.get("/internal/force_flush")?)?;
                self.check_status(self.get("/internal/force_merge")?)?;
                self.wait_for_merges()
            }
        }
    }

    /// Runs Varve's compactor until no work remains.
    ///
    /// # Errors
    /// Fails if a request fails, or if every run creates blocks.
    pub fn compact(&self) -> io::Result<()> {
        // A run can leave work for the next run, such as merging the blocks that it created.
        for _ in 0..MAX_COMPACTOR_RUNS {
            if !self.post("/api/v1/admin/compact")?.body.contains("\"created\":[\"") {
                return Ok(());
            }
        }
        Err(io::Error::other(format!("compaction continues after {MAX_COMPACTOR_RUNS} runs")))
    }

    /// Waits for VictoriaMetrics' forced merges, which continue after the request returns.
    fn wait_for_merges(&self) -> io::Result<()> {
        let mut idle_polls = 0;
        while idle_polls < 5 {
            let before = self.process.cpu();
            std::thread::sleep(Duration::from_millis(200));
            let merging =
                self.metric("vm_active_merges")? + self.metric("vm_active_force_merges")?;
            let idle = self.process.cpu() - before < Duration::from_millis(40);
            idle_polls = if merging == 0.0 && idle { idle_polls + 1 } else { 0 };
        }
        Ok(())
    }

    /// Returns the size of long-term storage in bytes. Call [`Server::flush`] first.
    pub fn stored_bytes(&self) -> u64 {
        let data = self.setup.dir.join("data");
        match self.setup.kind {
            Kind::Varve | Kind::Baseline => dir_size(&self.setup.bucket_dir()),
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

/// Returns the address of a port on the loopback interface.
pub fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}
