//! The list of simulated clusters.

use varve_model::{Series, TenantId};

use crate::cluster::{Cluster, Fault, SeriesSpec};
use crate::signal::{HISTORY_MS, Moment};

/// The name of each region, the phase of its load cycles, and the fault of its first cluster.
const REGIONS: [(&str, f64, Option<Fault>); 5] = [
    ("eu-west-1", 0.0, Some(Fault::Incident)),
    ("eu-central-1", 0.3, None),
    ("us-east-1", 5.0, Some(Fault::FullDisk)),
    ("us-west-2", 4.2, None),
    ("ap-southeast-2", 2.6, Some(Fault::StoppedReplica)),
];
const CLUSTERS_PER_REGION: u32 = 4;

/// The simulated clusters of all tenants.
pub struct Fleet {
    /// The start of the history, in milliseconds since the epoch.
    pub(crate) history_start: i64,
    /// The end of the history, in milliseconds since the epoch.
    pub(crate) history_end: i64,
    pub(crate) clusters: Vec<Cluster>,
}

impl Fleet {
    /// Creates clusters whose history ends at `now_ms`, in milliseconds since the epoch.
    pub fn new(now_ms: i64) -> Self {
        let mut clusters = Vec::new();
        for (region, phase, fault) in REGIONS {
            for number in 1..=CLUSTERS_PER_REGION {
                let name = format!("prod-{region}-{number:02}");
                let fault = fault.filter(|_| number == 1);
                clusters.push(Cluster::new(TenantId::ANONYMOUS, name, phase, fault));
            }
        }
        let mut staging = Cluster::new("staging", "staging-eu-west-1-01".to_owned(), 0.5, None);
        // Only the default tenant has rules.
        staging.recorded.clear();
        clusters.push(staging);
        Self { history_start: now_ms - HISTORY_MS, history_end: now_ms, clusters }
    }

    /// Samples series of `cluster` at the ascending `timestamps`. Omits the series that begin later.
    pub(crate) fn sample<'a>(
        &self,
        cluster: &Cluster,
        specs: impl IntoIterator<Item = &'a SeriesSpec>,
        timestamps: &[i64],
    ) -> Vec<Series> {
        let moment = |&timestamp: &i64| Moment::new(timestamp, self.history_start, cluster.phase);
        let moments: Vec<_> = timestamps.iter().map(moment).collect();
        let sample = |spec: &SeriesSpec| {
            let first = timestamps.partition_point(|&time| time <= self.history_end - spec.age_ms);
            let mut series = Series { labels: spec.labels.clone(), ..Series::default() };
            for moment in &moments[first..] {
                spec.signal.append(&mut series, moment);
            }
            (first < moments.len()).then_some(series)
        };
        specs.into_iter().filter_map(sample).collect()
    }
}
