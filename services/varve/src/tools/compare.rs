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
    /// Maximum difference between two values, as a fraction of the larger one: 0.05 is 5%. Values
    /// can differ because the servers of an HA pair scrape at different times.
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
    /// Query parameter for the old server, such as max_source_resolution=1h. Can be repeated.
    #[arg(long = "old-param", value_name = "NAME=VALUE", value_parser = parse_pair)]
    old_params: Vec<(String, String)>,
    /// Query parameter for the new server. Can be repeated. With local_history=false, Varve also
    /// reads its time-bounded sources, as it does for Grafana.
    #[arg(long = "new-param", value_name = "NAME=VALUE", value_parser = parse_pair)]
    new_params: Vec<(String, String)>,
    /// PEM file with additional CA certificates for both servers.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// PEM file with the client certificate and key for both servers.
    #[arg(long, value_name = "FILE")]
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
    let options = CompareOptions {
        old: endpoint(&flags.old, &flags.old_headers)?,
        new: endpoint(&flags.new, &flags.new_headers)?,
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
        ignored_labels: flags.ignored_labels,
    };
    compare(options, print).await
}
