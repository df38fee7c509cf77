//! Test doubles, test data and helpers shared by the tests of all crates.
//!
//! - [`FakeGcs`] is an in-memory Google Cloud Storage server, and [`FaultyStore`] injects faults
//!   into any object store. [`BucketProxy`] injects faults into the HTTP requests to a server.
//! - [`servers`] starts the S3 and Azure emulators.
//! - [`blocks`] and [`conformance`] provide test data produced by Prometheus and Thanos.
//! - [`dependency`] locates external programs and reports skipped tests.
//! - [`cases`] and [`by_tier`] size a test for the quick or the long tier.

pub mod blocks;
mod bucket_proxy;
pub mod conformance;
pub mod dependency;
mod faulty;
mod gcs;
mod port;
pub mod servers;
mod tier;

pub use bucket_proxy::{BucketProxy, BucketRequest, Fault};
pub use faulty::{FaultyStore, Gate};
pub use gcs::FakeGcs;
pub use port::free_port;
pub use tier::{by_tier, cases};

/// Returns the value of an environment variable, or `None` if it is unset or empty.
#[expect(clippy::disallowed_methods, reason = "tests are configured through the environment")]
fn env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
