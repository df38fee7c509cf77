//! Harness for system tests. It uses real processes, ports and disks. Results are checked against
//! Prometheus 3.17, which the tests call the oracle.
//!
//! Each child process is killed by PID when the value that started it is dropped. A test is
//! skipped if an external program is unavailable: see [`varve_testkit::dependency`].

#![allow(
    clippy::print_stderr,
    clippy::missing_panics_doc,
    reason = "a test harness prints progress and panics on failure"
)]

pub mod alertmanager;
pub mod api_server;
pub mod background_writer;
pub mod cardinality_spike;
pub mod certificates;
pub mod client;
pub mod compare;
pub mod differ;
pub mod files;
pub mod guide;
pub mod http;
#[cfg(test)]
mod invariants;
pub mod kubernetes;
pub mod ledger;
pub mod monitor;
mod mount;
pub mod network;
pub mod oracle;
pub mod process;
pub mod prometheus;
#[cfg(feature = "test-series")]
pub mod promqltest;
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
