//! The `varve` binary: flags, configuration and the wiring of roles.
//!
//! Without arguments, it runs all roles in one process and stores data in a local directory. See
//! `cli.rs` for the commands, `varve-config` for the settings and `run/` for how the roles are
//! connected.

mod allocator;
mod cli;
mod cluster;
mod config;
mod connections;
mod demo;
mod environment;
mod failpoints;
mod files;
mod process_memory;
mod rules;
mod run;
mod tenants;
mod tools;

use std::process::ExitCode;

#[expect(clippy::print_stderr, reason = "prints the error of a failed command")]
fn main() -> ExitCode {
    disable_error_backtraces();
    allocator::disable_huge_pages();
    files::raise_limit();
    match environment::parse::<cli::Cli>().execute() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("varve: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prevents libraries from capturing backtraces for their errors, because a CPU profile must not
/// interrupt the unwinder. `RUST_BACKTRACE` still applies to panics.
#[expect(
    unsafe_code,
    reason = "only this variable disables the backtraces of the standard library"
)]
fn disable_error_backtraces() {
    // SAFETY: `main` calls this function first, so the process has no other thread.
    unsafe { std::env::set_var("RUST_LIB_BACKTRACE", "0") };
}
