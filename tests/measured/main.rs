//! System tests that measure memory or overload a process. Speed is measured in `benches/`.
//!
//! Each test needs the machine to itself, so `tests/tiers.toml` lists these tests as exclusive. With
//! plain `cargo test`, [`exclusive_machine`] serializes them.

use std::sync::{Mutex, MutexGuard, PoisonError};

mod alerts;
mod cardinality_spikes;
mod containers;
mod fleet;
mod label_scale;
mod lists;
mod overload;
mod query_limits;
mod zone_loss;

/// Path of the Varve binary that Cargo built for this test program.
const BINARY: &str = env!("CARGO_BIN_EXE_varve");

/// Waits until no other test in this program is running. The caller must hold the guard until the
/// test ends.
fn exclusive_machine() -> MutexGuard<'static, ()> {
    static MACHINE: Mutex<()> = Mutex::new(());
    MACHINE.lock().unwrap_or_else(PoisonError::into_inner)
}
