//! OpenTelemetry's metrics as series, named and labelled as Prometheus 3.16 does.
//!
//! [`decode`] reads a request, [`convert`] makes series of its points. Where Prometheus
//! refuses a whole request, only the points that are wrong are refused here, and named.
//! What users need to know is in `docs/operations/opentelemetry.md`.

mod attributes;
mod convert;
mod histogram;
mod message;
mod names;
mod options;
mod rejected;
mod resource;
mod scope;
#[cfg(test)]
mod tests;

pub use convert::{Converted, convert};
pub use message::{DecodeError, Encoding, decode, decoded_size, messages};
pub use options::{Options, Strategy};
pub use rejected::Rejected;
