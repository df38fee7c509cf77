//! Tests for the ingester through its gRPC services. Tests that set failpoints are in
//! `failpoints.rs`, because failpoints are global to the process.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

#[path = "../common/mod.rs"]
mod common;
mod early_ship;
mod ha_backlog;
mod moves;
mod series_handover;
mod service;
mod simulation;

/// With the system allocator, the simulation spends a third of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
