//! Whole-system tests that measure CPU, memory or delay. Cargo runs one test
//! program after the other, and [`alone`] one of these tests after the other,
//! so each has the machine to itself.

use std::sync::{Mutex, MutexGuard, PoisonError};

mod alerts;
mod containers;
mod label_scale;
mod lists;
mod overload;
mod pauses;
mod query_limits;

/// The binary under test, built by cargo for this program.
const BINARY: &str = env!("CARGO_BIN_EXE_varve");

/// Waits until no other test of this program runs; a test holds it to its end.
fn alone() -> MutexGuard<'static, ()> {
    static MACHINE: Mutex<()> = Mutex::new(());
    MACHINE.lock().unwrap_or_else(PoisonError::into_inner)
}
