//! A self-checking workload for fault injection tests. Writer threads record every acknowledgment,
//! reader threads check every query result, and one thread repeatedly makes Varve ship blocks.
//!
//! Regardless of the injected faults, a query must either fail or return a complete result. That
//! result contains every acknowledged sample and no sample that was never sent.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_tests::client::Client;
use varve_tests::ledger::{EventCounter, Ledger, QueryInterval, Totals};
use varve_tests::process::wait_for;
use varve_tests::report::report;
use varve_tests::traffic::{TICK_MS, Traffic, time_ms};

const WRITERS: u32 = 6;
const READERS: u64 = 2;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a failed check is repeated, to find out whether missing samples are lost
/// permanently.
const RECHECK_DELAY: Duration = Duration::from_secs(3);
/// A meaningful check needs more samples than this.
const MIN_SAMPLES: usize = 1000;
/// Maximum steps per range query. The API allows 11,000 points, as in Prometheus.
const MAX_STEPS: i64 = 10_000;

/// A configuration that makes background work frequent.
///
/// Samples are written to local files (sealed) about seven times per second, and each two-hour
/// window is shipped up to twice per second. Garbage collection runs every second, and WAL segments
/// are small. The compactor competes with all these shipments, so its commits need many attempts.
pub(crate) const CONFIG: &str = "
limits: {inline: {defaults: {partitions: 65536, out_of_order_window: 96h}}}
distributor: {request_timeout: 500ms, retry_after: 1s}
ingester: {shipped_retention: 200ms, seal_interval: 150ms, ship_check_interval: 100ms, cut_delay: 0, cut_spread: 0, late_cut_interval: 500ms, wal_segment_size: 256KiB}
compactor: {interval: 1s}
catalog: {max_staleness: 100ms, max_pin_duration: 5s, deletion_delay: 10s, orphan_min_age: 40s, commit_timeout: 10s}
";

/// The URLs for writing samples, running queries and triggering shipping.
#[derive(Clone)]
pub(crate) struct Urls {
    pub(crate) write: String,
    pub(crate) read: String,
    pub(crate) ship: String,
}

/// The shared state of the writer, reader and shipper threads.
pub(crate) struct Workload {
    urls: Urls,
    counter: EventCounter,
    ledgers: Vec<Arc<Ledger>>,
    started_at: Instant,
    stop: AtomicBool,
    /// The numbers of successful and failed writes. `queries` has the same layout.
    writes: [AtomicUsize; 2],
    queries: [AtomicUsize; 2],
    ships: AtomicUsize,
    /// The most recent failure for each type of request.
    last_failures: Mutex<BTreeMap<String, String>>,
}

/// A guard that stops the threads when it is dropped, even if the test panics.
pub(crate) struct StopGuard(Arc<Workload>);

impl Deref for StopGuard {
    type Target = Workload;

    fn deref(&self) -> &Workload {
        &self.0
    }
}

impl Drop for StopGuard {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::SeqCst);
        if thread::panicking() {
            report(format!("most recent failed requests: {:#?}", self.0.last_failures.lock()));
        }
    }
}

fn tenant(writer: u32) -> String {
    format!("tenant-{}", writer % 3)
}

/// Returns one client per writer, for that writer's tenant.
fn clients() -> Vec<Client> {
    (0..WRITERS).map(|w| Client::new(&tenant(w), Duration::from_secs(20))).collect()
}

impl Workload {
    pub(crate) fn start(urls: Urls, seed: u64) -> (StopGuard, Vec<JoinHandle<()>>) {
        let counter = EventCounter::default();
        let ledgers = (0..WRITERS).map(|w| Arc::new(Ledger::new(w, counter.clone()))).collect();
        let workload = Arc::new(Self {
            urls,
            counter,
            ledgers,
            started_at: Instant::now(),
            stop: AtomicBool::new(false),
            writes: Default::default(),
            queries: Default::default(),
            ships: AtomicUsize::new(0),
            last_failures: Mutex::default(),
        });
        let mut threads = Vec::new();
        for writer in 0..WRITERS {
            let workload = Arc::clone(&workload);
            threads.push(thread::spawn(move || workload.write(writer, seed)));
        }
        for reader in 0..READERS {
            let workload = Arc::clone(&workload);
            threads.push(thread::spawn(move || workload.read(seed.wrapping_add(reader))));
        }
        let shipper = Arc::clone(&workload);
        threads.push(thread::spawn(move || shipper.ship(seed)));
        (StopGuard(workload), threads)
    }

    /// Returns the current tick, which determines the timestamp of new samples.
    ///
    /// A tick lasts 50 ms in real time but represents 30 seconds of sample time, so the workload
    /// fills a two-hour window in 12 seconds.
    fn tick(&self) -> i64 {
        self.started_at.elapsed().as_millis() as i64 / 50 + 1
    }

    fn running(&self) -> bool {
        !self.stop.load(Ordering::SeqCst)
    }

