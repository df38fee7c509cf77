//! A read-only client for the Kubernetes API.

mod client;
mod config;

pub use client::{Client, RequestError};
pub use config::ApiServerConfig;
