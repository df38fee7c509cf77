//! Flags of `varve cluster`. The commands are implemented in `varve-admin-client`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::to_string_pretty;
use varve_admin_client::{AdminClient, ClientOptions, commands};
use varve_model::TenantId;

use crate::cli::{Failure, print};

/// Subcommands of `varve cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show node health and current problems, with their impact and suggested fixes.
    Status(ReportFlags),
    /// Show the disk usage, memory usage and compaction progress of all nodes.
    Nodes(ReportFlags),
    /// Show the tenants, dashboards and queries that cause the most load, followed by the
    /// running and the slowest queries of all nodes.
    Queries {
        /// Show only the queries of this tenant.
        #[arg(long)]
        tenant: Option<String>,
        /// Number of minutes over which the load is summed, from 1 to 15.
        #[arg(long, default_value_t = 5)]
        minutes: u32,
        /// Maximum number of rows per table.
        #[arg(long, default_value_t = 10, conflicts_with = "json")]
        limit: usize,
        #[command(flatten)]
        report: ReportFlags,
    },
    /// Cancel a running query on any node.
    CancelQuery {
        /// Query ID, as shown by `varve cluster queries`.
        id: String,
        #[command(flatten)]
        server: ServerFlags,
    },
    /// Remove a node gracefully. The node moves its partitions to other nodes, ships
    /// its data, leaves the cluster and stops.
    Drain {
        /// Node name or ID, as shown by `varve cluster status`.
        node: String,
        /// Cancel the drain and keep the node in the cluster.
        #[arg(long)]
        cancel: bool,
        #[command(flatten)]
        server: ServerFlags,
    },
    /// Permanently remove a node whose disk is lost. Without --yes, only shows which
    /// data would be lost.
    Forget {
        /// Node name or ID, as shown by `varve cluster status`.
        node: String,
        /// Remove the node even if data is lost.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        server: ServerFlags,
    },
    /// Permanently remove all nodes that are down, so that processes with empty disks can
    /// take over the bucket. Without --yes, only lists the nodes.
    Recover {
        /// Remove the nodes even if data is lost.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        server: ServerFlags,
    },
    /// Accept a data loss. Queries of its time range then succeed with the remaining samples,
    /// and `varve cluster status` continues to list the loss.
    AcknowledgeLoss {
        /// IDs of the nodes whose disks were lost, or 0 for a restored bucket.
        #[arg(value_name = "NODE", required_unless_present = "tenant")]
        nodes: Vec<u64>,
        /// Accept the loss of the blocks of this tenant that are currently quarantined.
        #[arg(long)]
        tenant: Option<String>,
        #[command(flatten)]
        server: ServerFlags,
    },
    /// Change the number of replicas of each partition.
    SetReplication {
        /// Number of replicas, from 1 to 7.
        factor: u32,
        #[command(flatten)]
        server: ServerFlags,
    },
}

/// Flags of the commands that only show information.
#[derive(Debug, Args)]
pub(crate) struct ReportFlags {
    /// Print JSON with the fields of the HTTP API.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) server: ServerFlags,
}

/// Address and credentials of the node that receives the request.
#[derive(Debug, Args)]
pub(crate) struct ServerFlags {
    /// URL or HOST:PORT of any node. HOST:PORT uses HTTPS only with --ca-file or --identity-file.
    #[arg(long = "url", env = "VARVE_URL", default_value = "http://127.0.0.1:9009")]
    url: String,
    /// Bearer token of a user with the admin permission.
    #[arg(long, env = "VARVE_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// PEM file with CA certificates to trust in addition to the system's.
    #[arg(long, env = "VARVE_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// PEM file with a client certificate and its key, if the server requires one.
    #[arg(long, env = "VARVE_IDENTITY_FILE")]
    identity_file: Option<PathBuf>,
}

impl ClusterCommand {
    /// Runs the command and prints its output.
    pub(crate) fn execute(self) -> Result<(), Failure> {
        print(&tokio::runtime::Runtime::new()?.block_on(self.run())?)
    }

    async fn run(self) -> Result<String, Failure> {
        match self {
            Self::Status(ReportFlags { json: true, server }) => {
                Ok(to_string_pretty(&server.client()?.status().await?)?)
            }
            Self::Status(ReportFlags { server, .. }) => commands::status(&server.client()?).await,
            Self::Nodes(ReportFlags { json: true, server }) => {
                Ok(to_string_pretty(&server.client()?.resources().await?)?)
            }
            Self::Nodes(ReportFlags { server, .. }) => commands::nodes(&server.client()?).await,
            Self::Queries { tenant, minutes, limit, report } => {
                let tenant = tenant.as_deref().map(TenantId::new).transpose()?;
                let client = report.server.client()?;
                match report.json {
                    true => Ok(to_string_pretty(&client.queries(tenant.as_ref(), minutes).await?)?),
                    false => commands::queries(&client, tenant.as_ref(), minutes, limit).await,
                }
            }
            Self::CancelQuery { id, server } => {
                commands::cancel_query(&server.client()?, &id).await
            }
            Self::Drain { node, cancel, server } => {
                commands::drain(&server.client()?, &node, cancel).await
            }
            Self::Forget { node, yes, server } => {
                commands::forget(&server.client()?, &node, yes).await
            }
            Self::Recover { yes, server } => commands::recover(&server.client()?, yes).await,
            Self::AcknowledgeLoss { nodes, tenant, server } => {
                let tenant = tenant.as_deref().map(TenantId::new).transpose()?;
                commands::acknowledge_loss(&server.client()?, &nodes, tenant.as_ref()).await
            }
            Self::SetReplication { factor, server } => {
                commands::set_replication(&server.client()?, factor).await
            }
        }
    }
}

impl ServerFlags {
    pub(crate) fn client(self) -> Result<AdminClient, Failure> {
        let Self { url, token, ca_file, identity_file } = self;
        AdminClient::new(ClientOptions { url, token, ca_file, identity_file })
    }
}
