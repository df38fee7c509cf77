//! Runs the oracle (tests/oracle): the storage, query engine and API of Prometheus 3.17.

use std::path::Path;
use std::time::Duration;

use crate::process::{Process, wait_for};
use varve_testkit::dependency::{self, Program};

/// A running oracle process.
pub struct Oracle {
    process: Process,
    url: String,
}

/// Options for starting an oracle.
#[derive(Clone, Debug, Default)]
pub struct OracleOptions {
    /// The remote write URL and protocol version (`v1` or `v2`) to forward all samples with.
    pub forward: Option<(String, &'static str)>,
    /// Whether to enable experimental PromQL features and delayed name removal.
    pub all_features: bool,
    /// Whether to query native histograms as classic histograms. Implied by `all_features`.
    pub histograms_as_classic: bool,
    /// Whether to write chunks that Prometheus 2 can read. Such chunks do not store start
    /// timestamps.
    pub plain_chunks: bool,
    /// Whether to keep all samples in the head. Compaction removes idle series from the head, which
    /// changes the order of series in queries if they receive samples again.
    pub head_only: bool,
    /// Whether to cut chunks at day boundaries instead of every two hours, as Prometheus does for its
    /// PromQL test scripts. The first histogram of a chunk loses its counter reset hint.
    pub day_chunks: bool,
}

impl Oracle {
    /// Starts an oracle that stores its data in `<dir>/oracle`. Reports a skipped test and returns
    /// `None` if the oracle is unavailable.
    pub fn start(dir: &Path, options: &OracleOptions) -> Option<Self> {
        Some(Self::run(dependency::ORACLE.require()?, dir, options))
    }

    /// Like [`Self::start`], for a caller that already has the program.
    pub fn run(program: &Program, dir: &Path, options: &OracleOptions) -> Self {
        let mut command = program.command();
        command.arg("-dir").arg(dir.join("oracle"));
        if let Some((url, protocol)) = &options.forward {
            command.args(["-forward", url, "-forward-proto", protocol]);
        }
        if options.all_features {
            command.arg("-all-features");
        }
        if options.histograms_as_classic {
            command.arg("-histograms-as-classic");
        }
        if options.plain_chunks {
            command.arg("-plain-chunks");
        }
        if options.head_only {
            command.arg("-head-only");
        }
        if options.day_chunks {
            command.arg("-day-chunks");
        }
        let process = Process::start("oracle", dir, &mut command);
        let url = wait_for("the oracle prints its address", Duration::from_secs(30), || {
            let output = process.output();
            let line = output.lines().find(|l| l.starts_with("127.0.0.1:"))?;
            output.contains('\n').then(|| format!("http://{line}"))
        });
        Self { process, url }
    }

    /// Returns the base URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the URL of the remote write endpoint.
    pub fn write_url(&self) -> String {
        format!("{}/api/v1/write", self.url)
    }

    /// Appends one sample per `step` between `start` and `end` to each of the oracle's synthetic
    /// series. Returns the number of appended samples. All arguments are in milliseconds.
    pub fn generate(&mut self, start: i64, end: i64, step: i64) -> usize {
        let (start, end, step) = (start.to_string(), end.to_string(), step.to_string());
        let params = [("start", start.as_str()), ("end", &end), ("step", &step)];
        let response = crate::http::post(&format!("{}/generate", self.url), &params);
        assert_eq!(response.status, 200, "failed to generate samples: {}", response.body);
        self.process.assert_running();
        response.body.trim().parse().expect("parse the sample count")
    }
}
