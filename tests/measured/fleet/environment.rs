//! Starts all programs of the fleet, connects them, and applies faults to them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_testkit::Proxy;
use varve_testkit::dependency::{self, Program};
use varve_testkit::servers::{self, Server};
use varve_tests::alertmanager::{Alertmanager, Receiver};
use varve_tests::http;
use varve_tests::network::Network;
use varve_tests::process::wait_for;

use super::incidents::Incident;
use super::nodes::{self, Nodes};
use super::noisy_tenant::overload::{self, Overload};
use super::options::Options;
use super::scale::Scale;
use super::schedule::{Fault, Schedule};
use super::senders::{Sender, SenderSetup, SiteServers};
use super::short_lived_job::ShortLivedJob;
use super::sites::{CUT_SHARD, HA_PAIR, SHARDED, SITES, Site};
use super::targets::Targets;
use super::{TICK, chart, rules, slos};

/// Timeout for each step of the warm-up.
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(360);

/// The external programs that the harness does not locate by itself.
pub(super) struct Programs {
    prometheus: &'static Program,
    helm: &'static Program,
    /// Sloth, if the run has SLOs.
    sloth: Option<&'static Program>,
}

impl Programs {
    /// Reports a skipped test and returns `None` if a program is missing.
    pub(super) fn require(options: &Options) -> Option<Self> {
        let prometheus = dependency::PROMETHEUS_3.require()?;
        let sloth = if options.slos > 0 { Some(dependency::SLOTH.require()?) } else { None };
        Some(Self { prometheus, helm: dependency::HELM.require()?, sloth })
    }
}

pub(super) struct Environment {
    /// The start of the scenario, in milliseconds since the epoch.
    pub(super) origin_ms: i64,
    /// The directory for logs and data.
    pub(super) dir: PathBuf,
    /// The notifications that the Prometheus servers cause.
    pub(super) expected: Receiver,
    /// The notifications that Varve causes.
    pub(super) actual: Receiver,
    pub(super) overload: Overload,
    /// A load balancer for the test's own requests.
    pub(super) client_link: Proxy,
    /// The Alertmanager of Varve.
    pub(super) alertmanager: Alertmanager,
    scale: Scale,
    sites: Vec<SiteServers>,
    short_lived_job: Option<ShortLivedJob>,
    /// Dropped after all clients. Without its network, their requests would take the default route.
    pub(super) nodes: Nodes,
    bucket_link: Proxy,
    _bucket: Server,
    _senders_alertmanager: Alertmanager,
}

impl Environment {
    /// Starts the fleet, waits until it is in a steady state, and starts the scenario. Reports a
    /// skipped test and returns `None` without root or a required program.
    pub(super) fn start(
        programs: &Programs,
        options: &Options,
        incidents: Vec<Incident>,
        dir: &Path,
    ) -> Option<Self> {
        let (scale, network) = (options.scale, Network::new(options.zones.len())?);
        let containers = if options.has_limits { nodes::containers()? } else { Vec::new() };
        let (expected, actual) = (Receiver::start(), Receiver::start());
        let of_senders = Alertmanager::start("alertmanager-expected", dir, &expected, &[])?;
        let of_varve =
            Alertmanager::start_muting("alertmanager-actual", dir, &actual, overload::TENANT)?;
        let bucket = servers::seaweedfs(chart::BUCKET)?.expect("start SeaweedFS");

        let rules = &rules::files(
            programs.sloth.map(|sloth| slos::generate_rules(sloth, options.slos, dir)),
        );
        let (mut all_targets, mut sites) = (Vec::new(), Vec::new());
        for site in SITES {
            let own = incidents.iter().filter(|incident| incident.site == site).cloned().collect();
            let targets = Targets::start(scale, own);
            let (program, alertmanager) = (programs.prometheus, &of_senders);
            let setup =
                SenderSetup { program, dir, scale, site, targets: &targets, rules, alertmanager };
            sites.push(setup.start());
            all_targets.push(targets);
        }

        let host = network.host_address();
        let link = |target| Proxy::start_on(host, vec![target]).expect("start a proxy");
        let bucket_link = link(SocketAddr::from(([127, 0, 0, 1], bucket.port())));
        let address = of_varve.address().parse().expect("parse the address");
        let alertmanager_link = link(address);
        let values =
            chart::values(scale, rules, bucket_link.address(), alertmanager_link.address());
        let pod = chart::render(programs.helm, dir, &values);
        let nodes = Nodes::new(options, dir, network, &containers, &pod);
        let mut fleet = Self {
            origin_ms: 0,
            dir: dir.to_owned(),
            expected,
            actual,
            overload: Overload::new(nodes.tenant_urls(overload::TENANT)),
            nodes,
            client_link: Proxy::start_on("127.0.0.1", Vec::new()).expect("start a proxy"),
            alertmanager: of_varve,
            scale,
            sites,
            short_lived_job: None,
            bucket_link,
            _bucket: bucket,
            _senders_alertmanager: of_senders,
        };
        // Each site also has a Watchdog alert.
        let initial_alerts = incidents.iter().filter(|i| i.is_initial()).count() + SITES.len();
        fleet.warm_up(initial_alerts);
        fleet.origin_ms = SystemClock.now_ms();
        all_targets.iter().for_each(|targets| targets.start_scenario(fleet.origin_ms));
        Some(fleet)
    }

