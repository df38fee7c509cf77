//! Cluster membership, partition placement and gRPC channels between nodes.
//!
//! All processes that share a bucket form one cluster.
//!
//! - [`Table`], the cluster table, lists the nodes and the replicas of each partition. Each version
//!   is an object in the bucket.
//! - [`Cluster`] manages one process's membership.
//! - [`Topology`] is the view of the table that the process's roles use.
//! - [`TenantRanges`] assigns a tenant's series to its partitions.
//! - [`Pool`] provides the channels between roles. Roles use them even within one process, so that
//!   there is a single code path. If a [`Link`] breaks, another node relays its calls.

mod address;
mod admission;
mod balance;
mod broadcast;
mod bucket_isolation;
mod checkpoint;
mod checkpoint_record;
mod clean_shutdown;
mod clocks;
mod connection;
mod control;
mod credentials;
mod damage;
mod data_dir;
mod delta;
mod digests;
mod gc;
mod growth;
mod grpc;
mod heartbeat;
mod invariants;
mod isolation;
mod leader_balance;
mod lease;
mod link;
mod link_monitor;
mod local;
mod losses;
mod majority;
mod member;
mod node;
mod operations;
mod ownership;
mod peers;
mod placement;
mod pool;
mod probe;
mod problem_groups;
mod problems;
mod ranges;
mod reach;
mod reconcile;
mod relay;
mod replication;
mod reports;
mod restores;
mod route;
mod routes;
mod series_balance;
mod serve;
mod status;
mod store;
mod table;
mod table_guard;
#[cfg(test)]
mod tests;
mod topology;
mod unshipped;
mod upgrade;
mod versions;
mod zones;

pub use address::{Address, AddressError};
pub use credentials::{Credentials, Secret};
pub use link::Link;
pub use local::LocalNetwork;
pub use losses::{AcknowledgedLoss, Loss};
pub use majority::{MajorityView, MajorityViewFn};
pub use node::{Cluster, ClusterConfig, ClusterError, ClusterHealth, Deps, NodeConfig};
pub use ownership::{RoleMembers, RoleMembersFn};
pub use placement::{partition_order, rendezvous};
pub use pool::{Channel, Pool, RpcConfig};
pub use ranges::TenantRanges;
pub use reports::ReplicaReport;
pub use restores::BucketCoverage;
pub use routes::LateRoutes;
pub use serve::{MAX_MESSAGE, serve_external, serve_local, serve_tcp};
pub use store::TableStore;
pub use table::{FormerGroup, Node, NodeInfo, Partition, Replica, Spread, Table, TableError};
pub use topology::{Group, GroupMember, ReplicaState, Topology};
pub use upgrade::activate_stored_format;
