//! `varve demo`: runs a server in a temporary directory, with the clusters of `varve-demo`.
//!
//! The configuration is built here, without the flags, variables and files of `varve run`. The demo
//! therefore cannot reach existing data.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use prometheus::Registry;
use serde_json::json;
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use varve_bucket::{Bucket, Catalog};
use varve_config::Config;
use varve_demo::{CLUSTER_RULES, EXAMPLE_QUERIES, Fleet, RULES, SERIES_LIMIT, Simulation};
use varve_runtime::config::ListenAddress;
use varve_runtime::{Clock, LogFormat, SystemClock, init_tracing};

use crate::cli::{Failure, print, print_warning};
use crate::run::{serve, stop_signal};

const DIR_PREFIX: &str = "varve-demo-";
/// Maximum time to wait for abandoned work, such as queries, before the data is removed.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of attempts to remove the data, to which abandoned work can add files.
const REMOVAL_ATTEMPTS: usize = 10;

/// Flags of `varve demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoFlags {
    /// Listen address of the web UI and the HTTP API. Port 0 selects a free port.
    #[arg(long, env = "VARVE_HTTP_LISTEN", default_value = "127.0.0.1:9009")]
    http_listen: ListenAddress,
    /// Log filter, such as info or warn,varve_head=debug.
    #[arg(long, env = "VARVE_LOG", default_value = "warn")]
    log: String,
}

impl DemoFlags {
    /// Runs the demo until a signal stops it, and then removes its data.
    pub(crate) fn execute(self) -> Result<(), Failure> {
        init_tracing(&self.log, LogFormat::Text)?;
        crate::failpoints::configure()?;
        // Report a port conflict before the history is generated.
        let address = &self.http_listen;
        let is_free = address.resolve().and_then(TcpListener::bind).map(drop);
        is_free.map_err(|e| format!("failed to listen on {address} (--http-listen): {e}"))?;

        // A container may have no writable `/tmp`.
        let dir = TempDir::with_prefix(DIR_PREFIX)
            .or_else(|error| TempDir::with_prefix_in(DIR_PREFIX, ".").map_err(|_| error))
            .map_err(|e| format!("failed to create a temporary directory (TMPDIR): {e}"))?;
        let config = configure(dir.path(), address)?;
        let runtime = crate::allocator::runtime()?;
        let result = runtime.block_on(Box::pin(run_until_signal(config)));
        // Stop the runtime first, so that no task writes to the removed directory. Tokio ends an
        // abandoned query with a panic when its thread next uses a timer, which is not a failure.
        std::panic::set_hook(Box::new(|_| {}));
        runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
        result?;
        let remove = || std::fs::remove_dir_all(dir.path());
        (1..REMOVAL_ATTEMPTS)
            .fold(remove(), |result, _| result.or_else(|_| remove()))
            .map_err(|e| format!("failed to remove {}: {e}", dir.path().display()).into())
    }
}

/// Writes the rule files to `dir` and returns the server's configuration.
fn configure(dir: &Path, http_listen: &ListenAddress) -> Result<Config, Failure> {
    let write = |name: &str, rules: &str| {
        let path = dir.join(name);
        match std::fs::write(&path, rules) {
            Ok(()) => Ok(path.to_string_lossy().into_owned()),
            Err(error) => Err(format!("failed to write {}: {error}", path.display())),
        }
    };
    let rules = write("rules.yml", RULES)?;
    let cluster_rules = write("cluster-rules.yml", CLUSTER_RULES)?;
    let (metric, limit) = SERIES_LIMIT;
    let settings = json!({
        "server": {"http_listen": http_listen, "grpc_listen": "127.0.0.1:0"},
        "cluster": {"node_name": "demo"},
        "tenants": {"poll_interval": "5s"},
        "store_gateway": {"cache": {"disk_size": "256MiB"}},
        "ruler": {"rule_files": [rules, {"path": cluster_rules, "for_each": "cluster"}]},
        "limits": {"inline": {"defaults": {"max_series_per_metric_overrides": {metric: limit}}}},
    });
    let mut config =
        Config { data_dir: dir.join("data"), ..Config::from_yaml(&settings.to_string())? };
    config.divide_memory().iter().for_each(|warning| print_warning(warning));
    config.validate()?;
    Ok(config)
}

/// Abandons the server on a signal. A graceful shutdown would wait for queries, and would save data
/// that is about to be removed.
async fn run_until_signal(config: Config) -> Result<(), Failure> {
    // A closed terminal sends SIGHUP, which must also remove the data.
    let (interrupt, mut hangup) = (stop_signal()?, signal(SignalKind::hangup())?);
    tokio::select! {
        biased;
        _ = interrupt => {}
        _ = hangup.recv() => {}
        result = run(config) => return result,
    }
    // Printing fails if the terminal is closed.
    let _ = print("Stopping the demo and removing its data ...");
    Ok(())
}

async fn run(config: Config) -> Result<(), Failure> {
    print(&format!("Generating a month of history in {} ...", config.data_dir.display()))?;
    let fleet = Fleet::new(SystemClock.now_ms());
    write_history(&fleet, &config)
        .await
        .map_err(|e| format!("failed to write the history: {e}"))?;
    let (on_ready, ready) = oneshot::channel();
    let clients = async {
        // If the server never becomes ready, it returns the cause.
        let Ok(address) = ready.await else { return std::future::pending().await };
        simulate(fleet, address).await
    };
    tokio::select! {
        result = Box::pin(serve(config, Some(on_ready))) => result,
        result = clients => result,
    }
}

async fn write_history(fleet: &Fleet, config: &Config) -> Result<(), Failure> {
    std::fs::create_dir(&config.data_dir)?;
    let bucket = Bucket::open(&config.bucket_url(), &config.bucket_client(), &Registry::new())?;
    let catalog = Catalog::open(bucket, Arc::new(SystemClock), config.catalog.clone())?;
    fleet.write_history(&catalog, &config.data_dir.join("history")).await
}

async fn simulate(fleet: Fleet, mut address: SocketAddr) -> Result<(), Failure> {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    let url = format!("http://{address}");
    let simulation = Simulation::start(fleet, &url).await?;
    print(&format!(
        "\nThe demo is ready at {url}\n\nTry these queries:\n\n    {}\n\n\
         Press Ctrl+C to stop the demo and remove its data.",
        EXAMPLE_QUERIES.join("\n    ")
    ))?;
    simulation.run().await;
    Ok(())
}
