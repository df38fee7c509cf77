//! The monitored Kubernetes clusters. They are called sites here, because Varve is a cluster too.

pub(super) const MAIN_TENANT: &str = "anonymous";
pub(super) const QUIET_TENANT: &str = "team-a";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Site {
    /// The value of the `cluster` label.
    pub(super) name: &'static str,
    pub(super) tenant: &'static str,
    /// Number of Prometheus servers that scrape each target.
    pub(super) replicas: usize,
    /// Number of Prometheus servers among which the targets are divided.
    pub(super) shards: usize,
    /// Minimum number of parallel remote write queues in each server.
    pub(super) queues: usize,
    pub(super) uses_remote_write_2: bool,
}

const PLAIN: Site = Site {
    name: "",
    tenant: MAIN_TENANT,
    replicas: 1,
    shards: 1,
    queues: 1,
    uses_remote_write_2: false,
};

pub(super) const HA_PAIR: &Site = &Site { name: "eu-1", replicas: 2, ..PLAIN };
/// The sites of the main tenant that have one server.
pub(super) const SINGLE_SERVERS: [&Site; 2] = [
    &Site { name: "us-1", uses_remote_write_2: true, ..PLAIN },
    // A large server has many queues, which lag by different amounts after an outage.
    &Site { name: "ap-1", queues: 4, ..PLAIN },
];
/// A site whose servers differ only in `prometheus_replica`, like the servers of an HA pair.
pub(super) const SHARDED: &Site = &Site { name: "sa-1", shards: 2, ..PLAIN };
/// The shard of [`SHARDED`] that loses its connection to Varve.
pub(super) const CUT_SHARD: usize = 1;
/// A site without incidents, whose sender is never cut off.
pub(super) const QUIET: &Site = &Site { name: "lab-1", tenant: QUIET_TENANT, ..PLAIN };

pub(super) const SITES: [&Site; 5] =
    [HA_PAIR, SINGLE_SERVERS[0], SINGLE_SERVERS[1], SHARDED, QUIET];

/// Returns the shard of [`SHARDED`] that scrapes `job`.
pub(super) fn shard_of(job: &str) -> usize {
    usize::from(matches!(job, "gateway" | "database"))
}
