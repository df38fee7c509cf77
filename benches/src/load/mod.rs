//! The load generator, which sends synthetic Kubernetes metrics or recorded scrapes with remote
//! write 1.0.
//!
//! It uses little CPU time, so that benchmarks measure the server rather than the client.
//!
//! ```text
//! families, values, random ─▶ kube (pods) ─▶ template ─▶ cluster (feeds) ─┐
//!                                      native_histogram ─┘                ├▶ send ─▶ http
//! scrape (recorded) ──────────────────────────────────── recorded (feeds) ┘
//! ```
//!
//! To write months of data for the same pods directly to files, see [`blocks`]. For simple
//! series with exact timestamps, see [`series_set`]. For OTLP and unshared timestamps, see
//! [`pushed`]. To send the requests of feeds in stages, see [`backlog`].

pub mod backlog;
pub mod blocks;
pub mod cluster;
pub mod families;
pub mod feed;
pub mod http;
pub mod kube;
pub mod native_histogram;
pub mod otlp;
pub mod protobuf;
pub mod pushed;
pub mod random;
pub mod recorded;
pub mod send;
pub mod series_set;
pub mod template;
pub mod values;
