//! The Prometheus servers of a site, configured from the guides in docs/send-data.

use std::path::Path;

use serde_json::json;
use varve_testkit::Proxy;
use varve_testkit::dependency::Program;
use varve_tests::alertmanager::Alertmanager;
use varve_tests::guide::{SenderConfig, merge};
use varve_tests::prometheus::Prometheus;

use super::rules;
use super::scale::Scale;
use super::sites::{MAIN_TENANT, Site};
use super::targets::Targets;

/// The value of the `prometheus` label, which kube-prometheus-stack sets in every cluster.
pub(super) const PROMETHEUS_LABEL: &str = "monitoring/kube-prometheus-stack-prometheus";

/// A Prometheus server and its connection to Varve.
pub(super) struct Sender {
    pub(super) site: &'static Site,
    pub(super) replica: usize,
    pub(super) prometheus: Prometheus,
    pub(super) link: Proxy,
}

/// The inputs that all servers of a site share.
pub(super) struct SenderSetup<'a> {
    pub(super) program: &'a Program,
    pub(super) dir: &'a Path,
    pub(super) scale: Scale,
    pub(super) site: &'static Site,
    pub(super) targets: &'a Targets,
    /// The Alertmanager that receives the expected alerts.
    pub(super) alertmanager: &'a Alertmanager,
}

impl SenderSetup<'_> {
    /// Starts a server whose link has no route to Varve yet.
    pub(super) fn start(&self, replica: usize) -> Sender {
        let link = Proxy::start_on("127.0.0.1", Vec::new()).expect("start a proxy");
        let mut config = self.documented_config(replica);
        config.use_url(&link.url());
        self.add_scraping(&mut config);
        self.add_rules(&mut config, replica);
        let (name, file) = (format!("{}-{replica}", self.site.name), config.file.to_string());
        let prometheus = Prometheus::run(self.program, &name, self.dir, &file, &config.features);
        Sender { site: self.site, replica, prometheus, link }
    }

    fn documented_config(&self, replica: usize) -> SenderConfig {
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
            "prometheus_replica": format!("prometheus-kube-prometheus-stack-prometheus-{replica}"),
        });
        merge(&mut config.file["global"]["external_labels"], labels);
        config
    }

    fn add_scraping(&self, config: &mut SenderConfig) {
        let file = &mut config.file;
        file["global"]["scrape_interval"] = format!("{}ms", self.scale.scrape_interval_ms()).into();
        file["scrape_configs"] = self.targets.scrape_configs();
        // Both durations are five seconds by default.
        let five_seconds = self.scale.duration(5.0 / 60.0);
        file["remote_write"][0]["queue_config"] = json!({
            "min_shards": self.site.shards,
            "batch_send_deadline": five_seconds,
            "max_backoff": five_seconds,
        });
    }

    /// Makes the first server of the site evaluate the rules. Their results stay local.
    fn add_rules(&self, config: &mut SenderConfig, replica: usize) {
        if replica > 0 {
            return;
        }
        let write = |file: &rules::RuleFile| {
            let path = self.dir.join(format!("{}-{}.yml", self.site.name, file.name));
            let content = json!({"groups": file.groups(self.scale)});
            std::fs::write(&path, content.to_string()).expect("write the rules");
            path
        };
        let alertmanager = json!({"static_configs": [{"targets": [self.alertmanager.address()]}]});
        let settings = json!({
            "global": {"evaluation_interval": self.scale.duration(1.0)},
            "rule_files": rules::files(self.site).map(write).collect::<Vec<_>>(),
            "alerting": {"alertmanagers": [alertmanager]},
        });
        merge(&mut config.file, settings);
        config.file["remote_write"][0]["write_relabel_configs"] =
            json!([{"source_labels": ["__name__"], "regex": ".+:.+|ALERTS.*", "action": "drop"}]);
    }
}
