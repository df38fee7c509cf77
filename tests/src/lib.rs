//! Harness for system tests. It uses real processes, ports and disks. Results are checked against
//! Prometheus 3.17, which the tests call the oracle.
//!
//! Each child process is killed by PID when the value that started it is dropped. If an external
//! dependency is not installed, the test is skipped with a notice. In CI, a missing dependency is
//! an error.

#![allow(
    clippy::print_stderr,
    clippy::missing_panics_doc,
    reason = "a test harness prints progress and panics on failure"
)]

pub mod alertmanager;
pub mod api_server;
pub mod background_writer;
pub mod certificates;
pub mod client;
pub mod compare;
pub mod container;
pub mod cpu_baseline;
pub mod differ;
pub mod http;
pub mod kubernetes;
pub mod ledger;
pub mod monitor;
pub mod network;
pub mod oracle;
pub mod process;
pub mod prometheus;
pub mod promqltest;
pub mod proxy;
pub mod remote_read;
pub mod remote_write;
pub mod report;
pub mod scrape;
pub mod seed;
pub mod streaming;
pub mod thanos;
#[cfg(test)]
mod tidy;
pub mod tmpfs;
pub mod traffic;
pub mod varve;
pub mod volume;
pub mod write_load;
