//! The outside of a process, replaceable by a test: clock, shutdown,
//! configuration, telemetry, failpoints. No network.
//!
//! Only this crate reads the wall clock and the environment.

pub mod config;

mod blocking;
mod clock;
mod connections;
mod failpoint;
mod files;
mod memory_budget;
mod memory_limit;
mod random;
mod shutdown;
#[cfg(feature = "failpoints")]
mod steps;
mod telemetry;
mod turns;

pub use blocking::{may_block, spawn_alone, spawn_blocking};
pub use clock::{Clock, ManualClock, SystemClock};
pub use connections::Connections;
pub use failpoint::{configure_failpoints_from_env, fail};
pub use files::{Files, follow_files};
pub use memory_budget::{MemoryBudget, OverBudget, Reservation};
pub use memory_limit::memory_limit;
pub use random::{random_bytes, random_share};
pub use shutdown::{Shutdown, ShutdownToken};
#[cfg(feature = "failpoints")]
pub use steps::Steps;
pub use telemetry::{LogFormat, RateLimitedLog, init_tracing};
pub use turns::{Outstanding, Turn, Turns};
