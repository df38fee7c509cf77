//! The load generator of [`varve_testkit::load`], and the additional loads of the benchmarks.
//!
//! To send recorded scrapes, see [`recorded`]. To write months of data for the generated pods
//! directly to files, see [`blocks`]. For simple series with exact timestamps, see [`series_set`].
//! For OTLP and unshared timestamps, see [`pushed`]. To send the requests of feeds in stages, see
//! [`backlog`].

pub mod backlog;
pub mod blocks;
pub mod otlp;
pub mod pushed;
pub mod recorded;
pub mod series_set;

pub use varve_testkit::load::{
    cluster, feed, http, kube, native_histogram, protobuf, random, send,
};
