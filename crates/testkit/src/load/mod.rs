//! The load generator, which sends synthetic Kubernetes metrics with remote write 1.0.
//!
//! It uses little CPU time, so that benchmarks measure the server rather than the client.
//!
//! ```text
//! families, values, random ─▶ kube (pods) ─▶ template ─▶ cluster (feeds) ─▶ send ─▶ http
//!                                      native_histogram ─┘
//! ```

pub mod cluster;
pub mod families;
pub mod feed;
pub mod http;
pub mod kube;
pub mod native_histogram;
pub mod protobuf;
pub mod random;
pub mod send;
pub mod template;
pub mod values;
