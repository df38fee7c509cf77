//! Parsers for the Prometheus Pushgateway protocol: grouping labels in the URL path, and metrics in
//! the text or protobuf format.
//!
//! The parsers return the series that Prometheus 3 stores when it scrapes a Pushgateway. Their time
//! and memory are linear in the size of the body and of the result.

mod families;
mod path;
mod protobuf;
mod text;

pub use families::Family;
pub use path::group;
pub use protobuf::parse_protobuf;
pub use text::parse_text;
