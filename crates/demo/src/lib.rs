//! The simulated clusters of `varve demo`.
//!
//! Every series in `fleet.rs` is a function of time (`signal.rs`). The history, which `history.rs`
//! writes directly to the bucket, therefore joins the live samples without a step. `live.rs` sends
//! these samples over the HTTP API, like a Prometheus server.

mod fleet;
mod history;
mod live;
mod signal;

pub use fleet::Fleet;
pub use live::Simulation;

/// The error of a simulation. Its message is shown to the user.
pub type DemoError = Box<dyn std::error::Error + Send + Sync>;

/// The rule file that the server must load for the default tenant.
pub const RULES: &str = include_str!("rules.yml");

/// Queries that return data for the default tenant.
pub const EXAMPLE_QUERIES: [&str; 4] = [
    "sum by (cluster) (rate(http_requests_total[10m]))",
    "histogram_quantile(0.99, rate(http_request_duration_seconds[10m]))",
    "node_filesystem_avail_bytes / node_filesystem_size_bytes",
    "sum by (job) (increase(http_requests_total[30d]))",
];
