//! `varve config check`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::cli::{Failure, RunFlags, print};
use crate::run::check_config;

/// Subcommands of `varve config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate the configuration and the files that it references.
    Check(CheckFlags),
}

/// Flags of `varve config check`.
#[derive(Debug, Args)]
pub(crate) struct CheckFlags {
    /// Path of the YAML configuration file, as an alternative to --config-file.
    file: Option<PathBuf>,
    /// Print the effective configuration as YAML, with secrets masked.
    #[arg(long = "print")]
    prints_settings: bool,
    #[command(flatten)]
    flags: RunFlags,
}

impl ConfigCommand {
    /// Runs the command and prints its output.
    pub(crate) fn execute(self) -> Result<(), Failure> {
        let Self::Check(CheckFlags { file, prints_settings, mut flags }) = self;
        if let Some(file) = file {
            flags.set_config_file(file)?;
        }
        let config = flags.config()?;
        check_config(&config)?;
        if prints_settings {
            return print(&config.to_public_yaml()?);
        }
        let subject = match &flags.config_file {
            Some(path) => format!("configuration file {}", path.display()),
            None => "the configuration without a file".to_owned(),
        };
        print(&format!("{subject} is valid; add --print to show the effective settings"))
    }
}
