//! Simulates the metrics endpoints of a small Kubernetes cluster.
//!
//! It serves the metrics of kube-state-metrics, the API server and CoreDNS, and of the kubelet,
//! cAdvisor and node_exporter on each node. The endpoints use the text exposition format and listen
//! on loopback.
//!
//! Every value is a function of the time since the cluster started, so simultaneous scrapes are
//! consistent. The scenario includes a container restart, a pod replacement, a stuck rollout, a
//! volume that fills up and a failed job.

mod cadvisor;
mod cluster;
mod control_plane;
mod kubelet;
mod node_exporter;
mod page;
mod server;
mod state_metrics;

pub use cluster::NODES;
pub use server::Cluster;
