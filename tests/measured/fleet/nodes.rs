//! The Varve cluster: nodes in three zones, each on its own emulated machine.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use varve_model::format;
use varve_testkit::Container;
use varve_tests::guide::{merge, parse_yaml, yaml_example};
use varve_tests::http;
use varve_tests::network::Network;
use varve_tests::varve::{Varve, status};

use super::chart::Pod;
use super::options::Options;
use super::schedule::{Fault, NODES, Release};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Memory limit of a node in a container, in MiB.
const MEMORY_LIMIT_MIB: u64 = 512;
/// CPU limit of a node in a container. Three nodes leave half a core of a two-core machine.
const CPU_LIMIT_MILLICORES: u64 = 500;

/// Returns one container for each node. Reports a skipped test and returns `None` without cgroups.
pub(super) fn containers() -> Option<Vec<Arc<Container>>> {
    let container = |index| {
        let container = Container::new(&format!("fleet-{index}"), MEMORY_LIMIT_MIB)?;
        container.with_cpu_limit(CPU_LIMIT_MILLICORES).map(Arc::new)
    };
    (0..NODES).map(container).collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Stopped,
    /// The process was launched at this time and is not ready yet.
    Starting(Instant),
    Ready,
    Terminating,
}

struct Node {
    varve: Varve,
    state: State,
    /// The highest resident memory of the processes that the test has killed, in bytes.
    killed_peak_memory: u64,
    /// The time from the last launch until the node was ready.
    startup: Duration,
}

/// The binaries and the configuration from which each [`Release`] is installed.
struct Releases {
    current: String,
    previous: String,
    config: String,
}

impl Releases {
    /// Makes `varve` run `release` from its next start.
    fn install(&self, varve: &mut Varve, release: Release) {
        let mut config = parse_yaml(&self.config);
        if release != Release::Current {
            merge(&mut config, yaml_example("docs/operations/upgrades.md", "max_format: "));
        }
        varve.set_config(&config.to_string());
        let binary = if release == Release::Previous { &self.previous } else { &self.current };
        varve.set_binary(Path::new(binary));
    }
}

pub(super) struct Nodes {
    nodes: Vec<Node>,
    releases: Releases,
    /// The zone of each node.
    zones: &'static [usize],
    /// The nodes that the load balancer avoids, because they are cut off from the majority.
    isolated: Vec<usize>,
    /// The senders and receivers of the packets that are being dropped.
    broken_links: Vec<(usize, usize)>,
    /// One message for each time that a node exited without a signal.
    pub(super) unexpected_exits: Vec<String>,
    network: Network,
}

impl Nodes {
    /// Configures one node on each machine, in the container with the same index if there is one.
    /// [`Self::apply`] starts the nodes.
    pub(super) fn new(
        options: &Options,
        dir: &Path,
        network: Network,
        containers: &[Arc<Container>],
        pod: &Pod,
    ) -> Self {
        let releases = Releases {
            current: options.binary.clone(),
            previous: options.previous_binary.as_ref().unwrap_or(&options.binary).clone(),
            config: pod.config.clone(),
        };
        let node = |(index, machine): (usize, _)| {
            let name = format!("varve-{index}");
            let mut varve = Varve::new(&releases.previous, &name, dir)
                .on_machine(machine)
                .config(&pod.config)
                .bucket(&pod.bucket_url)
                .env("VARVE_NODE_NAME", &name)
                .env("VARVE_ZONE", &format!("zone-{}", options.zones[index]))
                .env("AWS_ACCESS_KEY_ID", "test")
                .env("AWS_SECRET_ACCESS_KEY", "test");
            if let Some(container) = containers.get(index) {
                varve = varve.in_container(container);
            }
            Node { varve, state: State::Stopped, killed_peak_memory: 0, startup: Duration::ZERO }
        };
        let nodes = network.machines().iter().enumerate().map(node).collect();
        Self {
            nodes,
            releases,
            zones: options.zones,
            isolated: Vec::new(),
            broken_links: Vec::new(),
            unexpected_exits: Vec::new(),
            network,
        }
    }

    /// Stops, starts and isolates nodes so that exactly the given faults are in effect.
    pub(super) fn apply(&mut self, faults: &[Fault]) {
        for (index, node) in self.nodes.iter_mut().enumerate() {
            if let Some(status) = node.exit_status() {
                self.unexpected_exits.push(format!("varve-{index} exited with {status}"));
                node.state = State::Stopped;
            }
            let rollout = faults.iter().find_map(|fault| match fault {
                Fault::Rollout(node, release) if *node == index => Some(*release),
                _ => None,
            });
            if faults.contains(&Fault::Outage) || faults.contains(&Fault::Crash(index)) {
                node.kill();
            } else if faults.contains(&Fault::Shutdown(index)) {
                node.terminate();
            } else if let Some(release) = rollout {
                node.terminate();
                self.releases.install(&mut node.varve, release);
            } else {
                node.keep_running();
            }
        }
        self.apply_network_faults(faults);
    }

