//! Thanos' StoreAPI: its queriers read this cluster as they read a sidecar.
//!
//! ```text
//! Thanos' querier ──▶ Info        every few seconds: what there is, and from when
//!                 ──▶ Store       series with chunks, names and values of labels
//!                 ──▶ Exemplars, Metadata, Rules
//! ```
//!
//! [`Endpoint`] answers all five from the cluster's own series, never from those of other
//! clusters, so that a querier of Thanos and a Varve may name each other. There is no
//! `Query` service: with it, Thanos would add up what a sidecar and Varve both have.

mod endpoint;
mod exemplars;
mod info;
mod metadata;
mod rules;
mod store;

pub use endpoint::Endpoint;
