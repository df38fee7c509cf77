//! Measures the latency and CPU time of a query, once cold and then repeatedly warm.

use std::io;
use std::time::{Duration, Instant};

use super::bench::median;
use super::server::Server;

/// The measurements of one query on one server.
#[derive(Clone, Debug, Default)]
pub struct Timing {
    /// Latency of the first (cold) run, in seconds.
    first: Option<f64>,
    /// Latency of each later (warm) run, in seconds.
    warm: Vec<f64>,
    /// Total CPU time of the server during the warm runs.
    cpu: Duration,
}

impl Timing {
    /// Runs the query once, records its cost, and returns the response body.
    ///
    /// # Errors
    /// Fails if the request fails or the status is not 200.
    pub fn measure(&mut self, server: &Server, path: &str) -> io::Result<String> {
        let (cpu, started) = (server.process.cpu(), Instant::now());
        let response = server.get(path)?;
        let seconds = started.elapsed().as_secs_f64();
        if response.status != 200 {
            let text = &response.body[..response.body.len().min(500)];
            let name = server.setup.kind.name();
            return Err(io::Error::other(format!(
                "{name}: GET {path} returned {}: {text}",
                response.status
            )));
        }
        if self.first.is_none() {
            self.first = Some(seconds);
        } else {
            self.warm.push(seconds);
            self.cpu += server.process.cpu() - cpu;
        }
        Ok(response.body)
    }

    /// Returns the latency of the first run in seconds, or NaN if there was none.
    pub fn cold(&self) -> f64 {
        self.first.unwrap_or(f64::NAN)
    }

    /// Returns the median latency of the warm runs, in seconds.
    pub fn warm(&self) -> f64 {
        median(self.warm.clone())
    }

    /// Returns the server's mean CPU time per warm run, in seconds.
    pub fn cpu(&self) -> f64 {
        self.cpu.as_secs_f64() / self.warm.len().max(1) as f64
    }

    /// Returns the total latency of all runs, in seconds.
    pub fn total(&self) -> f64 {
        self.first.unwrap_or(0.0) + self.warm.iter().sum::<f64>()
    }
}

/// Returns the geometric mean of `values`.
pub fn geometric_mean(values: impl Iterator<Item = f64>) -> f64 {
    let (mut sum, mut count) = (0.0, 0.0);
    for value in values {
        sum += value.max(1e-9).ln();
        count += 1.0;
    }
    f64::exp(sum / f64::max(count, 1.0))
}
