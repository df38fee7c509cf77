//! Flags of `varve rules`. The commands are implemented in `varve-admin-client`.

use std::path::PathBuf;

use clap::Subcommand;
use varve_admin_client::{BackfillOptions, backfill};
use varve_model::TenantId;
use varve_runtime::{Clock, SystemClock};

use crate::cli::{Failure, print};
use crate::cluster::ServerFlags;
use crate::tools::parse_time;

/// Subcommands of `varve rules`.
#[derive(Debug, Subcommand)]
pub(crate) enum RulesCommand {
    /// Evaluate rules over a past time range, store the results and list the alerts that would have
    /// fired. The server must have the ruler or querier role.
    Backfill {
        /// Rule file to evaluate [default: the rules that the server has loaded].
        file: Option<PathBuf>,
        /// Start of the time range: a UTC date such as 2026-01-31, an RFC 3339 time or a Unix
        /// timestamp.
        #[arg(long)]
        start: String,
        /// End of the time range, in the same format [default: now].
        #[arg(long)]
        end: Option<String>,
        /// Evaluate only the group with this name. Can be repeated.
        #[arg(long = "group")]
        groups: Vec<String>,
        /// Evaluate the groups of the file once for each value of this label.
        #[arg(long, requires = "file")]
        for_each: Option<String>,
        /// Delete the stored results of the rules in the time range first. Without this flag,
        /// existing samples are kept.
        #[arg(long)]
        replace: bool,
        /// Tenant of the rules [default: anonymous].
        #[arg(long, value_parser = TenantId::new)]
        tenant: Option<TenantId>,
        #[command(flatten)]
        server: ServerFlags,
    },
}

impl RulesCommand {
    /// Runs the command and prints its output.
    pub(crate) fn execute(self) -> Result<(), Failure> {
        let Self::Backfill { file, start, end, groups, for_each, replace, tenant, server } = self;
        let read = |path: PathBuf| match std::fs::read_to_string(&path) {
            // The server would backfill its loaded rules instead.
            Ok(text) if text.is_empty() => Err(format!("rule file {} is empty", path.display())),
            result => result.map_err(|e| format!("failed to read {}: {e}", path.display())),
        };
        let rules = file.map(read).transpose()?;
        let start = parse_time("--start", &start)?;
        let end = end.map(|end| parse_time("--end", &end)).transpose()?;
        let end = end.unwrap_or_else(|| SystemClock.now_ms() / 1_000 * 1_000);
        let options = BackfillOptions { tenant, start, end, groups, rules, for_each, replace };
        let runtime = tokio::runtime::Runtime::new()?;
        runtime.block_on(async { backfill(&server.client()?, options, print).await })
    }
}
