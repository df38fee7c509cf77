//! The cluster: who is in it, who hosts what, and channels to them.
//!
//! Processes with one bucket are one cluster. What it consists of is its
//! [`Table`], of which each version is an object of the bucket; [`Cluster`] is
//! a process' part in it, and [`Topology`] what the roles of a process need to
//! know. Roles talk to each other only through channels from [`Pool`], also
//! when they share a process, so that there is one code path.

mod address;
mod checkpoint;
mod control;
mod counted;
mod credentials;
mod delta;
mod digests;
mod folder;
mod growth;
mod grpc;
mod heartbeat;
mod local;
mod member;
mod node;
mod oldest;
mod peers;
mod placement;
mod pool;
mod reports;
mod routes;
mod rules;
mod serve;
mod spread;
mod status;
mod store;
mod succession;
mod table;
#[cfg(test)]
mod tests;
mod topology;
mod versions;

pub use address::{Address, AddressError};
pub use credentials::{Credentials, Secret};
pub use local::LocalNetwork;
pub use node::{Cluster, ClusterConfig, ClusterError, Deps, NodeConfig};
pub use placement::rendezvous;
pub use pool::{Channel, Pool, RpcConfig};
pub use reports::Held;
pub use routes::LateRoutes;
pub use serve::{MAX_MESSAGE, serve_local, serve_tcp};
pub use store::TableStore;
pub use table::{
    FIRST_REPLICA, Former, Loss, Node, NodeInfo, Partition, Replica, Spread, Table, TableError,
};
pub use topology::{Group, GroupMember, Standing, Topology};
