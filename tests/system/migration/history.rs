//! The samples of two clusters with HA pairs, and the bucket that the Thanos compactor makes of them.

use std::collections::BTreeMap;
use std::f64::consts::TAU;
use std::ops::Range;
use std::path::Path;
use std::process::Command;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_model::{Labels, Series};
use varve_runtime::{Clock, SystemClock};
use varve_tests::thanos::{objstore, write_block};
use varve_wire::prompb;

/// All times in this module are minutes since the epoch.
pub(super) const HOUR: i64 = 60;
pub(super) const DAY: i64 = 24 * HOUR;
/// The length of the largest blocks of Thanos.
const FORTNIGHT: i64 = 14 * DAY;
const POD_LIFETIME: i64 = DAY + 437;
pub(super) const CLUSTERS: [&str; 2] = ["eks-01", "eks-02"];
pub(super) const PROMETHEUS: (&str, &str) = ("prometheus", "monitoring/k8s");
/// The metric that Thanos Ruler has recorded.
pub(super) const RECORDED: &str = "cluster:up:sum";

pub(super) fn now() -> i64 {
    SystemClock.now_ms() / 60_000
}

/// The periods of the bucket, by the finest resolution that Thanos retains.
#[derive(Clone)]
pub(super) struct History {
    pub(super) hourly: Range<i64>,
    pub(super) five_minutes: Range<i64>,
    pub(super) raw: Range<i64>,
}

impl History {
    /// Returns a history that ends one to three hours ago, with at least nine days of raw samples.
    pub(super) fn until_now() -> Self {
        let end = (now() - HOUR) / (2 * HOUR) * (2 * HOUR);
        let start = (end - 9 * DAY) / FORTNIGHT * FORTNIGHT;
        Self {
            hourly: start - 2 * FORTNIGHT..start - FORTNIGHT,
            five_minutes: start - FORTNIGHT..start,
            raw: start..end,
        }
    }

    /// Returns the scrapes of one server, or of a server without outages if `replica` is `None`.
    pub(super) fn scrape(
        &self,
        cluster: &str,
        replica: Option<i64>,
        minutes: Range<i64>,
    ) -> Vec<Series> {
        let outages: &[i64] = match replica {
            Some(0) => &[3 * DAY + 17, 20 * DAY + 41],
            Some(_) => &[5 * DAY + 3, 30 * DAY + 29],
            None => &[],
        };
        let size = if cluster == CLUSTERS[0] { 1 } else { 2 };
        // The name of the gauge suggests a counter, and the name of the counter suggests a gauge.
        let mut all =
            ["connection_count", "node:cpus:sum", "requests"].map(|name| empty(name, &[]));
        let mut pods = BTreeMap::new();
        for minute in minutes {
            let age = minute - self.hourly.start;
            if outages.iter().any(|start| (*start..start + 3 * HOUR).contains(&age)) {
                continue;
            }
            let wave = |age: i64| (TAU * age as f64 / DAY as f64).sin();
            let requests = |age: i64| (60.0 * age as f64 + 4000.0 * wave(age)).round();
            // A process starts a minute before its first scrape. After a counter value near zero,
            // Thanos extrapolates further than Prometheus (findings/thanos-rate-after-reset.sh).
            let restart = age - (age + 700 * size) % 4957 - 1;
            let values = [
                22.0 + 2.0 * wave(age) + (age * 7 % 5) as f64 / 10.0,
                8.0,
                requests(age) - requests(restart),
            ];
            let time = minute * 60_000 + 7_000 + 3_000 * replica.unwrap_or(0);
            for (series, value) in all.iter_mut().zip(values) {
                series.floats.push(time, value * size as f64, 0);
            }
            // The servers see different values of these series, and see a new pod a minute apart.
            let Some(replica) = replica else { continue };
            let (pod, pod_age) = ((age + replica) / POD_LIFETIME, (age + replica) % POD_LIFETIME);
            let noise = StdRng::seed_from_u64((2 * age + replica) as u64).random_range(0.0..0.5);
            let values = [100.0 * (0.75 + noise), 60.0 * ((pod_age - replica + 2) as f64 + noise)];
            for (name, value) in ["pod_memory", "pod_cpu"].into_iter().zip(values) {
                let new = || empty(name, &[("pod", &pod.to_string())]);
                pods.entry((name, pod)).or_insert_with(new).floats.push(time, value.round(), 0);
            }
        }
        let mut all = Vec::from_iter(all.into_iter().chain(pods.into_values()));
        all.sort_by(|a, b| a.labels.cmp(&b.labels));
        all
    }

    /// Writes raw blocks to `bucket`. `thanos` then compacts, downsamples and expires them.
    pub(super) fn upload_and_compact(&self, mut thanos: Command, bucket: &Path) {
        for start in (self.hourly.start..self.raw.end).step_by(7 * DAY as usize) {
            let minutes = start..self.raw.end.min(start + 7 * DAY);
            let times = minutes.start * 60_000..minutes.end * 60_000;
            for (replica, name) in [(0, "0"), (1, "1")] {
                for cluster in CLUSTERS {
                    let labels = [("cluster", cluster), PROMETHEUS, ("prometheus_replica", name)];
                    let series = self.scrape(cluster, Some(replica), minutes.clone());
                    write_block(bucket, &labels, &times, &series);
                }
                let results = CLUSTERS.map(|cluster| {
                    let mut series = empty(RECORDED, &[("cluster", cluster)]);
                    minutes.clone().for_each(|m| series.floats.push(m * 60_000 + 20_000, 1.0, 0));
                    series
                });
                write_block(bucket, &[("thanos_ruler_replica", name)], &times, &results);
            }
        }
        thanos.args(["compact", "--consistency-delay=0s", "--delete-delay=0s"]);
        thanos.args(["--http-address=127.0.0.1:0", "--objstore.config", &objstore(bucket)]);
        thanos.arg("--data-dir").arg(bucket.with_extension("compactor"));
        for (resolution, kept) in [("raw", &self.raw), ("5m", &self.five_minutes)] {
            thanos
                .arg(format!("--retention.resolution-{resolution}={}m", now() - kept.start - HOUR));
        }
        let output = thanos.output().expect("run the compactor");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Returns a series without samples.
pub(super) fn empty(name: &str, labels: &[(&str, &str)]) -> Series {
    let labels = Labels::from_pairs([("__name__", name)].iter().chain(labels).copied());
    Series { labels: labels.expect("valid labels"), ..Series::default() }
}

pub(super) fn with_labels(mut series: Vec<Series>, external: &[(&str, &str)]) -> Vec<Series> {
    for one in &mut series {
        let labels = Labels::from_pairs(one.labels.iter().chain(external.iter().copied()));
        one.labels = labels.expect("valid labels");
    }
    series
}

/// Encodes a remote write request in which every series has the `external` labels.
pub(super) fn request(series: Vec<Series>, external: &[(&str, &str)]) -> Vec<u8> {
    prompb::compress(&prompb::request_v1(&with_labels(series, external)))
}
