//! Flags of `varve tools compare`.

use std::path::PathBuf;

use clap::Args;
use varve_migrate::commands::{CompareOptions, compare};
use varve_runtime::config::HumanDuration;

use crate::cli::{Failure, print};

/// Flags of `varve tools compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareFlags {
    /// URL of the reference server, such as http://thanos-query:9090.
    old: String,
    /// URL of the server to check, such as http://varve:9009.
    new: String,
    /// Directory with Grafana dashboards in JSON. Subdirectories are included.
    #[arg(long)]
    dashboards: PathBuf,
    /// Length of the queried time range. The range ends five minutes ago, so that both servers
    /// have received all samples.
    #[arg(long, default_value = "1h")]
    range: HumanDuration,
    /// Query resolution step.
    #[arg(long, default_value = "1m")]
    step: HumanDuration,
    /// Maximum difference between two values, relative to the larger one. Values can differ
    /// because the servers of an HA pair scrape at different times.
    #[arg(long, default_value_t = 0.001)]
    tolerance: f64,
    /// Label to ignore because only one server has it, such as replica. Can be repeated.
    #[arg(long = "ignore-label", value_name = "LABEL")]
    ignored_labels: Vec<String>,
    /// Header to send to the old server, such as 'Authorization: Bearer …'. Can be repeated.
    #[arg(long = "old-header")]
    old_headers: Vec<String>,
    /// Header to send to the new server, such as 'X-Scope-OrgID: team-a'. Can be repeated.
    #[arg(long = "new-header")]
    new_headers: Vec<String>,
}

pub(super) async fn run(flags: CompareFlags) -> Result<(), Failure> {
    let options = CompareOptions {
        old_url: flags.old,
        old_headers: flags.old_headers,
        new_url: flags.new,
        new_headers: flags.new_headers,
        dashboards: flags.dashboards,
        range_ms: flags.range.as_ms(),
        step_ms: flags.step.as_ms(),
        tolerance: flags.tolerance,
        ignored_labels: flags.ignored_labels,
    };
    compare(options, print).await
}
