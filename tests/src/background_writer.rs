//! A tenant that writes continuously at a low rate. Tests use it to check that load from other
//! tenants does not affect it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::client::Client;
use crate::http::Response;
use crate::ledger::{EventCounter, Ledger, QueryInterval};
use crate::report::report;
use crate::traffic::{TICK_MS, Traffic, time_ms};
use crate::varve::Varve;

/// The tenant ID of the background writer.
pub const TENANT: &str = "calm";

/// Statistics for the requests of a [`BackgroundWriter`].
#[derive(Debug, Default)]
pub struct WriteStats {
    /// The number of acknowledged requests.
    pub acknowledged: usize,
    /// The responses to all requests that were not acknowledged.
    pub refused: Vec<Response>,
    /// The highest latency of any request.
    pub max_latency: Duration,
}

/// A thread that writes samples as [`TENANT`] and records which samples were acknowledged.
pub struct BackgroundWriter {
    ledger: Arc<Ledger>,
    counter: EventCounter,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<(WriteStats, i64)>>,
    last_tick: i64,
}

impl BackgroundWriter {
    /// Starts writing one request every 50 ms. Failed requests are retried.
    pub fn start(varve: &Varve) -> Self {
        let counter = EventCounter::default();
        let ledger = Arc::new(Ledger::new(0, counter.clone()));
        let stop = Arc::new(AtomicBool::new(false));
        let (url, shared, stopped) = (varve.write_url(), Arc::clone(&ledger), Arc::clone(&stop));
        let thread = thread::spawn(move || write(&url, &shared, &stopped));
        Self { ledger, counter, stop, thread: Some(thread), last_tick: 0 }
    }

    /// Stops the writer and returns its statistics.
    pub fn stop(&mut self) -> WriteStats {
        self.stop.store(true, Ordering::SeqCst);
        let thread = self.thread.take().expect("stop is called only once");
        let (stats, last_tick) = thread.join().expect("join the background writer");
        self.last_tick = last_tick;
        report(format!(
            "background writer: {} writes, maximum latency {:.2?}",
            stats.acknowledged, stats.max_latency
        ));
        stats
    }

    /// Asserts that a query returns every acknowledged sample. Call this after [`Self::stop`].
    pub fn assert_complete(&self, varve: &Varve) {
        let client = Client::new(TENANT, Duration::from_secs(60));
        let seconds = (self.last_tick + 1) * TICK_MS / 1000;
        let before = self.counter.now();
        let query = format!("kills[{seconds}s]");
        let data = client.query(&varve.url(""), &query, time_ms(self.last_tick) / 1000);
        let data = data.unwrap_or_else(|a| {
            panic!("background writer: query failed with {}: {}", a.status, a.body)
        });
        let interval = QueryInterval { before, after: self.counter.now() };
        let count = self.ledger.check_raw(&data, (-1, self.last_tick), interval);
        let count = count.unwrap_or_else(|e| panic!("background writer: {e}"));
        assert!(count > 0, "background writer: query returned no samples");
    }
}

fn write(url: &str, ledger: &Ledger, stop: &AtomicBool) -> (WriteStats, i64) {
    let client = Client::new(TENANT, Duration::from_secs(30));
    let mut traffic = Traffic::new(0, 1);
    let mut stats = WriteStats::default();
    let mut tick = 0;
    while !stop.load(Ordering::SeqCst) {
        tick += 1;
        let batch = traffic.next(tick);
        ledger.record_sent(&batch.samples);
        while !stop.load(Ordering::SeqCst) {
            let start = Instant::now();
            let response = client.write(url, batch.content_type, batch.body.clone());
            stats.max_latency = stats.max_latency.max(start.elapsed());
            if response.status == 204 {
                ledger.record_acknowledged(&batch.samples);
                stats.acknowledged += 1;
                break;
            }
            stats.refused.push(response);
            thread::sleep(Duration::from_millis(100));
        }
        thread::sleep(Duration::from_millis(50));
    }
    (stats, tick)
}
