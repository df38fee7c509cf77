//! `varve cluster …`: asks a running process about its cluster, or has it change that.

use std::fmt::Write;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use reqwest::{Certificate, Client, Identity, RequestBuilder, Response};
use serde::Deserialize;
use varve_model::with_causes;
use varve_wire::v1::{ClusterStatus, NodeStatus};

use crate::cli::{Failure, print};

/// `varve cluster …`
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Say which nodes answer, what is wrong, whom it hurts, and what to type.
    Status(Server),
    /// Empty a node: its partitions move to others, what it holds ships, and it
    /// leaves the cluster and stops.
    Drain {
        /// The node's number, as `varve cluster status` tells it.
        node: u64,
        /// Have it stay after all.
        #[arg(long)]
        cancel: bool,
        #[command(flatten)]
        server: Server,
    },
    /// Give up a node whose disk is gone. Says before what may be lost.
    Forget {
        /// The node's number, as `varve cluster status` tells it.
        node: u64,
        /// Do it, whatever may be lost.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        server: Server,
    },
}

/// The process to ask.
#[derive(Debug, Args)]
pub(crate) struct Server {
    /// HTTP address of any process of the cluster.
    #[arg(long = "url", env = "VARVE_URL", default_value = "http://127.0.0.1:9009")]
    url: String,
    /// A token of somebody who may administer it.
    #[arg(long, env = "VARVE_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Authorities (PEM) that sign its certificate, beside those that this machine trusts.
    #[arg(long, env = "VARVE_CA_FILE")]
    ca_file: Option<PathBuf>,
    /// Certificate and key (PEM), where it asks clients for theirs.
    #[arg(long, env = "VARVE_IDENTITY_FILE")]
    identity_file: Option<PathBuf>,
}

impl ClusterCommand {
    /// Does what was asked.
    pub(crate) fn execute(self) -> Result<(), Failure> {
        varve_bucket::choose_tls();
        tokio::runtime::Runtime::new()?.block_on(self.run())
    }

    async fn run(self) -> Result<(), Failure> {
        match self {
            Self::Status(server) => print(&describe(&server.status().await?)),
            Self::Drain { node, cancel, server } => {
                let query = [("node", node.to_string()), ("cancel", cancel.to_string())];
                server.post("drain", &query).await?;
                let is_ingester = |node: &&NodeStatus| node.roles.iter().any(|r| r == "ingester");
                let nodes = server.status().await?.nodes;
                let staying =
                    nodes.iter().filter(is_ingester).filter(|n| !n.leaving && n.node != node);
                if !cancel && staying.count() < 3 {
                    print(
                        "fewer than three ingesters stay: unless cluster.replication is set, each partition has one replica until there are three again",
                    )?;
                }
                print(&match cancel {
                    true => format!("node {node} stays"),
                    false => format!(
                        "node {node} gives its partitions away, ships what it holds, and stops when no query needs it any more: `varve cluster status` tells how far it is"
                    ),
                })
            }
            Self::Forget { node, yes, server } => {
                let status = server.status().await?;
                let found = status.nodes.iter().find(|found| found.node == node);
                let found = found.ok_or_else(|| format!("there is no node {node}"))?;
                if !yes {
                    return Err(format!("{}: add --yes to give it up", may_be_lost(found)).into());
                }
                server.post("forget", &[("node", node.to_string())]).await?;
                print(&format!("node {node} is given up; {}", may_be_lost(found)))
            }
        }
    }
}

impl Server {
    async fn status(&self) -> Result<ClusterStatus, Failure> {
        #[derive(Deserialize)]
        struct Answer {
            data: ClusterStatus,
        }
        let answer = self.ask(self.client()?.get(self.route(""))).await?;
        Ok(answer.json::<Answer>().await?.data)
    }

    async fn post(&self, what: &str, query: &[(&str, String)]) -> Result<(), Failure> {
        let request = self.client()?.post(self.route(&format!("/{what}"))).query(query);
        self.ask(request).await.map(drop)
    }

    fn route(&self, rest: &str) -> String {
        format!("{}/api/v1/admin/cluster{rest}", self.url.trim_end_matches('/'))
    }

    fn client(&self) -> Result<Client, Failure> {
        let read = |path: &PathBuf| {
            std::fs::read(path).map_err(|e| format!("read {}: {e}", path.display()))
        };
        let mut builder = Client::builder();
        if let Some(path) = &self.ca_file {
            builder = builder.tls_certs_merge(Certificate::from_pem_bundle(&read(path)?)?);
        }
        if let Some(path) = &self.identity_file {
            builder = builder.identity(Identity::from_pem(&read(path)?)?);
        }
        Ok(builder.build()?)
    }

    async fn ask(&self, mut request: RequestBuilder) -> Result<Response, Failure> {
        #[derive(Deserialize)]
        struct Refusal {
            error: String,
        }
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let answer = request.send().await.map_err(|error| match error.is_builder() {
            true => format!("{:?} is no URL like http://127.0.0.1:9009", self.url),
            false => format!("ask {}: {}", self.url, with_causes(&error)),
        })?;
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let refusal = answer.json::<Refusal>().await.map(|refusal| refusal.error);
        Err(refusal.unwrap_or_else(|_| format!("{} answers {status}", self.url)).into())
    }
}

/// What a node takes with it.
fn may_be_lost(NodeStatus { node, address, at_risk, .. }: &NodeStatus) -> String {
    match at_risk.len() {
        0 => format!("nothing is lost with node {node} ({address}): others have all that it had"),
        partitions => format!(
            "samples of {partitions} partitions that node {node} ({address}) had not shipped are lost: at most those of the last hours before it went silent"
        ),
    }
}

/// The status for people.
fn describe(status: &ClusterStatus) -> String {
    let ClusterStatus { cluster, version, node, controller, partitions, nodes, .. } = status;
    let mut out = String::new();
    if nodes.is_empty() {
        out.push_str("this process knows of no cluster yet\n");
    } else {
        let _ = writeln!(
            out,
            "cluster {cluster}, table {version}, {partitions} partitions; node {node} answers, node {controller} is the controller\n"
        );
        list(nodes, &mut out);
    }
    if status.moving > 0 {
        let moving = status.moving;
        let _ = writeln!(out, "\n{moving} partitions have moved, their former hosts still ship");
    }
    for problem in &status.problems {
        let _ = write!(out, "\n! {}\n", problem.what);
        for (name, text) in [("hurts", &problem.hurts), ("do", &problem.remedy)] {
            if !text.is_empty() {
                let _ = writeln!(out, "  {name}: {text}");
            }
        }
    }
    out
}

/// A line for each node.
fn list(nodes: &[NodeStatus], out: &mut String) {
    let head = ["node", "address", "zone", "partitions", "holds", "state", "roles"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(nodes.iter().map(|node| {
        [
            node.node.to_string(),
            node.address.clone(),
            node.zone.clone(),
            node.partitions.len().to_string(),
            node.held.len().to_string(),
            state(node).to_owned(),
            node.roles.join(","),
        ]
    }));
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: [usize; 7] = std::array::from_fn(width);
    for row in &rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        let _ = writeln!(out, "{}", cells.collect::<Vec<_>>().join("  ").trim_end());
    }
}

fn state(node: &NodeStatus) -> &'static str {
    match (node.answers, node.leaving) {
        (true, false) => "answers",
        (true, true) => "leaves",
        (false, _) => "silent",
    }
}
