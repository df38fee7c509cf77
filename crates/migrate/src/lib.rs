//! History that comes in from Prometheus' blocks, and goes out as such.
//!
//! [`import`] reads what Prometheus, Thanos, Mimir and Cortex keep and makes
//! blocks of Varve of it, [`export`] the other way round. Both kinds of blocks
//! have their series in an order of their own, so series are sorted on the way,
//! in runs on the local disk (`sorter.rs`).

pub mod export;
pub mod import;

mod error;
mod place;
mod scratch;
mod sorter;

pub use error::ExchangeError;
pub use place::Place;
pub use scratch::Scratch;
