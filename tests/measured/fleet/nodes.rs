//! The Varve cluster: one node per zone, each on its own emulated machine.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use varve_tests::http;
use varve_tests::network::Network;
use varve_tests::varve::{Varve, status};

use super::chart::Pod;
use super::schedule::Fault;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Stopped,
    Starting,
    Ready,
    Terminating,
}

struct Node {
    varve: Varve,
    state: State,
}

pub(super) struct Nodes {
    nodes: Vec<Node>,
    isolated: Vec<usize>,
    /// One message for each time that a node exited without a signal.
    pub(super) unexpected_exits: Vec<String>,
    network: Network,
}

impl Nodes {
    /// Configures one node on each machine. [`Self::apply`] starts them.
    pub(super) fn new(binary: &str, dir: &Path, network: Network, pod: &Pod) -> Self {
        let node = |(index, machine)| {
            let name = format!("varve-{index}");
            let varve = Varve::new(binary, &name, dir)
                .on_machine(machine)
                .config(&pod.config)
                .bucket(&pod.bucket_url)
                .env("VARVE_NODE_NAME", &name)
                .env("VARVE_ZONE", &format!("zone-{index}"))
                .env("AWS_ACCESS_KEY_ID", "test")
                .env("AWS_SECRET_ACCESS_KEY", "test");
            Node { varve, state: State::Stopped }
        };
        let nodes = network.machines().iter().enumerate().map(node).collect();
        Self { nodes, isolated: Vec::new(), unexpected_exits: Vec::new(), network }
    }

    /// Stops, starts and isolates nodes so that exactly the given faults are in effect.
    pub(super) fn apply(&mut self, faults: &[Fault]) {
        for (index, node) in self.nodes.iter_mut().enumerate() {
            if let Some(status) = node.exit_status() {
                self.unexpected_exits.push(format!("varve-{index} exited with {status}"));
                node.state = State::Stopped;
            }
            if faults.contains(&Fault::Outage) || faults.contains(&Fault::Crash(index)) {
                node.kill();
            } else if faults.contains(&Fault::Shutdown(index)) {
                node.terminate();
            } else {
                node.keep_running();
            }
        }
        let all = 0..self.nodes.len();
        let isolated: Vec<_> =
            all.clone().filter(|index| faults.contains(&Fault::Isolation(*index))).collect();
        if isolated != self.isolated {
            self.network.heal();
            for &index in &isolated {
                for other in all.clone().filter(|other| *other != index) {
                    self.network.drop_packets(index, other);
                    self.network.drop_packets(other, index);
                }
            }
            self.isolated = isolated;
        }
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

    /// Returns the base URL of a tenant's API on the first node.
    pub(super) fn tenant_url(&self, tenant: &str) -> String {
        self.nodes[0].varve.url(&format!("/tenant/{tenant}"))
    }
}

impl Node {
    /// Returns the exit status of a process that should be running.
    fn exit_status(&mut self) -> Option<std::process::ExitStatus> {
        let should_run = matches!(self.state, State::Starting | State::Ready);
        should_run.then(|| self.varve.process().status()).flatten()
    }

    fn kill(&mut self) {
        self.varve.kill();
        self.state = State::Stopped;
    }

    fn terminate(&mut self) {
        if matches!(self.state, State::Starting | State::Ready) {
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
                self.state = State::Starting;
            }
            State::Starting => {
                let probe = http::client().get(self.varve.url("/-/ready"));
                if http::send_within(probe, PROBE_TIMEOUT).status == 200 {
                    self.state = State::Ready;
                }
            }
            State::Ready => {}
        }
    }
}
