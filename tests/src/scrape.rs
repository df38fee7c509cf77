//! Runs Debian's Prometheus as a real sender. It scrapes itself and a node_exporter every second,
//! and sends the samples to the given remote write URLs.

use std::path::Path;
use std::time::Duration;

use crate::process::{Process, free_port};
use varve_testkit::dependency;

/// A running Prometheus server and node_exporter.
pub struct Scraper {
    _exporter: Process,
    prometheus: Process,
}

/// Additional configuration for the Prometheus server.
#[derive(Clone, Debug, Default)]
pub struct ScraperOptions<'a> {
    /// Additional `scrape_configs` entries, as YAML.
    pub jobs: &'a str,
    /// A rule file to evaluate.
    pub rules: Option<&'a Path>,
    /// The value of the external label `prometheus_replica`.
    pub replica: &'a str,
}

impl Scraper {
    /// Starts Prometheus and node_exporter. Returns `None` if either is not installed.
    pub fn start(dir: &Path, remote_write: &[String]) -> Option<Self> {
        Self::start_with(dir, remote_write, &ScraperOptions::default())
    }

    /// Like [`Self::start`], but with additional Prometheus configuration.
    pub fn start_with(
        dir: &Path,
        remote_write: &[String],
        &ScraperOptions { jobs, rules, replica }: &ScraperOptions<'_>,
    ) -> Option<Self> {
        let prometheus = dependency::PROMETHEUS_2.require()?;
        let exporter = dependency::NODE_EXPORTER.require()?;
        let (node_port, prometheus_port) = (free_port(), free_port());
        let exporter = Process::start(
            "node-exporter",
            dir,
            exporter.command().arg(format!("--web.listen-address=127.0.0.1:{node_port}")),
        );
        let writes: String = remote_write
            .iter()
            .map(|url| {
                format!("  - url: {url}\n    send_exemplars: true\n    send_native_histograms: true\n    queue_config: {{batch_send_deadline: 500ms}}\n")
            })
            .collect();
        let rules = rules.map(|path| format!("'{}'", path.display())).unwrap_or_default();
        let config = format!(
            "global: {{scrape_interval: 1s, external_labels: {{prometheus_replica: '{replica}'}}}}\nscrape_configs:\n  - job_name: node\n    static_configs: [{{targets: ['127.0.0.1:{node_port}']}}]\n  - job_name: prometheus\n    static_configs: [{{targets: ['127.0.0.1:{prometheus_port}']}}]\n{jobs}rule_files: [{rules}]\nremote_write:\n{writes}"
        );
        let path = dir.join("prometheus.yml");
        std::fs::write(&path, config).expect("write configuration");
        let prometheus = Process::start(
            "prometheus",
            dir,
            prometheus
                .command()
                .arg(format!("--config.file={}", path.display()))
                .arg(format!("--storage.tsdb.path={}", dir.join("prometheus-data").display()))
                .arg(format!("--web.listen-address=127.0.0.1:{prometheus_port}"))
                .arg("--enable-feature=exemplar-storage,native-histograms"),
        );
        Some(Self { _exporter: exporter, prometheus })
    }

    /// Panics if Prometheus has exited.
    pub fn assert_running(&mut self) {
        self.prometheus.assert_running();
    }

    /// Stops Prometheus gracefully. It first flushes its remote write queues, provided that the
    /// receivers respond.
    pub fn stop(mut self) {
        self.prometheus.terminate(Duration::from_secs(90));
    }
}
