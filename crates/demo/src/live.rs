//! Simulates the clients of a running server: an HA pair per cluster, and a dashboard.

use std::time::Duration;

use futures::future::LocalBoxFuture;
use reqwest::{Client, RequestBuilder, Response};
use serde_json::Value;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use varve_model::TenantId;
use varve_runtime::{Clock, SystemClock};
use varve_wire::prompb;

use crate::cluster::{Cluster, Fault, with_labels};
use crate::metrics::metadata;
use crate::{DemoError, EXAMPLE_QUERIES, Fleet, SERIES_LIMIT};

const WRITE_INTERVAL: Duration = Duration::from_secs(5);
const DASHBOARD_INTERVAL: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum time until the server must report the senders and a firing alert.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Age of the last scrape of the stopped replica at the start of the demo.
const STOPPED_REPLICA_AGE_MS: i64 = 8 * 60_000;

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
    pub fn start(fleet: Fleet, url: &str) -> LocalBoxFuture<'_, Result<Self, DemoError>> {
        Box::pin(async move {
            let client = varve_tls::http_client().no_proxy().timeout(REQUEST_TIMEOUT).build()?;
            let simulation = Self { fleet, client, api_url: format!("{url}/api/v1") };
            let deadline = Instant::now() + STARTUP_TIMEOUT;
            let mut last_write = None;
            while let Err(error) = simulation.populate(&mut last_write).await {
                if Instant::now() >= deadline {
                    return Err(format!("failed to start the simulation: {error}").into());
                }
                sleep(STARTUP_POLL_INTERVAL).await;
            }
            Ok(simulation)
        })
    }

    /// Compacts the history once, and writes and queries until the future is dropped. Failed
    /// requests are logged.
    pub fn run(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let compact = async {
                let request = self.post("admin/compact").timeout(COMPACTION_TIMEOUT);
                log_failure("compact the history", send(request).await.map(drop));
            };
            let write = async {
                let mut ticks = interval(WRITE_INTERVAL);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
                loop {
                    ticks.tick().await;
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
        })
    }

    /// Sends one round of requests. Fails if a page of the web UI would still be empty.
    async fn populate(&self, last_write: &mut Option<Instant>) -> Result<(), DemoError> {
        let has_stopped_replica = |cluster: &&Cluster| cluster.fault == Some(Fault::StoppedReplica);
        if last_write.is_none() {
            for cluster in self.fleet.clusters.iter().filter(has_stopped_replica) {
                self.write_scrape(cluster, 1, self.fleet.history_end - STOPPED_REPLICA_AGE_MS)
                    .await?;
            }
        }
        if last_write.is_none_or(|time| time.elapsed() >= WRITE_INTERVAL) {
            self.write().await?;
            *last_write = Some(Instant::now());
        }
        let alerts: Value = send(self.get("alerts")).await?.json().await?;
        let mut alerts = alerts["data"]["alerts"].as_array().into_iter().flatten();
        if !alerts.any(|alert| alert["labels"]["alertname"] == "HighErrorRate") {
            return Err("the incident's alert is not firing".into());
        }
        let senders: Value = send(self.get("senders")).await?.json().await?;
        let senders = senders["data"].as_array().map_or(&[][..], Vec::as_slice);
        let clusters = self.fleet.clusters.iter().filter(|c| c.tenant == TenantId::ANONYMOUS);
        let stopped = clusters.clone().filter(has_stopped_replica).count();
        let idle = senders.iter().filter(|sender| sender["samplesPerSecond"].as_f64() <= Some(0.0));
        if senders.len() < 2 * clusters.count() || idle.count() > stopped {
            return Err("some senders are not listed with their sample rate".into());
        }
        self.refresh_dashboard().await
    }

    async fn write(&self) -> Result<(), DemoError> {
        for cluster in &self.fleet.clusters {
            self.write_scrape(cluster, 0, SystemClock.now_ms()).await?;
            if cluster.fault != Some(Fault::StoppedReplica) {
                self.write_scrape(cluster, 1, SystemClock.now_ms()).await?;
            }
        }
        Ok(())
    }

    /// Sends one scrape of all targets from one server of the cluster's HA pair.
    async fn write_scrape(
        &self,
        cluster: &Cluster,
        replica: u8,
        timestamp: i64,
    ) -> Result<(), DemoError> {
        let replica = format!("prometheus-kube-prometheus-stack-prometheus-{replica}");
        let mut all = self.fleet.sample(cluster, &cluster.scraped, &[timestamp]);
        for series in &mut all {
            series.labels = with_labels(&series.labels, &[("prometheus_replica", &replica)]);
        }
        let mut body = prompb::request_v1(&all);
        body.metadata = metadata().map(|(name, m)| prompb::metadata_v1(name, &m)).collect();
        let request = self
            .post("write")
            .header("X-Scope-OrgID", cluster.tenant)
            .header("Content-Type", "application/x-protobuf")
            .header("Content-Encoding", "snappy");
        match send(request.body(prompb::compress(&body))).await {
            // The refusal is part of the incident. The server has stored all other samples.
            Err(error) if error.to_string().contains(SERIES_LIMIT.0) => Ok(()),
            result => result.map(drop),
        }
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
