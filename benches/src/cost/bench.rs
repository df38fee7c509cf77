//! Infrastructure shared by all cost benchmarks: binary paths, data directories, the load generator
//! process, and the order of servers.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use varve_testkit::free_port;

use super::machine;
use super::process::{RssSampler, memory};
use super::report::Report;
use super::server::Server;
use super::setup::{Kind, Setup};

/// Settings shared by all cost benchmarks.
#[derive(Clone, Debug, clap::Args)]
pub struct Bench {
    /// Path of the Varve binary.
    #[arg(long, global = true, default_value = "target/dist/varve")]
    pub varve: PathBuf,
    /// Path of another Varve binary to compare with. Adds `baseline` to --servers.
    #[arg(long, global = true)]
    pub baseline: Option<PathBuf>,
    /// Path of the VictoriaMetrics binary.
    #[arg(long, global = true, default_value = "victoria-metrics")]
    pub victoria: PathBuf,
    /// Path of the Prometheus binary.
    #[arg(long, global = true, default_value = "prometheus")]
    pub prometheus: PathBuf,
    /// Path of a Thanos binary to compare with in `history`, `replicas` and `clusters`.
    #[arg(long, global = true)]
    pub thanos: Option<PathBuf>,
    /// Path of a Cortex binary to compare with in `replicas`.
    #[arg(long, global = true)]
    pub cortex: Option<PathBuf>,
    /// Path of the load generator. Defaults to varve-load in the directory of this binary.
    #[arg(long, global = true)]
    pub load: Option<PathBuf>,
    /// Servers to benchmark. Each benchmark skips the servers that do not support its workload.
    #[arg(long, global = true, value_delimiter = ',', default_value = "varve,victoria,prometheus")]
    pub servers: Vec<Kind>,
    /// Directory for server data. The contents of its subdirectories are deleted.
    #[arg(long, global = true, default_value = "target/cost")]
    pub temp: PathBuf,
    /// Share the data in --temp with other runs that set this flag, even if their binaries differ.
    #[arg(long, global = true)]
    pub reuse_data: bool,
    /// Directory to write reports to.
    #[arg(long, global = true, default_value = "target/cost-results")]
    pub results: PathBuf,
    /// Name of this run in the report, such as a commit hash.
    #[arg(long, global = true, default_value = "unnamed")]
    pub label: String,
    /// Number of connections that the load generator opens.
    #[arg(long, global = true, default_value_t = 4)]
    pub connections: usize,
    /// Interval between Varve's seals, in seconds. With Varve's default of ten minutes, a run that
    /// sends hours of samples in one minute would never seal.
    #[arg(long, global = true, default_value_t = 10)]
    pub seal_seconds: u64,
    /// Number of rounds, in the benchmarks that report medians of rounds.
    #[arg(long, global = true, default_value_t = NonZeroUsize::MIN)]
    pub rounds: NonZeroUsize,
}

/// The JSON summary that `varve-load` prints when it finishes.
#[derive(Clone, Debug)]
pub struct LoadSummary(Value);

impl LoadSummary {
    /// Waits for the load generator to exit and returns its summary, also if samples were refused.
    ///
    /// # Errors
    /// Fails if the load generator failed.
    pub fn wait_for(child: Child) -> io::Result<Self> {
        let output = child.wait_with_output()?;
        if !output.status.success() {
            return Err(io::Error::other(format!("load generator failed: {}", output.status)));
        }
        serde_json::from_slice(&output.stdout).map(Self).map_err(io::Error::other)
    }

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
    /// Completes the parsed flags: puts Varve first, adds the baseline, and makes `temp` absolute.
    ///
    /// # Errors
    /// Fails if `--servers` lists the baseline without its binary.
    pub fn resolve(mut self) -> io::Result<Self> {
        if self.servers.contains(&Kind::Baseline) && self.baseline.is_none() {
            return Err(io::Error::other("--servers lists baseline, but --baseline is not set"));
        }
        self.servers.extend(self.baseline.as_ref().map(|_| Kind::Baseline));
        self.servers.sort_unstable();
        self.servers.dedup();
        self.temp = std::path::absolute(self.temp)?;
        Ok(self)
    }

