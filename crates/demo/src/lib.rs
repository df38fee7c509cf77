//! The simulated clusters of `varve demo`.
//!
//! Every series in `cluster.rs` is a function of time (`signal.rs`). The history, which `history.rs`
//! writes directly to the bucket, therefore joins the live samples without a step. `live.rs` sends
//! these samples over the HTTP API, like an HA pair of Prometheus servers.

mod cluster;
mod fleet;
mod history;
mod live;
mod metrics;
mod signal;

pub use fleet::Fleet;
pub use live::Simulation;

/// The error of a simulation. Its message is shown to the user.
pub type DemoError = Box<dyn std::error::Error + Send + Sync>;

/// The rule file that the server must load for the default tenant.
pub const RULES: &str = include_str!("rules.yml");

/// The rule file that the server must evaluate for each cluster of the default tenant.
pub const CLUSTER_RULES: &str = include_str!("cluster-rules.yml");

/// A metric and the series limit that the server must apply to it. One cluster exceeds the limit.
pub const SERIES_LIMIT: (&str, u64) = ("checkout_payment_retries_total", 50);

/// Queries that return data for the default tenant.
pub const EXAMPLE_QUERIES: [&str; 4] = [
    r#"sum by (cluster) (rate(http_requests_total{code="500"}[5m]))"#,
    r#"rate(http_request_duration_seconds{cluster="prod-eu-west-1-01"}[5m])"#,
    "node_filesystem_avail_bytes / node_filesystem_size_bytes",
    "sum by (job) (increase(http_requests_total[30d]))",
];
