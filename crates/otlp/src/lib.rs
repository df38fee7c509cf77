//! Converts OpenTelemetry metrics to series, with the same names and labels as Prometheus 3.17.
//!
//! [`decode`] parses an OTLP request, and [`convert`] turns its data points into series. Where
//! Prometheus would reject a whole request, this crate rejects only the invalid data points and
//! reports why. The user documentation is in `docs/send-data/opentelemetry.md`.

mod attributes;
mod convert;
mod histogram;
mod json_nulls;
mod message;
mod names;
mod options;
mod output;
mod rejected;
mod resource;
mod scope;
mod temporality;
#[cfg(test)]
mod tests;

pub use convert::{ConvertedRequest, convert};
pub use message::{DecodeError, Encoding, decode, decoded_size, messages};
pub use options::{Options, Strategy};
pub use rejected::RejectedPoints;
pub use temporality::DeltaPolicy;
