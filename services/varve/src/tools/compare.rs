//! Flags of `varve tools compare`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use varve_migrate::Endpoint;
use varve_migrate::commands::{CompareOptions, compare};
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, SystemClock};

use super::parse_time;
use crate::cli::{Failure, print};

/// Time between the default end of the compared range and now, which lets both servers receive all
/// samples in the range.
const INGESTION_DELAY_MS: i64 = 5 * 60_000;

/// Flags of `varve tools compare`.
#[derive(Debug, Args)]
pub(crate) struct CompareFlags {
    /// URL of the reference server, such as http://thanos-query:9090.
    old: String,
    /// URL of the server to check, such as http://varve:9009.
    new: String,
    /// Directory with Grafana dashboards in JSON. Subdirectories are included.
    #[arg(long, required_unless_present = "samples")]
    dashboards: Option<PathBuf>,
    /// Value of a dashboard variable, such as cluster=eks-01. Can be repeated [default: the value
    /// that Grafana selects when the dashboard opens].
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = parse_pair)]
    variables: Vec<(String, String)>,
    /// Selector of the series whose raw samples are compared, for servers with different query
    /// dialects. Can be repeated.
    #[arg(long, value_name = "SELECTOR")]
    samples: Vec<String>,
    /// Path of an HTML report with the graphs of the differing series.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// End of the compared time range, as a UTC date, in RFC 3339 or in seconds since the epoch
    /// [default: five minutes ago].
    #[arg(long)]
    end: Option<String>,
    /// Length of the compared time range.
    #[arg(long, default_value = "1h")]
    range: HumanDuration,
    /// Query resolution step.
    #[arg(long, default_value = "1m")]
    step: HumanDuration,
    /// Maximum lasting difference between values, as a fraction of the larger one. Noise between the
    /// servers of an HA pair does not count [default: 0.03, or 0.001 for constant counts, raw samples
    /// and ranges of less than 40 steps or 30 minutes].
    #[arg(long)]
    tolerance: Option<f64>,
    /// Resolution of the downsampled Thanos data to compare. Shorter ranges in queries are extended
    /// to five windows on both servers.
    #[arg(long, value_name = "5m|1h")]
    resolution: Option<HumanDuration>,
    /// Label to ignore because only one server has it, such as replica. Can be repeated.
    #[arg(long = "ignore-label", value_name = "LABEL")]
    ignored_labels: Vec<String>,
    /// Bearer token for the new server.
    #[arg(long, env = "VARVE_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Header to send to the old server, such as 'Authorization: Bearer …'. Can be repeated.
    #[arg(long = "old-header")]
    old_headers: Vec<String>,
    /// Header to send to the new server, such as 'X-Scope-OrgID: team-a'. Can be repeated.
    #[arg(long = "new-header")]
    new_headers: Vec<String>,
    /// Query parameter for the old server, such as dedup=false. Can be repeated.
    #[arg(long = "old-param", value_name = "NAME=VALUE", value_parser = parse_pair)]
    old_params: Vec<(String, String)>,
    /// Query parameter for the new server. Can be repeated. With local_history=false, Varve also
    /// reads its time-bounded sources, as it does for Grafana.
    #[arg(long = "new-param", value_name = "NAME=VALUE", value_parser = parse_pair)]
    new_params: Vec<(String, String)>,
    /// PEM file with additional CA certificates for both servers.
    #[arg(long, value_name = "FILE", env = "VARVE_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// PEM file with the client certificate and key for both servers.
    #[arg(long, value_name = "FILE", env = "VARVE_IDENTITY_FILE")]
    identity_file: Option<PathBuf>,
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) async fn run(flags: CompareFlags) -> Result<(), Failure> {
    let endpoint = |url, headers| {
        Endpoint::new(url, headers, flags.ca_file.clone(), flags.identity_file.clone())
    };
    let end = flags.end.as_ref().map(|end| parse_time("--end", end)).transpose()?;
    let now = SystemClock.now_ms();
    if end.is_some_and(|end| end > now) {
        return Err("--end is in the future, where the results of two servers can differ".into());
    }
    let mut variables = BTreeMap::new();
    for (name, value) in flags.variables {
        if variables.insert(name.clone(), value).is_some() {
            return Err(format!("--var {name} is repeated; run one comparison per value").into());
        }
    }
    let resolution_ms = flags.resolution.map_or(0, |resolution| resolution.as_ms());
    if ![0, 300_000, 3_600_000].contains(&resolution_ms) {
        return Err("--resolution must be 5m or 1h".into());
    }
    // A later header replaces an earlier one with the same name.
    let token = flags.token.map(|token| format!("Authorization: Bearer {token}"));
    let new_headers = Vec::from_iter(token.into_iter().chain(flags.new_headers));
    let options = CompareOptions {
        old: endpoint(&flags.old, &flags.old_headers)?,
        new: endpoint(&flags.new, &new_headers)?,
        old_params: flags.old_params,
        new_params: flags.new_params,
        dashboards: flags.dashboards,
        variables,
        sample_selectors: flags.samples,
        report: flags.report,
        end_ms: end.unwrap_or(now - INGESTION_DELAY_MS),
        range_ms: flags.range.as_ms(),
        step_ms: flags.step.as_ms(),
        tolerance: flags.tolerance,
        resolution_ms,
        ignored_labels: flags.ignored_labels,
    };
    compare(options, print).await
}
