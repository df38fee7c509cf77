//! Flags of `varve tenants`. The commands are implemented in `varve-admin-client`.

use clap::Subcommand;
use serde_json::to_string_pretty;
use varve_admin_client::{tenants, unused_metrics};
use varve_model::TenantId;
use varve_runtime::config::HumanDuration;

use crate::cli::{Failure, print};
use crate::cluster::{ReportFlags, ServerFlags};

/// Subcommands of `varve tenants`.
#[derive(Debug, Subcommand)]
pub(crate) enum TenantsCommand {
    /// List all tenants with their usage in the whole cluster, largest first.
    List(ReportFlags),
    /// Show the usage and all effective limits of one tenant.
    Show {
        /// Tenant name.
        #[arg(value_parser = TenantId::new)]
        tenant: TenantId,
        #[command(flatten)]
        report: ReportFlags,
    },
    /// List the metrics that no query or rule has read for a period, and print the relabeling rule
    /// that drops them at the sender. Fails without a rule if Varve may have missed reads.
    UnusedMetrics {
        /// Tenant name.
        #[arg(value_parser = TenantId::new, default_value = "anonymous")]
        tenant: TenantId,
        /// Length of the period without reads, which ends now.
        #[arg(long, default_value = "30d")]
        period: HumanDuration,
        /// Maximum number of metrics in the list and in the rule, up to 10000.
        #[arg(long, default_value_t = 50)]
        limit: usize,
        #[command(flatten)]
        server: ServerFlags,
    },
    /// Delete a tenant and all of its data after a grace period. Without --yes, only shows which
    /// data would be deleted.
    Delete {
        /// Tenant name.
        #[arg(value_parser = TenantId::new)]
        tenant: TenantId,
        /// Time until the data is removed, such as 7d or 0 [default: the server's
        /// tenants.deletion_grace_period].
        #[arg(long)]
        grace_period: Option<HumanDuration>,
        /// Schedule the deletion.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        server: ServerFlags,
    },
    /// Cancel a scheduled deletion, or allow the name of a deleted tenant to be used again.
    Restore {
        /// Tenant name.
        #[arg(value_parser = TenantId::new)]
        tenant: TenantId,
        #[command(flatten)]
        server: ServerFlags,
    },
}

impl TenantsCommand {
    /// Runs the command and prints its output.
    pub(crate) fn execute(self) -> Result<(), Failure> {
        print(&tokio::runtime::Runtime::new()?.block_on(self.run())?)
    }

    async fn run(self) -> Result<String, Failure> {
        match self {
            Self::List(ReportFlags { json: true, server }) => {
                Ok(to_string_pretty(&server.client()?.tenant_report(None).await?)?)
            }
            Self::List(ReportFlags { server, .. }) => tenants::list(&server.client()?).await,
            Self::Show { tenant, report: ReportFlags { json: true, server } } => {
                Ok(to_string_pretty(&server.client()?.tenant_report(Some(&tenant)).await?)?)
            }
            Self::Show { tenant, report } => tenants::show(&report.server.client()?, &tenant).await,
            Self::UnusedMetrics { tenant, period, limit, server } => {
                unused_metrics(&server.client()?, &tenant, period, limit, print).await
            }
            Self::Delete { tenant, grace_period, yes, server } => {
                tenants::delete(&server.client()?, &tenant, grace_period, yes).await
            }
            Self::Restore { tenant, server } => tenants::restore(&server.client()?, &tenant).await,
        }
    }
}
