//! Wire formats: the generated protobuf types and all conversions between them and the data model.
//!
//! * [`v1`]: the gRPC services between Varve processes (`proto/varve/v1`).
//! * [`batch`]: the payload of append requests and log entries.
//! * [`prompb`]: the generated Prometheus messages.
//! * [`remote_write`]: zero-copy decoding of remote write requests.
//! * [`remote_read`]: remote read requests and responses.
//! * [`federation`]: the extensions of the Prometheus API between Varve clusters.
//! * [`exposition`]: the protobuf exposition format for scrapes.
//! * [`thanos`]: the gRPC services of Thanos.

pub mod batch;
pub mod convert;
pub mod exposition;
pub mod federation;
pub mod nodes;
pub mod prompb;
mod reader;
pub mod remote_read;
pub mod remote_write;
pub mod status;
pub mod thanos;

/// The gRPC services and messages between Varve processes, generated from `proto/varve/v1`.
#[allow(missing_docs, clippy::all)]
pub mod v1 {
    tonic::include_proto!("varve.v1");
}
