//! The Prometheus servers of a site, configured from the guides in docs/send-data.

use std::path::Path;

use serde_json::{Value, json};
use varve_testkit::Proxy;
use varve_testkit::dependency::Program;
use varve_tests::alertmanager::Alertmanager;
use varve_tests::guide::{SenderConfig, merge};
use varve_tests::prometheus::Prometheus;

use super::rules::RuleFile;
use super::scale::Scale;
use super::sites::{MAIN_TENANT, Site, shard_of};
use super::targets::Targets;

/// The value of the `prometheus` label, which kube-prometheus-stack sets in every cluster.
pub(super) const PROMETHEUS_LABEL: &str = "monitoring/kube-prometheus-stack-prometheus";

/// A Prometheus server and its connection to Varve.
pub(super) struct Sender {
    pub(super) replica: usize,
    pub(super) shard: usize,
    prometheus: Prometheus,
    pub(super) link: Proxy,
}

/// The Prometheus servers of a site.
pub(super) struct SiteServers {
    pub(super) site: &'static Site,
    pub(super) senders: Vec<Sender>,
    /// The server that receives the samples of all shards and evaluates the rules, if the site is
    /// sharded. No fault affects its input.
    shard_receiver: Option<Prometheus>,
}

impl SiteServers {
    /// Returns the base URLs of the servers that have all series of the site.
    pub(super) fn oracle_urls(&self) -> Vec<String> {
        match &self.shard_receiver {
            Some(receiver) => vec![receiver.url("")],
            None => self.senders.iter().map(|sender| sender.prometheus.url("")).collect(),
        }
    }
}

/// The inputs that all servers of a site share.
pub(super) struct SenderSetup<'a> {
    pub(super) program: &'a Program,
    pub(super) dir: &'a Path,
    pub(super) scale: Scale,
    pub(super) site: &'static Site,
    pub(super) targets: &'a Targets,
    /// The rule files of all tenants.
    pub(super) rules: &'a [RuleFile],
    /// The Alertmanager that receives the expected alerts.
    pub(super) alertmanager: &'a Alertmanager,
}

impl SenderSetup<'_> {
    /// Starts the servers. Their links have no route to Varve yet.
    pub(super) fn start(&self) -> SiteServers {
        let site = self.site;
        let shard_receiver = (site.shards > 1).then(|| self.start_shard_receiver());
        let servers = (0..site.shards)
            .flat_map(|shard| (0..site.replicas).map(move |replica| (shard, replica)));
        let start = |(shard, replica)| self.start_sender(shard, replica, shard_receiver.as_ref());
        SiteServers { site, senders: servers.map(start).collect(), shard_receiver }
    }

    fn start_shard_receiver(&self) -> Prometheus {
        let mut file = self.rule_settings();
        file["global"]["external_labels"] = json!({"cluster": self.site.name});
        let name = format!("{}-receiver", self.site.name);
        Prometheus::run(self.program, &name, self.dir, &file.to_string(), "")
    }

    fn start_sender(&self, shard: usize, replica: usize, receiver: Option<&Prometheus>) -> Sender {
        let link = Proxy::start_on("127.0.0.1", Vec::new()).expect("start a proxy");
        // The Prometheus Operator omits the number of the first shard from pod names.
        let suffix =
            if shard == 0 { replica.to_string() } else { format!("shard-{shard}-{replica}") };
        let mut config = self.documented_config(&suffix);
        config.use_url(&link.url());
        self.add_scraping(&mut config, shard);
        match receiver {
            Some(receiver) => add_receiver(&mut config, receiver),
            None if replica == 0 => self.add_rules(&mut config),
            None => {}
        }
        let (name, file) = (format!("{}-{suffix}", self.site.name), config.file.to_string());
        // A queue that reshards at the start of a fault must not discard its samples.
        let settings = (file.as_str(), config.features.as_str());
        let prometheus =
            Prometheus::run_with_flush_deadline(self.program, &name, self.dir, settings, "1h");
        Sender { replica, shard, prometheus, link }
    }

    fn documented_config(&self, pod_suffix: &str) -> SenderConfig {
        let mut config = SenderConfig::basic();
        if self.site.uses_remote_write_2 {
            config.use_remote_write_2();
        }
        if self.site.replicas > 1 {
            config.use_ha_pair();
        }
        if self.site.tenant != MAIN_TENANT {
            config.use_tenant(self.site.tenant);
        }
        config.replace("/global/external_labels/cluster", self.site.name);
        // The Prometheus Operator sets these labels, even for a single server.
        let labels = json!({
            "prometheus": PROMETHEUS_LABEL,
            "prometheus_replica": format!("prometheus-kube-prometheus-stack-prometheus-{pod_suffix}"),
        });
        merge(&mut config.file["global"]["external_labels"], labels);
        config
    }

    fn add_scraping(&self, config: &mut SenderConfig, shard: usize) {
        let file = &mut config.file;
        file["global"]["scrape_interval"] = format!("{}ms", self.scale.scrape_interval_ms()).into();
        let mut jobs = self.targets.scrape_configs();
        if self.site.shards > 1 {
            jobs.retain(|job| job["job_name"].as_str().map(shard_of) == Some(shard));
        }
        file["scrape_configs"] = jobs.into();
        // Both durations are five seconds by default.
        let five_seconds = self.scale.duration(5.0 / 60.0);
        file["remote_write"][0]["queue_config"] = json!({
            "min_shards": self.site.queues,
            "batch_send_deadline": five_seconds,
            "max_backoff": five_seconds,
        });
    }

    /// Makes a sender evaluate the rules. Their results stay local.
    fn add_rules(&self, config: &mut SenderConfig) {
        merge(&mut config.file, self.rule_settings());
        let results = ".+:.+|ALERTS.*|sloth_slo_info";
        config.file["remote_write"][0]["write_relabel_configs"] =
            json!([{"source_labels": ["__name__"], "regex": results, "action": "drop"}]);
    }

    /// Writes the site's rule files, and returns the settings with which a server evaluates them.
    fn rule_settings(&self) -> Value {
        let write = |file: &RuleFile| {
            let path = self.dir.join(format!("{}-{}.yml", self.site.name, file.name));
            let content = json!({"groups": file.groups(self.scale)});
            std::fs::write(&path, content.to_string()).expect("write the rules");
            path
        };
        let files = self.rules.iter().filter(|file| file.tenant == self.site.tenant);
        let alertmanager = json!({"static_configs": [{"targets": [self.alertmanager.address()]}]});
        json!({
            "global": {"evaluation_interval": self.scale.duration(1.0)},
            "rule_files": files.map(write).collect::<Vec<_>>(),
            "alerting": {"alertmanagers": [alertmanager]},
        })
    }
}

/// Makes a shard also write to `receiver`, without its external labels.
fn add_receiver(config: &mut SenderConfig, receiver: &Prometheus) {
    let endpoints = config.file["remote_write"].as_array_mut().expect("the shard has endpoints");
    let mut endpoint = endpoints[0].clone();
    endpoint["url"] = receiver.write_url().into();
    endpoint["write_relabel_configs"] =
        json!([{"regex": "cluster|prometheus|prometheus_replica", "action": "labeldrop"}]);
    endpoints.push(endpoint);
}
