//! Request handlers, one module per group of routes. [`crate::routes`] maps paths to them.

pub(crate) mod active_queries;
pub(crate) mod cardinality;
pub(crate) mod cluster;
pub(crate) mod deletions;
pub(crate) mod federate;
pub(crate) mod openapi;
pub(crate) mod ops;
pub(crate) mod otlp;
pub(crate) mod profiling;
pub(crate) mod pushgateway;
pub(crate) mod query;
pub(crate) mod read;
pub(crate) mod rules;
pub(crate) mod senders;
pub(crate) mod series;
pub(crate) mod status;
pub(crate) mod tenants;
pub(crate) mod ui;
pub(crate) mod write;