    fn apply_network_faults(&mut self, faults: &[Fault]) {
        let (count, zones) = (self.nodes.len(), self.zones);
        let is_alone = |node: usize| faults.contains(&Fault::Isolation(node));
        let is_cut_off = |node: usize| faults.contains(&Fault::ZoneCutOff(zones[node]));
        let is_broken = |&(from, to): &(usize, usize)| {
            is_alone(from)
                || is_alone(to)
                || is_cut_off(from) != is_cut_off(to)
                || faults.contains(&Fault::BrokenLink(from, to))
        };
        let links = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let broken_links: Vec<_> =
            links.filter(|(from, to)| from != to).filter(is_broken).collect();
        if broken_links != self.broken_links {
            let network = &self.network;
            network.heal();
            // Each link needs a process. If they ran in sequence, a busy machine would stretch one
            // fault into a series of partial faults, and delay the update of the load balancer.
            std::thread::scope(|scope| {
                for &(from, to) in &broken_links {
                    scope.spawn(move || network.drop_packets(from, to));
                }
            });
            self.broken_links = broken_links;
        }
        // A node returns to the load balancer once it is ready again.
        let was_isolated = std::mem::take(&mut self.isolated);
        let is_recovering =
            |node: usize| was_isolated.contains(&node) && !self.nodes[node].is_ready();
        let is_avoided =
            |node: &usize| is_alone(*node) || is_cut_off(*node) || is_recovering(*node);
        self.isolated = (0..count).filter(is_avoided).collect();
    }

    /// Returns the HTTP addresses of the nodes that are ready and not isolated.
    pub(super) fn endpoints(&self) -> Vec<SocketAddr> {
        let nodes = self.nodes.iter().enumerate();
        nodes
            .filter(|(index, node)| node.state == State::Ready && !self.isolated.contains(index))
            .map(|(_, node)| node.varve.url("").replace("http://", ""))
            .map(|address| address.parse().expect("parse the address"))
            .collect()
    }

    /// Returns whether all nodes are ready and the cluster reports no problem.
    pub(super) fn is_healthy(&self) -> bool {
        self.endpoints().len() == self.nodes.len()
            && status(&self.nodes[0].varve).is_some_and(|status| {
                let is_settled = status.moving == 0 && status.problems.is_empty();
                is_settled && status.nodes.len() == self.nodes.len()
            })
    }

    /// Returns the names of the nodes that are not ready.
    pub(super) fn unready(&self) -> impl Iterator<Item = String> {
        let unready = self.nodes.iter().enumerate().filter(|(_, node)| node.state != State::Ready);
        unready.map(|(index, _)| format!("varve-{index}"))
    }

    /// Describes each node that does not write the newest cluster format.
    pub(super) fn with_old_format(&self) -> impl Iterator<Item = String> {
        let formats = self.nodes.iter().map(|node| node.varve.metric("varve_cluster_format"));
        let old = formats.enumerate().filter(|(_, own)| *own != f64::from(format::supported()));
        old.map(|(index, own)| format!("varve-{index} writes format {own}"))
    }

    /// Returns the output of `varve cluster status` for the first node, or `None` if it fails.
    pub(super) fn status_text(&self) -> Option<String> {
        self.nodes[0].varve.cluster(&["status"]).ok()
    }

    /// Returns a Markdown table of each node's peak memory and last startup time.
    pub(super) fn usage(&mut self) -> String {
        let row = |(index, node): (usize, &mut Node)| {
            let (peak, startup) = (node.peak_memory() >> 20, node.startup.as_secs_f64());
            format!("| varve-{index} | {peak} | {startup:.1} |\n")
        };
        let rows: String = self.nodes.iter_mut().enumerate().map(row).collect();
        format!("| Node | Peak RSS (MiB) | Last startup (s) |\n|---|---|---|\n{rows}")
    }

    /// Returns the base URL of a tenant's API on the first node.
    pub(super) fn tenant_url(&self, tenant: &str) -> String {
        self.tenant_urls(tenant).swap_remove(0)
    }

    /// Returns the base URL of a tenant's API on each node.
    pub(super) fn tenant_urls(&self, tenant: &str) -> Vec<String> {
        self.nodes.iter().map(|node| node.varve.url(&format!("/tenant/{tenant}"))).collect()
    }
}

impl Node {
    /// Returns the exit status of a process that should be running.
    fn exit_status(&mut self) -> Option<std::process::ExitStatus> {
        self.should_run().then(|| self.varve.process().status()).flatten()
    }

    fn is_ready(&self) -> bool {
        let probe = http::client().get(self.varve.url("/-/ready"));
        http::send_within(probe, PROBE_TIMEOUT).status == 200
    }

    fn should_run(&self) -> bool {
        matches!(self.state, State::Starting(_) | State::Ready)
    }

    /// Returns the highest resident memory across restarts, in bytes.
    fn peak_memory(&mut self) -> u64 {
        let is_running = self.should_run() && self.exit_status().is_none();
        let current = if is_running { self.varve.process().peak_memory() } else { 0 };
        current.max(self.killed_peak_memory)
    }

    fn kill(&mut self) {
        self.killed_peak_memory = self.peak_memory();
        self.varve.kill();
        self.state = State::Stopped;
    }

    fn terminate(&mut self) {
        if self.should_run() {
            self.varve.process().signal("TERM");
            self.state = State::Terminating;
        }
    }

    /// Starts the process if necessary, and probes it until it is ready. Does not wait.
    fn keep_running(&mut self) {
        match self.state {
            State::Stopped | State::Terminating => {
                self.varve.kill();
                self.varve.launch();
                self.state = State::Starting(Instant::now());
            }
            State::Starting(launched) => {
                if self.is_ready() {
                    (self.state, self.startup) = (State::Ready, launched.elapsed());
                }
            }
            State::Ready => {}
        }
    }
}
