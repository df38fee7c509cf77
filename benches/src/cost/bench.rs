//! Infrastructure shared by all cost benchmarks: binary paths, data directories, the load generator
//! process, and the order of servers.

use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::machine;
use super::process::{RssSampler, memory};
use super::report::Report;
use super::server::{Kind, Server, Setup};

/// Settings shared by all cost benchmarks.
#[derive(Clone, Debug)]
pub struct Bench {
    /// Path of the Varve binary.
    pub varve: PathBuf,
    /// Path of the VictoriaMetrics binary.
    pub victoria: PathBuf,
    /// Path of the Prometheus binary.
    pub prometheus: PathBuf,
    /// Path of the load generator binary.
    pub load: PathBuf,
    /// Servers to benchmark.
    pub servers: Vec<Kind>,
    /// Directory for server data.
    pub temp: PathBuf,
    /// Directory for reports.
    pub results: PathBuf,
    /// Name of this run, such as a commit hash.
    pub label: String,
    /// Number of connections that the load generator opens.
    pub connections: usize,
    /// Interval at which Varve writes in-memory samples to local files (`ingester.seal_interval`),
    /// in seconds.
    pub seal_seconds: u64,
    /// Number of rounds of the write benchmark.
    pub rounds: usize,
}

/// The JSON summary that `varve-load` prints when it finishes.
#[derive(Clone, Debug)]
pub struct LoadSummary(Value);

impl LoadSummary {
    /// Returns the numeric field `key`, or 0 if there is none.
    pub fn number(&self, key: &str) -> f64 {
        self.0[key].as_f64().unwrap_or(0.0)
    }
}

/// Measurements of one write run, from an empty server to the end of [`Server::flush`].
#[derive(Debug)]
pub struct WriteRun {
    /// The measured server.
    pub kind: Kind,
    /// The load generator's summary.
    pub load: LoadSummary,
    /// Wall time of the final flush.
    pub flush: Duration,
    /// CPU time of the server, from the first sample to the end of the flush.
    pub cpu: Duration,
    /// CPU time of all processes except the server and the load generator during the run.
    pub others: Duration,
    /// Wall time of the run.
    pub wall: Duration,
    /// Peak resident memory of the server, in bytes.
    pub peak: u64,
    /// Size of the server's long-term storage after the flush, in bytes.
    pub bytes: u64,
}

impl Bench {
    /// Returns the default setup for a server. Its data directory is derived from `name`.
    pub fn setup(&self, kind: Kind, name: &str) -> Setup {
        let program = match kind {
            Kind::Varve => &self.varve,
            Kind::Victoria => &self.victoria,
            Kind::Prometheus => &self.prometheus,
        };
        Setup {
            kind,
            program: program.clone(),
            dir: self.temp.join(format!("{name}-{}", kind.name().to_lowercase())),
            partitions: 1,
            seal_seconds: self.seal_seconds,
            shipped_retention_seconds: 300,
            caches: true,
            rollups: false,
            port: 0,
            config: String::new(),
            flags: Vec::new(),
        }
    }

    /// Returns the list of servers, rotated by `rotation` positions. Benchmarks vary the rotation
    /// so that the same server does not always run first.
    pub fn rotated_servers(&self, rotation: usize) -> Vec<Kind> {
        let mut kinds = self.servers.clone();
        let by = rotation % kinds.len().max(1);
        kinds.rotate_left(by);
        kinds
    }

    /// Starts the load generator against the remote write endpoint `url`.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn start_load(&self, url: &str, flags: &[String]) -> io::Result<Child> {
        let mut command = Command::new(&self.load);
        command.arg("--url").arg(url).args(flags);
        command.arg("--connections").arg(self.connections.to_string());
        command.stdout(Stdio::piped());
        command
            .spawn()
            .map_err(|e| io::Error::other(format!("failed to start {}: {e}", self.load.display())))
    }

    /// Waits for the load generator to exit and returns its summary.
    ///
    /// # Errors
    /// Fails if the load generator failed. Also fails if the server refused samples, because the
    /// measurement would not cover the intended workload.
    pub fn wait_for_load(child: Child) -> io::Result<LoadSummary> {
        let output = child.wait_with_output()?;
        if !output.status.success() {
            return Err(io::Error::other(format!("load generator failed: {}", output.status)));
        }
        let value: Value = serde_json::from_slice(&output.stdout).map_err(io::Error::other)?;
        if value["refused"].as_u64() != Some(0) {
            return Err(io::Error::other(format!("server refused samples: {value}")));
        }
        Ok(LoadSummary(value))
    }

    /// Starts a server, sends the load described by `flags`, flushes the server, and returns the
    /// measurements. Deletes the server's data afterward.
    ///
    /// # Errors
    /// Fails if the server, the load generator or the flush fails.
    pub fn run_write(&self, setup: Setup, flags: &[String]) -> io::Result<WriteRun> {
        let kind = setup.kind;
        let mut server = Server::start(setup)?;
        let sampler = RssSampler::start(server.process.pid());
        let (started, cpu_before, system_cpu_before) =
            (Instant::now(), server.process.cpu(), machine::total_cpu_time());
        let load = Self::wait_for_load(self.start_load(&server.write_url(), flags)?)?;
        server.process.check_running()?;
        let flush_started = Instant::now();
        server.flush()?;
        let flush = flush_started.elapsed();
        let (wall, cpu) = (started.elapsed(), server.process.cpu() - cpu_before);
        let load_cpu = load.number("cpu_seconds") + load.number("setup_cpu_seconds");
        let own_cpu = cpu + Duration::from_secs_f64(load_cpu);
        let others = (machine::total_cpu_time() - system_cpu_before).saturating_sub(own_cpu);
        let peak = memory(server.process.pid(), "VmHWM").unwrap_or(0).max(sampler.peak());
        drop(sampler);
        let bytes = server.stored_bytes();
        server.process.kill();
        std::fs::remove_dir_all(&server.setup.dir)?;
        Ok(WriteRun { kind, load, flush, cpu, others, wall, peak, bytes })
    }

    /// Creates a report that records the date, machine, versions and command of this run.
    pub fn report(&self, name: &str, title: &str) -> Report {
        let mut environment = vec![
            format!("Date: {}; run label: {}", machine::date(), self.label),
            format!(
                "Machine: {}, shared by the server and the load generator",
                machine::describe()
            ),
        ];
        for kind in &self.servers {
            let version = machine::version(&self.setup(*kind, "").program);
            environment.push(format!("{}: {version}", kind.name()));
        }
        // Strip directories from absolute paths, so that reports do not reveal them.
        let args = std::env::args().map(|arg| match arg.starts_with('/') {
            true => arg.rsplit('/').next().unwrap_or_default().to_owned(),
            false => arg,
        });
        environment.push(format!("Command: `{}`", args.collect::<Vec<_>>().join(" ")));
        Report { name: name.to_owned(), title: title.to_owned(), environment, ..Report::default() }
    }
}

/// Prints a progress message to standard error.
pub fn log_progress(line: &str) {
    use std::io::Write;
    let _ = writeln!(io::stderr(), "{line}");
}

/// Returns the median of `values`, or NaN if there are none.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}
