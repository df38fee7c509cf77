//! Test doubles, test data and helpers shared by the tests of all crates.
//!
//! - [`FakeGcs`] is an in-memory Google Cloud Storage server, and [`FaultyStore`] injects faults
//!   into any object store. [`BucketProxy`] injects faults into the HTTP requests to a server.
//! - [`Proxy`] balances, delays or interrupts TCP connections.
//! - [`Container`] limits the memory and CPU time of a process.
//! - [`process`] runs child processes, and [`ProcessStats`] reports their memory and CPU time.
//! - [`PanicWatch`] detects panics in the spawned tasks of a simulation.
//! - [`servers`] starts the S3 and Azure emulators.
//! - [`blocks`] and [`conformance`] provide test data produced by Prometheus and Thanos.
//! - [`load`] generates the metrics of a Kubernetes cluster, and [`dashboards`] queries them.
//! - [`dependency`] locates external programs and reports skipped tests.
//! - [`cases`] and [`by_tier`] size a test for the quick or the long tier.

pub mod blocks;
mod bucket_proxy;
pub mod conformance;
mod container;
pub mod dashboards;
pub mod dependency;
mod faulty;
mod gcs;
pub mod load;
mod panics;
mod port;
pub mod process;
mod process_stats;
mod proxy;
pub mod servers;
mod tier;
mod worker;

pub use bucket_proxy::{BucketProxy, BucketRequest, Fault};
pub use container::Container;
pub use faulty::{FaultyStore, Gate};
pub use gcs::FakeGcs;
pub use panics::PanicWatch;
pub use port::free_port;
pub use process_stats::ProcessStats;
pub use proxy::Proxy;
pub use tier::{by_tier, cases, seed};
pub use worker::assert_frees_worker;

/// The roles that serve writes and queries. A compactor or a ruler would add background work.
pub const SERVING_ROLES: &str = "distributor,ingester,querier,store-gateway";

/// Returns the last 30 lines of a log.
fn log_tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}

/// Prints the last 30 lines of a process' log to standard error.
#[expect(clippy::print_stderr, reason = "the test harness shows this output if a test fails")]
fn print_log_tail(process: &str, log: &str) {
    eprintln!("--- last log lines of {process}\n{}", log_tail(log));
}

/// Returns the value of an environment variable, or `None` if it is unset or empty.
#[expect(clippy::disallowed_methods, reason = "tests are configured through the environment")]
fn env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
