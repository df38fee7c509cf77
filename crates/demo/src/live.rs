//! Simulates the clients of a running server: one sender per cluster, and a dashboard.

use std::time::Duration;

use reqwest::{Client, RequestBuilder, Response};
use serde_json::Value;
use tokio::time::{Instant, sleep};
use varve_runtime::{Clock, SystemClock};
use varve_wire::prompb;

use crate::fleet::metadata;
use crate::{DemoError, EXAMPLE_QUERIES, Fleet};

const WRITE_INTERVAL: Duration = Duration::from_secs(5);
const DASHBOARD_INTERVAL: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum time until the server must report the senders and a firing alert.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The live traffic of a [`Fleet`].
pub struct Simulation {
    fleet: Fleet,
    client: Client,
    api_url: String,
}

impl Simulation {
    /// Sends samples to the server at `url` until it reports the senders and a firing alert.
    ///
    /// # Errors
    /// Fails with the last error if that takes more than two minutes.
    pub async fn start(fleet: Fleet, url: &str) -> Result<Self, DemoError> {
        let client = varve_tls::http_client().no_proxy().timeout(REQUEST_TIMEOUT).build()?;
        let simulation = Self { fleet, client, api_url: format!("{url}/api/v1") };
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        while let Err(error) = simulation.populate().await {
            if Instant::now() >= deadline {
                return Err(format!("failed to start the simulation: {error}").into());
            }
            sleep(STARTUP_POLL_INTERVAL).await;
        }
        Ok(simulation)
    }

    /// Compacts the history once, and writes and queries until the future is dropped. Failed
    /// requests are logged.
    pub async fn run(&self) {
        let compact = async {
            let request = self.post("admin/compact").timeout(COMPACTION_TIMEOUT);
            log_failure("compact the history", send(request).await.map(drop));
        };
        let write = async {
            loop {
                sleep(WRITE_INTERVAL).await;
                log_failure("write simulated samples", self.write().await);
            }
        };
        let query = async {
            loop {
                sleep(DASHBOARD_INTERVAL).await;
                log_failure("refresh the simulated dashboard", self.refresh_dashboard().await);
            }
        };
        let ((), (), ()) = tokio::join!(compact, write, query);
    }

    /// Sends one round of requests. Fails if a page of the web UI would still be empty.
    async fn populate(&self) -> Result<(), DemoError> {
        self.write().await?;
        let alerts: Value = send(self.get("alerts")).await?.json().await?;
        let mut alerts = alerts["data"]["alerts"].as_array().into_iter().flatten();
        if !alerts.any(|alert| alert["state"] == "firing") {
            return Err("no alert is firing".into());
        }
        let senders: Value = send(self.get("senders")).await?.json().await?;
        if senders["data"].as_array().is_none_or(Vec::is_empty) {
            return Err("no sender is listed".into());
        }
        self.refresh_dashboard().await
    }

    async fn write(&self) -> Result<(), DemoError> {
        for cluster in &self.fleet.clusters {
            let mut body = prompb::request_v1(&self.fleet.scrape(cluster, &[SystemClock.now_ms()]));
            body.metadata = metadata().map(|(name, m)| prompb::metadata_v1(name, &m)).collect();
            let request = self
                .post("write")
                .header("X-Scope-OrgID", cluster.tenant)
                .header("Content-Type", "application/x-protobuf")
                .header("Content-Encoding", "snappy");
            send(request.body(prompb::compress(&body))).await?;
        }
        Ok(())
    }

    async fn refresh_dashboard(&self) -> Result<(), DemoError> {
        for query in EXAMPLE_QUERIES {
            let request = self.get("query").header("X-Dashboard-Uid", "shop-overview");
            send(request.query(&[("query", query)])).await?.bytes().await?;
        }
        Ok(())
    }

    fn get(&self, route: &str) -> RequestBuilder {
        self.client.get(format!("{}/{route}", self.api_url))
    }

    fn post(&self, route: &str) -> RequestBuilder {
        self.client.post(format!("{}/{route}", self.api_url))
    }
}

async fn send(request: RequestBuilder) -> Result<Response, DemoError> {
    let response = request.send().await?;
    match response.status() {
        status if status.is_success() => Ok(response),
        status => Err(format!("{status}: {}", response.text().await?.trim()).into()),
    }
}

fn log_failure(action: &str, result: Result<(), DemoError>) {
    if let Err(error) = result {
        tracing::warn!(%error, "failed to {action}");
    }
}
