//! The workloads of the capacity benchmark.

/// The scrape interval. The times of a scenario are therefore also numbers of scrapes.
pub(super) const MINUTE_MS: i64 = 60_000;

/// A workload of the capacity benchmark.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Scenario {
    /// 1.5 million series in 2 GiB, with 33% churn per hour, for 200 minutes at 15 times real time.
    Churn,
    /// 1 million series in 2 GiB, while all pods are replaced within 15 minutes, at 4 times real time.
    Rollout,
    /// 2 million series in 8 GiB, which are not shipped before the restart.
    Restart,
    /// 2 million series from an HA pair on three nodes with 8 GiB each, in real time.
    Replicas,
    /// 4 million series on three nodes with 8 GiB each, in real time. One node is lost.
    Cluster,
}

/// The parameters of a [`Scenario`]. Times are minutes of sample time since the first scrape.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    pub(super) nodes: usize,
    /// The memory limit of each node.
    pub(super) memory_mib: u64,
    pub(super) series: u32,
    pub(super) is_ha_pair: bool,
    /// The fraction of the pods that is replaced per hour.
    pub(super) churn: f64,
    pub(super) minutes: u32,
    /// The ratio of sample time to real time.
    pub(super) speed: u32,
    /// The times at which all samples are shipped. A compaction follows the last shipment.
    pub(super) shipments: &'static [u32],
    /// Whether the last node is killed after the compaction, while the load continues.
    pub(super) loses_node: bool,
}

impl Scenario {
    pub(super) fn workload(self) -> Workload {
        let single = Workload {
            name: "churn",
            nodes: 1,
            memory_mib: 2048,
            series: 1_500_000,
            is_ha_pair: false,
            churn: 0.33,
            minutes: 200,
            speed: 15,
            // With default settings, the head holds up to three hours of samples.
            shipments: &[180, 195],
            loses_node: false,
        };
        let large = Workload { memory_mib: 8192, series: 2_000_000, ..single };
        match self {
            Self::Churn => single,
            Self::Rollout => Workload {
                name: "rollout",
                series: 1_000_000,
                churn: 4.0,
                minutes: 17,
                speed: 4,
                shipments: &[16],
                ..single
            },
            Self::Restart => {
                Workload { name: "restart", minutes: 15, speed: 8, shipments: &[], ..large }
            }
            Self::Replicas => Workload {
                name: "replicas",
                nodes: 3,
                is_ha_pair: true,
                minutes: 7,
                speed: 1,
                shipments: &[4, 5],
                ..large
            },
            Self::Cluster => Workload {
                name: "cluster",
                nodes: 3,
                series: 4_000_000,
                minutes: 10,
                speed: 1,
                shipments: &[4],
                loses_node: true,
                ..large
            },
        }
    }
}

impl Workload {
    /// Returns the flags of the load generator, whose first scrape is at `start_ms`.
    pub(super) fn load_flags(&self, start_ms: i64) -> Vec<String> {
        let flags = [
            format!("--series={}", self.series),
            format!("--interval={}", MINUTE_MS / 1000),
            format!("--churn={}", self.churn),
            format!("--start={start_ms}"),
            format!("--scrapes={}", self.minutes),
            format!("--speed={}", self.speed),
        ];
        flags.into_iter().chain(self.is_ha_pair.then(|| "--ha-pair".to_owned())).collect()
    }

    /// Returns the real time in which `minutes` of samples are sent.
    pub(super) fn real_time(&self, minutes: u32) -> std::time::Duration {
        std::time::Duration::from_secs(60 * u64::from(minutes)) / self.speed
    }
}
