//! Sends a workload to a server, one period at a time.

use std::io;
use std::time::Duration;

use super::ensure;
use super::workload::{INTERVAL_MS, Part, Workload};
use crate::cost::server::Server;
use crate::load::backlog::Backlog;
use crate::load::feed::Feed;
use crate::load::send::{SendOptions, send};

const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The sender of one run.
pub(super) struct Writer {
    backlog: Backlog,
    options: SendOptions,
    /// The requests for the next call of [`Writer::send`].
    prepared: Vec<Box<dyn Feed>>,
    first_scrape_samples: u64,
    /// Number of acknowledged samples, including the first scrape.
    pub(super) samples: u64,
}

impl Writer {
    /// Sends the first scrape.
    pub(super) fn start(workload: &Workload, server: &Server) -> io::Result<Self> {
        let first_ms = workload.plan.spec.start_ms;
        let options = SendOptions {
            url: match workload.part {
                Part::Otlp => format!("http://{}/api/v1/otlp/v1/metrics", server.address()),
                _ => server.write_url(),
            },
            headers: String::new(),
            speed: None,
            first_ms,
            first_scrape: 0,
            retry_timeout: RETRY_TIMEOUT,
        };
        let (backlog, prepared) = (workload.backlog(), Vec::new());
        let mut writer = Self { backlog, options, prepared, first_scrape_samples: 0, samples: 0 };
        writer.prepare(first_ms + INTERVAL_MS)?;
        writer.send()?;
        Ok(Self { first_scrape_samples: writer.samples, ..writer })
    }

    /// Generates the unsent requests with samples before `end_ms`.
    pub(super) fn prepare(&mut self, end_ms: i64) -> io::Result<()> {
        self.prepared = self.backlog.take_before(end_ms)?;
        Ok(())
    }

    /// Sends the prepared requests as fast as the server accepts them. Fails if the server refuses
    /// a request.
    pub(super) fn send(&mut self) -> io::Result<()> {
        let stats = send(std::mem::take(&mut self.prepared), &self.options)?;
        self.samples += stats.acknowledged;
        let refusal = stats.refusal.unwrap_or_default();
        ensure(stats.refused == 0, || format!("server refused samples: {refusal}"))
    }

    /// Converts CPU seconds to nanoseconds per sample after the first scrape.
    pub(super) fn nanos_per_sample(&self, seconds: f64) -> f64 {
        seconds * 1e9 / (self.samples - self.first_scrape_samples) as f64
    }
}