    /// Counts a response and returns whether it was successful. Panics on a failure that a sender
    /// would not retry.
    fn record_response(
        &self,
        counts: &[AtomicUsize; 2],
        request_type: &str,
        response: &varve_tests::http::Response,
    ) -> bool {
        let ok = response.status / 100 == 2;
        // Status 0 means that no complete response arrived, because the process was killed.
        assert!(
            ok || [0, 503].contains(&response.status),
            "{request_type}: {} {}",
            response.status,
            response.body
        );
        counts[usize::from(!ok)].fetch_add(1, Ordering::SeqCst);
        if !ok {
            let summary =
                format!("{} {:?} {}", response.status, self.started_at.elapsed(), response.body);
            self.last_failures
                .lock()
                .expect("lock is not poisoned")
                .insert(request_type.to_owned(), summary);
        }
        ok
    }

    fn write(&self, writer: u32, seed: u64) {
        let ledger = &self.ledgers[writer as usize];
        let client = Client::new(&tenant(writer), Duration::from_secs(20));
        let mut traffic = Traffic::new(writer, seed);
        let mut last = 0;
        let mut pending = None;
        while self.running() {
            let batch = match pending.take() {
                Some(batch) => batch,
                None if self.tick() <= last => {
                    thread::sleep(Duration::from_millis(5));
                    continue;
                }
                None => {
                    last = self.tick();
                    traffic.next(last)
                }
            };
            ledger.record_sent(&batch.samples);
            let response = client.write(&self.urls.write, batch.content_type, batch.body.clone());
            if self.record_response(&self.writes, "write", &response) {
                ledger.record_acknowledged(&batch.samples);
                for (kind, count) in ["samples", "histograms"].iter().zip(batch.counts) {
                    let header = format!("x-prometheus-remote-write-{kind}-written");
                    let written = response.headers.get(&header);
                    assert!(
                        written.is_none_or(|w| *w == count.to_string()),
                        "{header} is {written:?}, expected {count}"
                    );
                }
                continue;
            }
            let has_retry_advice =
                response.status == 0 || response.headers.contains_key("retry-after");
            assert!(has_retry_advice, "503 response without Retry-After: {}", response.body);
            thread::sleep(Duration::from_millis(20));
            // Retry 80% of the failed batches. The samples of the other batches may or may not have
            // been stored, and queries may return either outcome.
            if traffic.chance(0.8) {
                pending = Some(batch);
            }
        }
    }

    fn read(&self, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        let clients = clients();
        while self.running() {
            let writer = random.random_range(0..WRITERS);
            let shape = random.random_range(0..3);
            let span = [20, 300, self.tick()][random.random_range(0..3)];
            let (client, started_at) = (&clients[writer as usize], Instant::now());
            match self.query(client, writer, shape, span) {
                // Leave CPU time for other tests.
                Ok(_) => thread::sleep(started_at.elapsed().min(Duration::from_millis(500))),
                Err(response) => {
                    self.record_response(&self.queries, "query", &response);
                    thread::sleep(Duration::from_millis(20));
                }
            }
        }
    }

    /// Runs one query over the last `span` ticks and checks its result. `shape` selects the kind of
    /// query, as in `send_query`. Returns the number of points, or the response if the query
    /// failed.
    fn query(
        &self,
        client: &Client,
        writer: u32,
        shape: usize,
        span: i64,
    ) -> Result<usize, varve_tests::http::Response> {
        let ledger = &self.ledgers[writer as usize];
        let to = self.tick() + 1;
        let span = if shape == 2 { span.min(MAX_STEPS) } else { span };
        let ticks = ((to - span).max(0), to);
        let check = |shape, data: &serde_json::Value, interval| match shape {
            0 => ledger.check_raw(data, ticks, interval),
            1 => ledger.check_count(data, ticks, interval),
            _ => ledger.check_steps(data, ticks, interval),
        };
        let before = self.counter.now();
        let response = self.send_query(client, writer, shape, ticks);
        let interval = QueryInterval { before, after: self.counter.now() };
        if response.status != 200 {
            return Err(response);
        }
        self.record_response(&self.queries, "query", &response);
        let count = check(shape, &response.json()["data"], interval).unwrap_or_else(|e| {
            let coverage = response.headers.get("x-varve-coverage");
            // Repeat the query to show whether the samples are lost or were missing only once.
            thread::sleep(RECHECK_DELAY);
            let again = self.send_query(client, writer, 0, ticks);
            let interval = QueryInterval { before, after: self.counter.now() };
            let later = check(0, &again.json()["data"], interval);
            panic!(
                "writer {writer}, shape {shape}, ticks {ticks:?}: {e}; {coverage:?}; \
                 {RECHECK_DELAY:?} later: {} {later:?}",
                again.status
            )
        });
        Ok(count)
    }

