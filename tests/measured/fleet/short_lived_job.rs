//! A load test that writes directly to Varve, and ends without stale markers.
//!
//! Its series have the `cluster` label of a site. It has no `prometheus` label and no `up` series.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::remote_write::{body, send, series};

use super::scale::Scale;
use super::sites::Site;

pub(super) const METRIC: &str = "load_test_virtual_users";
const SCENARIOS: [&str; 3] = ["browse", "search", "checkout"];
const WRITE_INTERVAL_MINUTES: f64 = 5.0 / 60.0;

/// A running job. Dropping the value ends the job.
pub(super) struct ShortLivedJob {
    _stop: mpsc::Sender<()>,
}

impl ShortLivedJob {
    pub(super) fn start(base_url: &str, site: &'static Site, scale: Scale) -> Self {
        let (stop, stopped) = mpsc::channel();
        let url = format!("{base_url}/api/v1/write");
        let interval = Duration::from_millis(scale.minutes(WRITE_INTERVAL_MINUTES).unsigned_abs());
        thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let sample = [(SystemClock.now_ms(), 50.0)];
                let users = |name| {
                    let labels = [("__name__", METRIC), ("cluster", site.name), ("scenario", name)];
                    series(&labels, &sample)
                };
                // The job does not retry a failed write.
                send(&url, site.tenant, body(SCENARIOS.map(users).into()));
            }
        });
        Self { _stop: stop }
    }
}