    /// Returns a copy that compares only the servers for which `keep` returns true.
    pub fn only(&self, keep: impl Fn(Kind) -> bool) -> Self {
        let servers = self.servers.iter().copied().filter(|kind| keep(*kind)).collect();
        Self { servers, ..self.clone() }
    }

    fn program(&self, kind: Kind) -> &Path {
        match kind {
            Kind::Varve => &self.varve,
            Kind::Baseline => self.baseline.as_ref().unwrap_or(&self.varve),
            Kind::Victoria => &self.victoria,
            Kind::Prometheus => &self.prometheus,
        }
    }

    /// Returns the setup of a server with default settings.
    ///
    /// The directory depends on `name` and on the binary, so that a build reuses the data of another
    /// build only with `--reuse-data`.
    pub fn default_setup(&self, kind: Kind, name: &str) -> Setup {
        let (program, mut build) = (self.program(kind), DefaultHasher::new());
        if !self.reuse_data {
            program.metadata().ok().map(|file| (file.len(), file.modified().ok())).hash(&mut build);
        }
        let dir = format!("{name}-{}-{:08x}", kind.name().to_lowercase(), build.finish() as u32);
        Setup {
            kind,
            program: program.to_owned(),
            dir: self.temp.join(dir),
            http_port: free_port(),
            grpc_port: free_port(),
            caches: true,
            varve_config: json!({"log": {"filter": "warn"}}),
            prometheus_config: String::new(),
            flags: Vec::new(),
            container: None,
        }
    }

    /// Returns the setup of a server that receives samples faster than real time.
    ///
    /// Varve builds blocks only on request. Otherwise, it would split the samples into
    /// unrealistically small blocks.
    pub fn setup(&self, kind: Kind, name: &str) -> Setup {
        let config = json!({"ingester": {"cut_delay": "720h", "shipped_retention": "300s"}});
        self.default_setup(kind, name).with(config).with_seal_interval(self.seal_seconds)
    }

    /// Returns the end of the dataset `name` in Unix milliseconds. The first run saves `end_ms`, and
    /// later runs reuse it.
    ///
    /// # Errors
    /// Fails if the time cannot be saved or parsed.
    pub fn end_of_data(&self, name: &str, end_ms: i64) -> io::Result<i64> {
        std::fs::create_dir_all(&self.temp)?;
        let file = self.temp.join(format!("{name}.end"));
        match std::fs::read_to_string(&file) {
            Ok(text) => text.trim().parse().map_err(io::Error::other),
            Err(_) => std::fs::write(file, end_ms.to_string()).map(|()| end_ms),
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
        let sibling = std::env::current_exe()?.with_file_name("varve-load");
        let program = self.load.as_ref().unwrap_or(&sibling);
        let mut command = Command::new(program);
        command.arg("--url").arg(url).args(flags);
        command.arg("--connections").arg(self.connections.to_string());
        command.stdout(Stdio::piped());
        command
            .spawn()
            .map_err(|e| io::Error::other(format!("failed to start {}: {e}", program.display())))
    }

    /// Waits for the load generator to exit and returns its summary.
    ///
    /// # Errors
    /// Fails if the load generator failed. Also fails if the server refused samples, because the
    /// measurement would not cover the intended workload.
    pub fn wait_for_load(child: Child) -> io::Result<LoadSummary> {
        let summary = LoadSummary::wait_for(child)?;
        if summary.0["refused"].as_u64() != Some(0) {
            return Err(io::Error::other(format!("server refused samples: {}", summary.0)));
        }
        Ok(summary)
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
        server.discard()?;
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
        let servers = self.servers.iter().map(|kind| (kind.name(), Some(self.program(*kind))));
        let others = [("Thanos", self.thanos.as_deref()), ("Cortex", self.cortex.as_deref())];
        for (name, program) in servers.chain(others) {
            environment.extend(program.map(|path| format!("{name}: {}", machine::version(path))));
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
pub fn median(values: Vec<f64>) -> f64 {
    quantile(values, 0.5)
}

/// Returns the value that is nearest to the quantile `q`, or NaN if there are no values.
pub fn quantile(mut values: Vec<f64>, q: f64) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    let index = (q * values.len().saturating_sub(1) as f64).round() as usize;
    values.get(index).copied().unwrap_or(f64::NAN)
}

/// Returns the highest of `values`, or NaN if there are none.
pub fn maximum(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::NAN, f64::max)
}