    /// Queries a writer's samples at the ticks in `(from, to]`.
    ///
    /// `shape` selects the kind of query: 0 returns the raw samples, 1 counts them, and 2 is a
    /// range query with one step per tick.
    fn send_query(
        &self,
        client: &Client,
        writer: u32,
        shape: usize,
        (from, to): (i64, i64),
    ) -> varve_tests::http::Response {
        let seconds = (to - from) * TICK_MS / 1000;
        let at = |tick| (time_ms(tick) / 1000).to_string();
        let selector = format!("kills{{writer=\"{writer}\"}}");
        match shape {
            0 | 1 => {
                let raw = format!("{selector}[{seconds}s]");
                let query = if shape == 0 { raw } else { format!("sum(count_over_time({raw}))") };
                let url = format!("{}/api/v1/query", self.urls.read);
                client.get(&url, &[("query", &query), ("time", &at(to))])
            }
            _ => {
                let url = format!("{}/api/v1/query_range", self.urls.read);
                let step = (TICK_MS / 1000).to_string();
                let range = [("start", at(from)), ("end", at(to)), ("step", step)];
                let mut params = vec![("query", selector.as_str())];
                params.extend(range.iter().map(|(k, v)| (*k, v.as_str())));
                client.get(&url, &params)
            }
        }
    }

    fn ship(&self, seed: u64) {
        let mut random = StdRng::seed_from_u64(!seed);
        let client = Client::new("nobody", Duration::from_secs(20));
        while self.running() {
            thread::sleep(Duration::from_millis(random.random_range(100..700)));
            let response = client.write(&self.urls.ship, "", "");
            let expected = [0, 200, 503].contains(&response.status);
            assert!(expected, "ship: {} {}", response.status, response.body);
            self.ships.fetch_add(usize::from(response.status == 200), Ordering::SeqCst);
        }
    }

    /// Stops and joins all threads once there are enough samples for [`Self::compare`]. Panics if a
    /// thread panicked.
    pub(crate) fn finish(&self, threads: Vec<JoinHandle<()>>) {
        let clients = clients();
        wait_for("enough samples are stored for a check", WAIT_TIMEOUT, || {
            self.assert_running(&threads);
            let stored = |writer| self.query(&clients[writer as usize], writer, 0, i64::MAX / 4);
            ((0..WRITERS).flat_map(stored).sum::<usize>() > MIN_SAMPLES).then_some(())
        });
        self.stop.store(true, Ordering::SeqCst);
        for thread in threads {
            thread.join().expect("a workload thread panicked");
        }
    }

    /// Waits until a write and a query that were both sent after this call have succeeded.
    pub(crate) fn wait_for_progress(&self, threads: &[JoinHandle<()>]) {
        let done = || [&self.writes[0], &self.queries[0]].map(|n| n.load(Ordering::SeqCst));
        let before = done();
        wait_for("writes and queries succeed", WAIT_TIMEOUT, || {
            self.assert_running(threads);
            // Wait for two successes of each kind. The first may belong to a request that completed
            // before this call but had not been counted yet.
            done().iter().zip(before).all(|(now, before)| *now > before + 1).then_some(())
        });
    }

    /// Waits until at least one write and one query have failed.
    pub(crate) fn wait_for_failures(&self) {
        wait_for("a write and a query have failed", WAIT_TIMEOUT, || {
            let refused = [&self.writes[1], &self.queries[1]].map(|n| n.load(Ordering::SeqCst));
            refused.iter().all(|n| *n > 0).then_some(())
        });
    }

    pub(crate) fn assert_running(&self, threads: &[JoinHandle<()>]) {
        assert!(!threads.iter().any(JoinHandle::is_finished), "a workload thread exited early");
    }

    fn totals(&self) -> Totals {
        let mut sum = Totals::default();
        for totals in self.ledgers.iter().map(|l| l.totals()) {
            sum.acknowledged += totals.acknowledged;
            sum.unacknowledged += totals.unacknowledged;
            sum.series += totals.series;
        }
        sum
    }

    /// Verifies all samples of every writer, using each of the three kinds of query in
    /// `send_query`.
    pub(crate) fn compare(&self, step: &str) {
        let mut points = 0;
        let clients = clients();
        for writer in 0..WRITERS {
            for shape in 0..3 {
                let client = &clients[writer as usize];
                let found = self.query(client, writer, shape, i64::MAX / 4);
                let found = found.unwrap_or_else(|a| panic!("{step}: {} {}", a.status, a.body));
                points += if shape == 0 { found } else { 0 };
            }
        }
        report(format!("{step}: {points} samples verified"));
        assert!(points > MIN_SAMPLES, "{step}: too few samples for a meaningful check");
    }

    pub(crate) fn report(&self, kills: usize, ready: &mut [Duration]) {
        ready.sort_unstable();
        let (median, slowest) = (ready[ready.len() / 2], ready[ready.len() - 1]);
        let count = |counts: &[AtomicUsize; 2]| counts.each_ref().map(|c| c.load(Ordering::SeqCst));
        let (writes, queries) = (count(&self.writes), count(&self.queries));
        report(format!(
            "{kills} kills in {:.0?}; ready after {median:.2?} (median), {slowest:.2?} \
             (maximum); {:?}; {} writes succeeded, {} failed; {} queries verified, {} \
             unavailable; {} manual ships",
            self.started_at.elapsed(),
            self.totals(),
            writes[0],
            writes[1],
            queries[0],
            queries[1],
            self.ships.load(Ordering::SeqCst),
        ));
    }
}
