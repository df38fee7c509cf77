//! The objects of the simulated cluster: nodes, workloads and pods.

use super::page::hash_fraction;

/// A Kubernetes node.
pub struct Node {
    /// The node name.
    pub name: &'static str,
    /// The node's IP address.
    pub address: &'static str,
}

/// The nodes of the simulated cluster.
pub const NODES: [Node; 3] = [
    Node { name: "node-a", address: "10.0.0.1" },
    Node { name: "node-b", address: "10.0.0.2" },
    Node { name: "node-c", address: "10.0.0.3" },
];

/// The type of a workload's controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Deployment,
    StatefulSet,
    DaemonSet,
}

/// A set of identical pods that one controller manages.
pub(super) struct Workload {
    pub(super) namespace: &'static str,
    pub(super) kind: Kind,
    pub(super) name: &'static str,
    pub(super) replicas: usize,
    pub(super) containers: &'static [&'static str],
    /// The CPU request of each container, in cores. The limit is twice the request.
    pub(super) cores: f64,
    /// The memory request of each container, in bytes. The limit is twice the request.
    pub(super) bytes: f64,
}

const MIB: f64 = 1024.0 * 1024.0;

const fn workload(
    namespace: &'static str,
    kind: Kind,
    name: &'static str,
    replicas: usize,
    containers: &'static [&'static str],
    cores: f64,
    mib: f64,
) -> Workload {
    Workload { namespace, kind, name, replicas, containers, cores, bytes: mib * MIB }
}

pub(super) const WORKLOADS: [Workload; 10] = [
    workload("kube-system", Kind::Deployment, "coredns", 2, &["coredns"], 0.1, 70.0),
    workload("kube-system", Kind::DaemonSet, "kube-proxy", 3, &["kube-proxy"], 0.05, 64.0),
    workload("monitoring", Kind::Deployment, "grafana", 1, &["grafana", "sidecar"], 0.2, 256.0),
    workload(
        "monitoring",
        Kind::StatefulSet,
        "prometheus",
        1,
        &["prometheus", "reloader"],
        1.0,
        2048.0,
    ),
    workload("monitoring", Kind::DaemonSet, "node-exporter", 3, &["node-exporter"], 0.1, 48.0),
    workload("payments", Kind::Deployment, "ledger", 2, &["app"], 0.5, 384.0),
    workload("payments", Kind::Deployment, "gateway", 2, &["app", "proxy"], 0.25, 192.0),
    workload("shop", Kind::Deployment, "checkout", 3, &["app", "proxy"], 0.3, 256.0),
    workload("shop", Kind::Deployment, "cart", 2, &["app"], 0.2, 160.0),
    workload("shop", Kind::StatefulSet, "database", 2, &["postgres"], 1.0, 1024.0),
];

pub(super) const NAMESPACES: [&str; 4] = ["kube-system", "monitoring", "payments", "shop"];

/// The time at which a `cart` pod is replaced, in seconds after the cluster's start.
const REPLACED_AT: f64 = 30.0;
/// The time at which a `checkout` container restarts, in seconds after the cluster's start.
const RESTARTED_AT: f64 = 36.0;

pub(super) struct Pod {
    pub(super) workload: &'static Workload,
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) node: &'static Node,
    /// The pod's start time, in seconds after the cluster's start.
    pub(super) start_time: f64,
}

/// Returns the pods that exist at `seconds` after the cluster's start.
pub(super) fn pods(seconds: f64) -> Vec<Pod> {
    let mut all = Vec::new();
    for spec in &WORKLOADS {
        for i in 0..spec.replicas {
            let replaced = spec.name == "cart" && i == 1 && seconds >= REPLACED_AT;
            let name = match spec.kind {
                Kind::StatefulSet => format!("{}-{i}", spec.name),
                Kind::DaemonSet => format!("{}-{}", spec.name, ["2xk7p", "9fhwq", "tz4md"][i % 3]),
                Kind::Deployment => {
                    let suffix = ["8jq2m", "c5vnw", "x7rkd", "p4zhs"][if replaced { 3 } else { i }];
                    format!("{}-{suffix}", replica_set(spec))
                }
            };
            let uid = format!("{:08x}-0000-4000-8000-{:012x}", hash(&name), hash(spec.name));
            let node = &NODES[(i + spec.name.len()) % NODES.len()];
            let start_time = if replaced { REPLACED_AT } else { 0.0 };
            all.push(Pod { workload: spec, name, uid, node, start_time });
        }
    }
    all
}

fn hash(name: &str) -> u64 {
    (hash_fraction(name) * f64::from(u32::MAX)) as u64
}

/// Returns the name of a Deployment's ReplicaSet.
pub(super) fn replica_set(spec: &Workload) -> String {
    format!("{}-{:x}", spec.name, hash(spec.name) % 0xffff_ffff)
}

impl Pod {
    /// Returns whether the pod is crash looping, which blocks its rollout.
    pub(super) fn is_crash_looping(&self) -> bool {
        self.workload.name == "ledger" && self.name.ends_with("c5vnw")
    }

    /// Returns the container's restart count at `seconds`.
    pub(super) fn restarts(&self, container: &str, seconds: f64) -> f64 {
        if self.is_crash_looping() {
            3.0 + (seconds / 10.0).floor()
        } else if self.restarted(container) && seconds >= RESTARTED_AT {
            1.0
        } else {
            0.0
        }
    }

    /// Returns the time in seconds since the container last started and its counters were reset.
    pub(super) fn uptime(&self, container: &str, seconds: f64) -> f64 {
        if self.restarted(container) && seconds >= RESTARTED_AT {
            return seconds - RESTARTED_AT;
        }
        seconds - self.start_time
    }

    fn restarted(&self, container: &str) -> bool {
        self.workload.name == "checkout" && self.name.ends_with("8jq2m") && container == "app"
    }

    /// Returns the kind and name of the pod's owner.
    pub(super) fn owner(&self) -> (&'static str, String) {
        match self.workload.kind {
            Kind::Deployment => ("ReplicaSet", replica_set(self.workload)),
            Kind::StatefulSet => ("StatefulSet", self.workload.name.to_owned()),
            Kind::DaemonSet => ("DaemonSet", self.workload.name.to_owned()),
        }
    }
}
