//! Simulates the Prometheus servers of a small, healthy fleet whose targets have incidents.
//!
//! All requests are prepared in advance, so every server receives the same samples at the same
//! times.

use std::io;
use std::ops::Range;
use std::time::Duration;

use super::groups::{CLUSTERS, DETECTORS, Detection};
use crate::clock::now_ms;
use crate::cost::client::concurrently;
use crate::cost::server::Server;
use crate::load::protobuf;
use crate::load::random::Random;

const TARGETS_PER_CLUSTER: usize = 5;
const SCRAPE_INTERVAL_MS: u32 = 30_000;
/// Maximum time between a scrape and its write request.
const MAX_SEND_DELAY_MS: u32 = 5_000;
const INCIDENT_DURATION_MS: i64 = 180_000;

/// A period in which one series is 1. The series has the incident's index as its `incident` label.
pub(super) struct Incident {
    pub(super) detection: Detection,
    /// The timestamp of the first sample with the value 1, from any replica.
    pub(super) first_sample_ms: i64,
    metric: String,
    start_ms: i64,
}

/// An uncompressed write request, and the time at which it is sent.
struct Batch {
    send_ms: i64,
    request: Vec<u8>,
}

/// The requests of all Prometheus servers, and the incidents in their samples.
pub(super) struct Senders {
    /// The batches of each sender, in order.
    batches: Vec<Vec<Batch>>,
    pub(super) incidents: Vec<Incident>,
}

impl Senders {
    /// Prepares the scrapes of the period `run`. Incidents begin at random times in `starts`.
    pub(super) fn new(run: Range<i64>, starts: Range<i64>) -> Self {
        let mut random = Random::new(1, 0);
        let mut senders = Self { batches: Vec::new(), incidents: Vec::new() };
        for (cluster, replicas) in CLUSTERS {
            let targets = [(); TARGETS_PER_CLUSTER].map(|()| senders.plan(&starts, &mut random));
            for replica in 0..replicas {
                let (replica, mut batches) = (format!("prometheus-{replica}"), Vec::new());
                for (number, incidents) in targets.iter().enumerate() {
                    let instance = format!("node-{number}");
                    let labels = [
                        ("cluster", cluster),
                        ("prometheus", "monitoring/k8s"),
                        ("prometheus_replica", &replica),
                        ("job", "node"),
                        ("instance", &instance),
                    ];
                    let first_ms = run.start + i64::from(random.below(SCRAPE_INTERVAL_MS));
                    for ms in (first_ms..run.end).step_by(SCRAPE_INTERVAL_MS as usize) {
                        let send_ms = ms + i64::from(random.below(MAX_SEND_DELAY_MS));
                        let request = senders.scrape(&labels, incidents.clone(), ms);
                        batches.push(Batch { send_ms, request });
                    }
                }
                batches.sort_by_key(|batch| batch.send_ms);
                senders.batches.push(batches);
            }
        }
        senders
    }

    /// Adds one incident of a target for each detector, and returns their indexes.
    fn plan(&mut self, starts: &Range<i64>, random: &mut Random) -> Range<usize> {
        let first = self.incidents.len();
        for detection in Detection::ALL {
            self.incidents.extend((0..DETECTORS).map(|detector| Incident {
                detection,
                first_sample_ms: i64::MAX,
                metric: detection.metric(detector),
                start_ms: starts.start
                    + (random.unit() * (starts.end - starts.start) as f64) as i64,
            }));
        }
        first..self.incidents.len()
    }

    /// Returns the request for one scrape of a target, and records the first samples of incidents.
    fn scrape(&mut self, target: &[(&str, &str)], incidents: Range<usize>, ms: i64) -> Vec<u8> {
        let mut request = Vec::new();
        let mut add = |own: &[(&str, &str)], value: f64| {
            let mut labels = Vec::new();
            protobuf::labels([target, own].concat(), &mut labels);
            protobuf::series(&labels, value, ms, &mut request);
        };
        add(&[("__name__", "up")], 1.0);
        add(&[("__name__", "requests_total")], (ms / 1000) as f64);
        for index in incidents {
            let incident = &mut self.incidents[index];
            let is_active = (0..INCIDENT_DURATION_MS).contains(&(ms - incident.start_ms));
            if is_active {
                incident.first_sample_ms = incident.first_sample_ms.min(ms);
            }
            let labels = [("__name__", incident.metric.as_str()), ("incident", &index.to_string())];
            add(&labels, f64::from(u8::from(is_active)));
        }
        request
    }

    /// Sends the requests of a period to all servers in real time, and returns when the period ends.
    /// A slow server does not delay the requests to other servers.
    pub(super) fn send(&self, servers: &[&Server], period: Range<i64>) -> io::Result<()> {
        concurrently(servers.len() * self.batches.len(), |n| {
            let mut client = servers[n % servers.len()].client();
            let batches = self.batches[n / servers.len()].iter();
            batches.filter(|batch| period.contains(&batch.send_ms)).try_for_each(|batch| {
                sleep_until(batch.send_ms);
                client.write(&batch.request).map(drop)
            })
        })?;
        sleep_until(period.end);
        Ok(())
    }
}

fn sleep_until(ms: i64) {
    std::thread::sleep(Duration::from_millis(u64::try_from(ms - now_ms()).unwrap_or(0)));
}
