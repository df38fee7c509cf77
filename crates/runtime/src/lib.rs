//! The process environment, behind interfaces that tests can replace: clock, randomness, shutdown,
//! configuration, logging, tracing and failpoints. This crate opens no network connections.
//!
//! Only this crate reads the wall clock and environment variables.

pub mod config;
pub mod cpu;
pub mod memory;
pub mod os;
pub mod trace;

mod backoff;
mod blocking;
mod clock;
mod connections;
mod failpoint;
mod fair_semaphore;
mod files;
mod interrupt;
mod opaque;
mod password;
mod random;
mod shutdown;
#[cfg(feature = "failpoints")]
mod simulation;
mod task;
mod telemetry;
mod time_slice;
mod watchdog;

pub use backoff::Backoff;
pub use blocking::{
    block_in_place, may_block, run_cpu_intensive, run_parser, set_idle_hook, spawn_blocking,
    spawn_on_own_thread,
};
pub use clock::{Clock, ManualClock, SystemClock};
pub use connections::{ConnectionLimits, Connections};
pub use failpoint::{configure_failpoints_from_env, fail};
pub use fair_semaphore::{FairPermit, FairSemaphore, TooManyOutstanding};
pub use files::{Files, watch_files};
pub use interrupt::{Interrupt, Interrupted};
pub use opaque::Opaque;
pub use password::hide_password;
pub use random::{random_bytes, random_fraction};
pub use shutdown::{Shutdown, ShutdownToken};
#[cfg(feature = "failpoints")]
pub use simulation::SimScheduler;
pub use task::spawn;
pub use telemetry::{LogFormat, RateLimitedLog, init_tracing, parse_log_filter};
pub use time_slice::{TimeSlice, block_if_costly};
pub use watchdog::{TaskFailure, TaskStatus, Watchdog, background_tasks};
