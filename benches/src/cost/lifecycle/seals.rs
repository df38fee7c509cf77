//! Follows Varve's seal timer, because no API triggers a seal.
//!
//! The timer restarts when a seal ends. If a period of samples is sent right after a seal and within
//! the seal interval, the next seal therefore contains exactly that period.

use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::ensure;
use crate::cost::nodes::Nodes;

const SEALS: &str = "varve_head_seals_total";
/// Timeout for a seal, in addition to the seal interval.
const SEAL_TIMEOUT: Duration = Duration::from_secs(300);
/// Number of polls per seal interval. Each poll adds to the measured CPU time.
const POLLS_PER_INTERVAL: u32 = 20;

/// The latest observed seal of a cluster with one partition, whose first node is the leader.
pub(super) struct SealTimer {
    interval: Duration,
    /// The number of seals on each node.
    seals: f64,
    observed: Instant,
}

impl SealTimer {
    /// Waits for the next seal. Varve skips empty seals, so `write` must write a sample.
    pub(super) fn synchronize(
        nodes: &Nodes,
        interval: Duration,
        write: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<Self> {
        let seals = nodes.all[0].metric(SEALS)?;
        let mut timer = Self { interval, seals, observed: Instant::now() };
        write()?;
        timer.poll(nodes).map(|()| timer)
    }

    /// Returns whether the leader has completed another seal.
    pub(super) fn has_expired(&self, nodes: &Nodes) -> io::Result<bool> {
        Ok(nodes.all[0].metric(SEALS)? > self.seals)
    }

    /// Waits until all nodes have completed the next seal.
    pub(super) fn wait(&mut self, nodes: &Nodes) -> io::Result<()> {
        let earliest = self.observed + self.interval - self.interval / POLLS_PER_INTERVAL;
        sleep(earliest.saturating_duration_since(Instant::now()));
        self.poll(nodes)
    }

    fn poll(&mut self, nodes: &Nodes) -> io::Result<()> {
        let (started, timeout) = (Instant::now(), self.interval + SEAL_TIMEOUT);
        let mut seals = self.seals + 1.0;
        for node in &nodes.all {
            seals = loop {
                let completed = node.metric(SEALS)?;
                if completed >= seals {
                    break completed;
                }
                ensure(started.elapsed() < timeout, || format!("no seal within {timeout:?}"))?;
                sleep(self.interval / POLLS_PER_INTERVAL);
            };
        }
        (self.seals, self.observed) = (seals, Instant::now());
        Ok(())
    }
}
