//! Tests for the distributor against in-memory partitions: responses, stored data and forwarded
//! batches.

mod fake;
mod grpc;
mod references;
mod responses;
mod validation;

use std::sync::Arc;
use std::time::Duration;

use prometheus::Registry;
use prost::Message;
use tokio::sync::watch;
use varve_model::{Exemplar, FloatSamples, Histogram, Labels, Metadata, Series, TenantId};
use varve_runtime::ManualClock;
use varve_runtime::config::HumanDuration;
use varve_service::{WriteResult, Writer};
use varve_wire::prompb;
use varve_wire::remote_write::{Protocol, RawRequest};

use crate::{Config, Deps, Distributor, LimitsPatch, Overrides, OverridesConfig, start};
use fake::FakePartitions;

/// The initial time of the test clock.
const NOW: i64 = 1_790_000_000_000;

/// A distributor with its fake dependencies.
struct Harness {
    distributor: Arc<Distributor>,
    fake: Arc<FakePartitions>,
    clock: Arc<ManualClock>,
    limits: watch::Sender<Arc<Overrides>>,
    registry: Registry,
}

fn overrides(defaults: LimitsPatch) -> Arc<Overrides> {
    let config = OverridesConfig { defaults, ..OverridesConfig::default() };
    Arc::new(Overrides::new(&config).unwrap())
}

fn harness(limits: LimitsPatch) -> Harness {
    harness_with_partitions(1, limits)
}

fn harness_with_partitions(partitions: u32, limits: LimitsPatch) -> Harness {
    harness_with(partitions, limits, config())
}

/// Returns settings with a very short retry backoff.
fn config() -> Config {
    Config { min_backoff: HumanDuration(Duration::from_millis(1)), ..Config::default() }
}

/// Returns settings with a short request timeout.
fn short_timeout() -> Config {
    Config { request_timeout: HumanDuration(Duration::from_millis(50)), ..config() }
}

fn harness_with(partitions: u32, limits: LimitsPatch, config: Config) -> Harness {
    let fake = Arc::new(FakePartitions::new(partitions));
    let clock = Arc::new(ManualClock::new(NOW));
    let (limits, receiver) = watch::channel(overrides(limits));
    let registry = Registry::new();
    let deps = Deps {
        partitions: fake.clone(),
        limits: receiver,
        clock: clock.clone(),
        tenants: Arc::default(),
        fingerprint_key: [3; 16],
        registry: registry.clone(),
    };
    Harness { distributor: start(config, deps).unwrap(), fake, clock, limits, registry }
}

/// The parts of a write result that the tests check.
#[derive(Debug)]
struct Reply {
    /// `written`, `refused`, or the kind of the failure.
    outcome: &'static str,
    samples: u64,
    histograms: u64,
    exemplars: u64,
    refused_exemplars: u64,
    message: String,
    retry_after: Option<Duration>,
}

impl From<WriteResult> for Reply {
    fn from(written: WriteResult) -> Self {
        let WriteResult { samples, histograms, exemplars, refused, failure } = written;
        let (mut outcome, mut message, mut retry_after) = ("written", refused.message, None);
        if refused.samples > 0 {
            outcome = "refused";
        }
        if let Some(failure) = failure {
            (outcome, retry_after) = (failure.error.kind.as_str(), failure.retry_after);
            let and = if message.is_empty() { "" } else { "; " };
            message = format!("{failure}{and}{message}");
        }
        let refused_exemplars = refused.exemplars;
        Self { outcome, samples, histograms, exemplars, refused_exemplars, message, retry_after }
    }
}

impl Harness {
    async fn send(&self, protocol: Protocol, request: &Request) -> Reply {
        self.send_as("team-1", protocol, request).await
    }

    async fn send_as(&self, tenant: &str, protocol: Protocol, request: &Request) -> Reply {
        self.send_message(tenant, protocol, request.message(protocol)).await
    }

    async fn send_message(&self, tenant: &str, protocol: Protocol, message: Vec<u8>) -> Reply {
        let tenant = TenantId::new(tenant).unwrap();
        let limit = self.distributor.admit(&tenant).max_decompressed;
        let request = RawRequest::new(protocol, message, limit);
        self.distributor.write(tenant, request).await.into()
    }

    /// Returns the value of a metric, summed over its labels.
    fn metric(&self, name: &str) -> f64 {
        let families = self.registry.gather();
        let samples = families.iter().filter(|f| f.name() == name).flat_map(|f| f.get_metric());
        samples.map(|m| m.get_counter().get_value() + m.get_gauge().get_value()).sum()
    }
}

/// A write request that can be encoded in either protocol.
#[derive(Clone, Debug, Default)]
struct Request(Vec<(Series, Vec<Exemplar>, Option<Metadata>)>);

impl Request {
    fn float(mut self, pairs: &[(&str, &str)], t: i64, v: f64) -> Self {
        let mut floats = FloatSamples::default();
        floats.push(t, v, 0);
        self.0.push((Series { labels: labels(pairs), floats, ..Series::default() }, vec![], None));
        self
    }

    fn histogram(mut self, pairs: &[(&str, &str)], t: i64, h: Histogram) -> Self {
        let mut series = Series { labels: labels(pairs), ..Series::default() };
        series.histograms.push(t, h.into(), 0);
        self.0.push((series, vec![], None));
        self
    }

    /// Adds an exemplar to the last series.
    fn exemplar(mut self, pairs: &[(&str, &str)], t: i64) -> Self {
        let exemplar = Exemplar { labels: labels(pairs), value: 1.0, timestamp: t };
        self.0.last_mut().unwrap().1.push(exemplar);
        self
    }

    /// Sets the metadata of the last series.
    fn metadata(mut self, metadata: Metadata) -> Self {
        self.0.last_mut().unwrap().2 = Some(metadata);
        self
    }

    fn message(&self, protocol: Protocol) -> Vec<u8> {
        match protocol {
            Protocol::V1 => {
                let mut request = prompb::v1::WriteRequest::default();
                for (series, exemplars, metadata) in &self.0 {
                    request.timeseries.push(prompb::series_v1(series, exemplars));
                    let name = series.labels.metric_name();
                    request.metadata.extend(metadata.iter().map(|m| prompb::metadata_v1(name, m)));
                }
                request.encode_to_vec()
            }
            Protocol::V2 => {
                let mut request = prompb::RequestV2::new();
                for (series, exemplars, metadata) in &self.0 {
                    request.push(series, exemplars, metadata.as_ref());
                }
                request.finish().encode_to_vec()
            }
        }
    }
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

const PROTOCOLS: [Protocol; 2] = [Protocol::V1, Protocol::V2];