    /// Returns the current scenario time.
    pub(super) fn elapsed_ms(&self) -> i64 {
        SystemClock.now_ms() - self.origin_ms
    }

    /// Returns the base URLs of the Prometheus servers that have all series of `site`.
    pub(super) fn prometheus_urls(&self, site: &Site) -> Vec<String> {
        let own = self.sites.iter().filter(|servers| servers.site == site);
        own.flat_map(SiteServers::oracle_urls).collect()
    }

    /// Applies the scheduled faults until the scenario time `until_ms`.
    pub(super) fn follow(&mut self, schedule: &Schedule, until_ms: i64) {
        while self.elapsed_ms() < until_ms {
            self.apply(&schedule.active_at(self.elapsed_ms()));
            std::thread::sleep(TICK);
        }
    }

    /// Puts exactly the given faults into effect, and routes the senders to the available nodes.
    fn apply(&mut self, faults: &[Fault]) {
        if faults.contains(&Fault::HangingBucket) {
            self.bucket_link.hang();
        } else {
            self.bucket_link.reconnect();
        }
        self.nodes.apply(faults);
        self.overload.set_active(faults.contains(&Fault::Overload));
        self.client_link.set_targets(self.nodes.endpoints());
        for SiteServers { site, senders, .. } in &self.sites {
            for Sender { replica, shard, link, .. } in senders {
                let is_cut_off = faults.contains(&Fault::SiteCutOff(site))
                    || (*site == HA_PAIR && faults.contains(&Fault::ReplicaCutOff(*replica)))
                    || (*site == SHARDED
                        && *shard == CUT_SHARD
                        && faults.contains(&Fault::ShardCutOff));
                link.set_targets(if is_cut_off { Vec::new() } else { self.nodes.endpoints() });
            }
        }
        let job_site = SITES.into_iter().find(|site| faults.contains(&Fault::ShortLivedJob(site)));
        let running = self.short_lived_job.take();
        let start = |site| ShortLivedJob::start(&self.client_link.url(), site, self.scale);
        self.short_lived_job = job_site.map(|site| running.unwrap_or_else(|| start(site)));
    }

    fn warm_up(&mut self, initial_alerts: usize) {
        self.run_until("the cluster is healthy", |fleet| fleet.nodes.is_healthy());
        self.run_until("the initial alerts are notified", |fleet| {
            [&fleet.expected, &fleet.actual].iter().all(|r| r.alerts().len() >= initial_alerts)
        });
        for site in SITES {
            let url = format!("{}/api/v1/query", self.nodes.tenant_url(site.tenant));
            for rule in rules::recordings(site, self.scale) {
                let selector = format!("{}{{cluster=\"{}\"}}", rule.name, site.name);
                self.run_until(&format!("{selector} is recorded"), |_| {
                    http::get(&url, &[("query", &selector)]).json()["data"]["result"][0].is_object()
                });
            }
        }
    }

    fn run_until(&mut self, condition: &str, holds: impl Fn(&Self) -> bool) {
        wait_for(condition, WARM_UP_TIMEOUT, || {
            self.apply(&[]);
            assert!(self.nodes.unexpected_exits.is_empty(), "{:?}", self.nodes.unexpected_exits);
            let result = holds(self).then_some(());
            if result.is_none() {
                std::thread::sleep(TICK);
            }
            result
        });
    }
}
