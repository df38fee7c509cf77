//! Responses of the `Store` gRPC service, which ingesters and store-gateways produce and queriers
//! consume.
//!
//! - [`frames`]: the wire encoding of select results.
//! - [`in_process`]: select results that are passed within a process, without encoding.
//! - [`lists`]: paginated label names, label values and label sets.
//! - [`matchers`]: the compilation of the matchers of a request.
//! - [`stream`]: response streams that cannot be truncated silently.
//! - [`usage`]: storage usage by label value.

mod batch;
pub mod frames;
pub mod in_process;
pub mod known;
pub mod lists;
pub mod matchers;
pub mod stream;
pub mod usage;
