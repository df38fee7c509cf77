//! The code of the `varve` binary: flags, configuration and the wiring of roles.
//!
//! Without arguments, it runs all roles in one process and stores data in a local directory. See
//! `cli.rs` for the commands, `varve-config` for the settings and `run/` for how the roles are
//! connected. This is a library so that simulations can run a [`Node`] with the same wiring.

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

pub use cli::Failure;
pub use run::{JoinedNode, Node, NodeDeps, OpenNode, RunningNode, ServiceSlots};
use tools::backup::ShipError;

/// Executes the command line of this process.
#[expect(clippy::print_stderr, reason = "prints the error of a failed command")]
pub fn main() -> ExitCode {
    files::raise_limit();
    match environment::parse::<cli::Cli>().execute() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("varve: {error}");
            if error.is::<ShipError>() { ShipError::EXIT_STATUS.into() } else { ExitCode::FAILURE }
        }
    }
}
