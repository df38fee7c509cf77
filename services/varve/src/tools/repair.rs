//! Flags of `varve tools repair`.

use std::path::PathBuf;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use varve_migrate::Endpoint;
use varve_migrate::repair::{self, RepairOptions};
use varve_runtime::config::HumanDuration;

use crate::cli::{Failure, print};

/// Flags of `varve tools repair`.
#[derive(Debug, Args)]
pub(crate) struct RepairFlags {
    /// Configuration file of the Prometheus server. Its `remote_write` entries provide Varve's URL,
    /// the credentials and the relabeling rules.
    #[arg(long, value_name = "FILE")]
    prometheus_config_file: PathBuf,
    /// URL of the Prometheus server.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9090")]
    prometheus_url: String,
    /// Header to send to Prometheus, such as 'Authorization: Bearer …'. Can be repeated.
    #[arg(long = "prometheus-header", value_name = "HEADER")]
    prometheus_headers: Vec<String>,
    /// PEM file with additional CA certificates for Prometheus.
    #[arg(long, value_name = "FILE")]
    prometheus_ca_file: Option<PathBuf>,
    /// Name or URL of the `remote_write` entry to repair [default: each entry that sends to Varve].
    #[arg(long, value_name = "NAME")]
    remote_write: Option<String>,
    /// Maximum number of samples per second.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Keep running, and check for gaps at this interval, such as 1m.
    #[arg(long)]
    interval: Option<HumanDuration>,
}

pub(super) async fn run(flags: RepairFlags) -> Result<(), Failure> {
    let interval = flags.interval.map(|interval| interval.0);
    if interval.is_some_and(|interval| interval.as_secs() == 0) {
        return Err("--interval must be at least 1s".into());
    }
    let prometheus = Endpoint::new(
        &flags.prometheus_url,
        &flags.prometheus_headers,
        flags.prometheus_ca_file,
        None,
    )?;
    let (config_file, remote_write, rate) =
        (flags.prometheus_config_file, flags.remote_write, flags.rate);
    let repair =
        repair::run(RepairOptions { prometheus, config_file, remote_write, rate, interval, print });
    // The first process of a container has no default action for SIGTERM.
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        result = repair => result,
        _ = terminate.recv() => if interval.is_some() { Ok(()) } else { Err("the repair was terminated".into()) },
    }
}
