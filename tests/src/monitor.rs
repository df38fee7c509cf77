//! A Prometheus server that scrapes Varve processes and evaluates alerting rules about them.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use varve_testkit::dependency::{self, Program};

use crate::http;
use crate::process::{Process, free_port, wait_for};
use crate::varve::Varve;

/// The alerting rules of the Helm chart.
pub const CHART_ALERTS: &str = include_str!("../../charts/varve/alerts.yaml");

/// A running Prometheus server. It scrapes and evaluates once per second, with the job name `varve`.
pub struct Monitor {
    port: u16,
    _process: Process,
}

impl Monitor {
    /// Starts Prometheus with the alerts of the chart, for a test that is complete without them.
    /// Returns `None` if Prometheus is unavailable.
    pub fn optional(dir: &Path, nodes: &[Varve]) -> Option<Self> {
        Some(Self::start(dependency::PROMETHEUS_2.optional()?, dir, nodes, CHART_ALERTS))
    }

    /// Starts Prometheus with the rule file content `rules`, and waits until it has scraped all
    /// `nodes`.
    pub fn start(prometheus: &Program, dir: &Path, nodes: &[Varve], rules: &str) -> Self {
        let rule_file = dir.join("alerts.yml");
        std::fs::write(&rule_file, rules).expect("write the rules");
        let targets: Vec<String> = nodes.iter().map(|n| n.url("").replace("http://", "")).collect();
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n\
             rule_files: [{rule_file:?}]\n\
             scrape_configs: [{{job_name: varve, static_configs: [{{targets: {targets:?}}}]}}]\n"
        );
        let config_file = dir.join("monitor.yml");
        std::fs::write(&config_file, config).expect("write the configuration");
        let port = free_port();
        let mut command = prometheus.command();
        command
            .arg(format!("--config.file={}", config_file.display()))
            .arg(format!("--storage.tsdb.path={}", dir.join("monitor").display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"));
        let monitor = Self { port, _process: Process::start("monitor", dir, &mut command) };
        wait_for("Prometheus has scraped all nodes", Duration::from_secs(60), || {
            (monitor.query("up == 1").len() == nodes.len()).then_some(())
        });
        monitor
    }

    /// Returns the result of an instant query, which is empty if the query fails.
    pub fn query(&self, query: &str) -> Vec<Value> {
        list(&self.get("query", &[("query", query)])["result"])
    }

    /// Returns the alerts that are pending or firing, each with the `for` duration of its rule.
    pub fn active_alerts(&self) -> BTreeMap<String, Duration> {
        let groups = list(&self.get("rules", &[])["groups"]);
        let rules = groups.iter().flat_map(|group| list(&group["rules"]));
        let name_and_duration = |rule: Value| {
            let duration = Duration::from_secs_f64(rule["duration"].as_f64()?);
            Some((rule["name"].as_str()?.to_owned(), duration))
        };
        rules
            .filter(|rule| !list(&rule["alerts"]).is_empty())
            .filter_map(name_and_duration)
            .collect()
    }

    fn get(&self, path: &str, params: &[(&str, &str)]) -> Value {
        let url = format!("http://127.0.0.1:{}/api/v1/{path}", self.port);
        http::get(&url, params).json()["data"].take()
    }
}

fn list(value: &Value) -> Vec<Value> {
    value.as_array().cloned().unwrap_or_default()
}
