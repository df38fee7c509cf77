//! Flags of `varve cluster`. The commands are implemented in `varve-admin-client`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use varve_admin_client::{AdminClient, ClientOptions, commands};

use crate::cli::{Failure, print};

/// Subcommands of `varve cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show node health and current problems, with their impact and suggested fixes.
    Status(ServerFlags),
    /// Remove a node gracefully. The node moves its partitions to other nodes, ships
    /// its data, leaves the cluster and stops.
    Drain {
        /// Node ID, as shown by `varve cluster status`.
        node: u64,
        /// Cancel the drain and keep the node in the cluster.
        #[arg(long)]
        cancel: bool,
        #[command(flatten)]
        server: ServerFlags,
    },
    /// Permanently remove a node whose disk is lost. Without --yes, only shows which
    /// data would be lost.
    Forget {
        /// Node ID, as shown by `varve cluster status`.
        node: u64,
        /// Remove the node even if data is lost.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        server: ServerFlags,
    },
}

/// Address and credentials of the node that receives the request.
#[derive(Debug, Args)]
pub(crate) struct ServerFlags {
    /// HTTP address of any node of the cluster.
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
            Self::Status(server) => commands::status(&server.client()?).await,
            Self::Drain { node, cancel, server } => {
                commands::drain(&server.client()?, node, cancel).await
            }
            Self::Forget { node, yes, server } => {
                commands::forget(&server.client()?, node, yes).await
            }
        }
    }
}

impl ServerFlags {
    fn client(self) -> Result<AdminClient, Failure> {
        let Self { url, token, ca_file, identity_file } = self;
        AdminClient::new(ClientOptions { url, token, ca_file, identity_file })
    }
}
