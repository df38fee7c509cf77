//! The request counters of the services, with one SLO for each service.
//!
//! Every value is a function of the series and the time. The history and the live samples therefore
//! form continuous series, and all servers receive the same values.

use std::io;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::clock::now_ms;
use crate::cost::client::Client;
use crate::load::protobuf;
use crate::load::random::Random;

pub(super) const REQUESTS_METRIC: &str = "http_requests_total";
/// The period in which the SLOs start to burn, one after another.
pub(super) const BURN_SPREAD_MS: i64 = 120_000;
const HANDLERS: [&str; 2] = ["/cart", "/orders"];
/// The status codes, and the requests per second that each handler serves with them.
const CODES: [(&str, f64); 5] =
    [("200", 20.0), ("201", 3.0), ("400", 0.2), ("404", 0.5), ("500", 0.002)];
/// Additional failed requests per second and handler while an SLO burns.
const BURN_RATE: f64 = 24.0;
pub(super) const SERIES_PER_TARGET: usize = HANDLERS.len() * CODES.len();
/// Number of write requests in each scrape interval.
const REQUESTS_PER_INTERVAL: usize = 30;

/// The targets of all services.
pub(super) struct Workload {
    pub(super) slos: u32,
    /// The targets, in the order of their offsets.
    pub(super) targets: Vec<Target>,
    pub(super) interval_ms: i64,
    /// The time at which all counters are 0.
    pub(super) start_ms: i64,
    /// The time at which the first SLO starts to burn.
    first_burn_ms: OnceLock<i64>,
}

/// An instance of a service.
pub(super) struct Target {
    number: usize,
    slo: u32,
    /// The position of the target's scrapes in the scrape interval.
    offset_ms: i64,
}

pub(super) fn service_name(slo: u32) -> String {
    format!("service-{slo}")
}

impl Workload {
    pub(super) fn new(slos: u32, series: u32, interval_ms: i64, start_ms: i64) -> Self {
        let count = (series as usize / SERIES_PER_TARGET).max(slos as usize);
        let target = |number| Target {
            number,
            slo: number as u32 % slos,
            offset_ms: interval_ms * number as i64 / count as i64,
        };
        let targets = (0..count).map(target).collect();
        Self { slos, targets, interval_ms, start_ms, first_burn_ms: OnceLock::new() }
    }

    /// Makes the SLOs burn from `first_ms`, which must be later than all samples sent so far.
    pub(super) fn schedule_burns(&self, first_ms: i64) {
        self.first_burn_ms.get_or_init(|| first_ms);
    }

    /// Returns the time at which an SLO starts to burn, if the burns are scheduled.
    pub(super) fn burn_ms(&self, slo: u32) -> Option<i64> {
        Some(self.first_burn_ms.get()? + BURN_SPREAD_MS * i64::from(slo) / i64::from(self.slos))
    }

    /// Returns the times of a target's scrapes in `period`, which starts at a multiple of the
    /// scrape interval.
    pub(super) fn scrape_times(&self, target: &Target, period: &Range<i64>) -> Vec<i64> {
        (period.start + target.offset_ms..period.end).step_by(self.interval_ms as usize).collect()
    }

    /// Returns the value of one of a target's counters.
    pub(super) fn value(&self, target: &Target, counter: usize, ms: i64) -> f64 {
        let (code, rate) = CODES[counter % CODES.len()];
        let series = (target.number * SERIES_PER_TARGET + counter) as u64;
        // The noise is less than the increase per scrape, so a counter never decreases.
        let noise_ms = Random::new(series, ms as u64).unit() * self.interval_ms as f64 / 2.0;
        let mut requests = rate * ((ms - self.start_ms) as f64 + noise_ms) / 1e3;
        if let Some(burn_ms) = self.burn_ms(target.slo).filter(|_| code == "500") {
            requests += BURN_RATE * (ms - burn_ms).max(0) as f64 / 1e3;
        }
        requests.floor()
    }

    /// Sends all scrapes from `first_ms` until `is_stopped` is set. Past scrapes are sent
    /// immediately, and the others in real time.
    pub(super) fn send(
        &self,
        mut client: Client,
        first_ms: i64,
        is_stopped: &AtomicBool,
    ) -> io::Result<()> {
        let targets: Vec<_> = self.targets.iter().map(|t| (t, t.encoded_labels())).collect();
        let batches = targets.chunks(targets.len().div_ceil(REQUESTS_PER_INTERVAL));
        let intervals = (first_ms..).step_by(self.interval_ms as usize);
        for (start_ms, batch) in intervals.flat_map(|ms| batches.clone().map(move |b| (ms, b))) {
            let (mut request, mut ms) = (Vec::new(), start_ms);
            for (target, (up, counters)) in batch {
                ms = start_ms + target.offset_ms;
                protobuf::series(up, 1.0, ms, &mut request);
                for (counter, labels) in counters.iter().enumerate() {
                    protobuf::series(labels, self.value(target, counter, ms), ms, &mut request);
                }
            }
            std::thread::sleep(Duration::from_millis(u64::try_from(ms - now_ms()).unwrap_or(0)));
            if is_stopped.load(Ordering::Relaxed) {
                break;
            }
            client.write(&request)?;
        }
        Ok(())
    }
}

impl Target {
    /// Returns the labels of one of the target's counters.
    pub(super) fn counter_labels(&self, counter: usize) -> Vec<(&'static str, String)> {
        let mut labels = self.labels(REQUESTS_METRIC);
        labels.push(("handler", HANDLERS[counter / CODES.len()].to_owned()));
        labels.push(("code", CODES[counter % CODES.len()].0.to_owned()));
        labels
    }

    fn labels(&self, metric: &str) -> Vec<(&'static str, String)> {
        let (number, service) = (self.number, service_name(self.slo));
        vec![
            ("__name__", metric.to_owned()),
            ("cluster", "eu-1".to_owned()),
            ("prometheus", "monitoring/k8s".to_owned()),
            ("namespace", "shop".to_owned()),
            ("instance", format!("10.1.{}.{}:8080", number / 256, number % 256)),
            ("pod", format!("{service}-{number}")),
            ("job", service),
        ]
    }

    /// Returns the labels of `up` and of each counter, encoded for remote write.
    fn encoded_labels(&self) -> (Vec<u8>, Vec<Vec<u8>>) {
        let encode = |labels: Vec<(&str, String)>| {
            let mut encoded = Vec::new();
            protobuf::labels(labels.iter().map(|(k, v)| (*k, v.as_str())).collect(), &mut encoded);
            encoded
        };
        let counters = (0..SERIES_PER_TARGET).map(|counter| encode(self.counter_labels(counter)));
        (encode(self.labels("up")), counters.collect())
    }
}
