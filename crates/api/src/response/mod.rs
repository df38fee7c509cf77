//! Response building: the Prometheus envelope, errors, JSON encoding and streamed bodies.

pub(crate) mod chunks;
pub(crate) mod envelope;
pub(crate) mod grpc;
pub(crate) mod json;
pub(crate) mod list;
pub(crate) mod offload;
pub(crate) mod send_buffer;
pub(crate) mod streaming;
pub(crate) mod tenant_list;
