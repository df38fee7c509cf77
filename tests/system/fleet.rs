//! Writers that record every acknowledgement, readers that check every answer,
//! and one who ships: what was acknowledged is in each answer, nothing is
//! invented, and an answer is complete or no answer, whatever a test does to the
//! processes meanwhile.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_tests::client::Client;
use varve_tests::ledger::{Asked, Counter, Ledger, Totals};
use varve_tests::process::wait_for;
use varve_tests::report::report;
use varve_tests::traffic::{TICK_MS, Traffic, time_ms};

const WRITERS: u32 = 6;
const READERS: u64 = 2;
const SOON: Duration = Duration::from_secs(60);
/// When it is looked again whether what an answer lacked is lost.
const LATER: Duration = Duration::from_secs(3);
/// A range query has at most 11,000 points, as in Prometheus.
const MOST_STEPS: i64 = 10_000;

/// Everything is quick here: a seal seven times a second, a cut and a ship of
/// each window twice, collection every second; segments of the log are small.
pub(crate) const CONFIG: &str = "
limits: {inline: {defaults: {partitions: 65536, out_of_order_window: 96h}}}
distributor: {request_timeout: 500ms, retry_after: 1s}
ingester: {hold: 200ms, seal_interval: 150ms, ship_check_interval: 100ms, cut_delay: 0, cut_spread: 0, late_cut_interval: 500ms, log_segment: 256KiB}
compactor: {interval: 1s}
catalog: {fresh_ms: 100, pin_ms: 5000, grace_ms: 10000, orphan_ms: 40000, commit_ms: 1000}
";

/// Where a test writes, reads and ships.
#[derive(Clone)]
pub(crate) struct Urls {
    pub(crate) write: String,
    pub(crate) read: String,
    pub(crate) ship: String,
}

/// Writers, readers and one who ships, until they are stopped.
pub(crate) struct Fleet {
    urls: Urls,
    counter: Counter,
    ledgers: Vec<Arc<Ledger>>,
    begun: Instant,
    stop: AtomicBool,
    /// Writes and queries that were taken, and that were refused for now.
    writes: [AtomicUsize; 2],
    queries: [AtomicUsize; 2],
    ships: AtomicUsize,
    /// What was said last of each kind of request that was refused.
    refusals: Mutex<BTreeMap<String, String>>,
}

/// Lets the threads end also when the test fails.
pub(crate) struct Stopping(Arc<Fleet>);

impl Deref for Stopping {
    type Target = Fleet;

    fn deref(&self) -> &Fleet {
        &self.0
    }
}

impl Drop for Stopping {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::SeqCst);
        if thread::panicking() {
            report(format!("the last refusals: {:#?}", self.0.refusals.lock()));
        }
    }
}

fn tenant(writer: u32) -> String {
    format!("tenant-{}", writer % 3)
}

/// A client for the tenant of each writer.
fn clients() -> Vec<Client> {
    (0..WRITERS).map(|w| Client::new(&tenant(w), Duration::from_secs(20))).collect()
}

impl Fleet {
    pub(crate) fn start(urls: Urls, seed: u64) -> (Stopping, Vec<JoinHandle<()>>) {
        let counter = Counter::default();
        let ledgers = (0..WRITERS).map(|w| Arc::new(Ledger::new(w, counter.clone()))).collect();
        let fleet = Arc::new(Self {
            urls,
            counter,
            ledgers,
            begun: Instant::now(),
            stop: AtomicBool::new(false),
            writes: Default::default(),
            queries: Default::default(),
            ships: AtomicUsize::new(0),
            refusals: Mutex::default(),
        });
        let mut threads = Vec::new();
        for writer in 0..WRITERS {
            let fleet = Arc::clone(&fleet);
            threads.push(thread::spawn(move || fleet.write(writer, seed)));
        }
        for reader in 0..READERS {
            let fleet = Arc::clone(&fleet);
            threads.push(thread::spawn(move || fleet.read(seed.wrapping_add(reader))));
        }
        let shipper = Arc::clone(&fleet);
        threads.push(thread::spawn(move || shipper.ship(seed)));
        (Stopping(fleet), threads)
    }

    /// Twenty ticks a second: a window of two hours takes twelve seconds.
    fn tick(&self) -> i64 {
        self.begun.elapsed().as_millis() as i64 / 50 + 1
    }

    fn running(&self) -> bool {
        !self.stop.load(Ordering::SeqCst)
    }

    /// Counts an answer; whether it was a success. Refusals must be such that
    /// senders try again, and say when.
    fn taken(
        &self,
        counts: &[AtomicUsize; 2],
        what: &str,
        answer: &varve_tests::http::Response,
    ) -> bool {
        let ok = answer.status / 100 == 2;
        // No whole answer: the process was killed under it.
        assert!(
            ok || [0, 503].contains(&answer.status),
            "{what}: {} {}",
            answer.status,
            answer.body
        );
        counts[usize::from(!ok)].fetch_add(1, Ordering::SeqCst);
        if !ok {
            let said = format!("{} {:?} {}", answer.status, self.begun.elapsed(), answer.body);
            self.refusals.lock().expect("no panic").insert(what.to_owned(), said);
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
            ledger.sending(&batch.samples);
            let answer = client.write(&self.urls.write, batch.content_type, batch.body.clone());
            if self.taken(&self.writes, "write", &answer) {
                ledger.acknowledged(&batch.samples);
                for (kind, count) in ["samples", "histograms"].iter().zip(batch.counts) {
                    let header = format!("x-prometheus-remote-write-{kind}-written");
                    let written = answer.headers.get(&header);
                    assert!(
                        written.is_none_or(|w| *w == count.to_string()),
                        "{header} {written:?} of {count}"
                    );
                }
                continue;
            }
            let advised = answer.status == 0 || answer.headers.contains_key("retry-after");
            assert!(advised, "a 503 without Retry-After: {}", answer.body);
            thread::sleep(Duration::from_millis(20));
            // Most are sent again; some stay unknown for ever.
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
            let (client, begun) = (&clients[writer as usize], Instant::now());
            match self.query(client, writer, shape, span) {
                // Other tests need the machine, too.
                Ok(_) => thread::sleep(begun.elapsed().min(Duration::from_millis(50))),
                Err(answer) => {
                    self.taken(&self.queries, "query", &answer);
                    thread::sleep(Duration::from_millis(20));
                }
            }
        }
    }

    /// Asks and checks one query over the last `span` ticks; gives the number
    /// of points, or the answer that was none.
    fn query(
        &self,
        client: &Client,
        writer: u32,
        shape: usize,
        span: i64,
    ) -> Result<usize, varve_tests::http::Response> {
        let ledger = &self.ledgers[writer as usize];
        let to = self.tick() + 1;
        let span = if shape == 2 { span.min(MOST_STEPS) } else { span };
        let ticks = ((to - span).max(0), to);
        let check = |shape, data: &serde_json::Value, asked| match shape {
            0 => ledger.check_raw(data, ticks, asked),
            1 => ledger.check_count(data, ticks, asked),
            _ => ledger.check_steps(data, ticks, asked),
        };
        let before = self.counter.now();
        let answer = self.ask(client, writer, shape, ticks);
        let asked = Asked { before, after: self.counter.now() };
        if answer.status != 200 {
            return Err(answer);
        }
        self.taken(&self.queries, "query", &answer);
        let count = check(shape, &answer.json()["data"], asked).unwrap_or_else(|e| {
            let coverage = answer.headers.get("x-varve-coverage");
            // Whether samples are lost, or were only not in this answer.
            thread::sleep(LATER);
            let again = self.ask(client, writer, 0, ticks);
            let asked = Asked { before, after: self.counter.now() };
            let later = check(0, &again.json()["data"], asked);
            panic!(
                "writer {writer}, shape {shape}, ticks {ticks:?}: {e}; {coverage:?}; \
                 {LATER:?} later: {} {later:?}",
                again.status
            )
        });
        Ok(count)
    }

    /// Asks for a writer's samples at ticks in `(from, to]`: as they are, counted, or as
    /// an instant selector finds them at each tick.
    fn ask(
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
            let answer = client.write(&self.urls.ship, "", "");
            let fine = [0, 200, 503].contains(&answer.status);
            assert!(fine, "ship: {} {}", answer.status, answer.body);
            self.ships.fetch_add(usize::from(answer.status == 200), Ordering::SeqCst);
        }
    }

    /// Ends all threads; what one of them found fails the test.
    pub(crate) fn finish(&self, threads: Vec<JoinHandle<()>>) {
        self.stop.store(true, Ordering::SeqCst);
        for one in threads {
            one.join().expect("a writer or reader found something wrong");
        }
    }

    /// Waits until a write is acknowledged and a query answered, both sent after this.
    pub(crate) fn goes_on(&self, threads: &[JoinHandle<()>]) {
        let done = || [&self.writes[0], &self.queries[0]].map(|n| n.load(Ordering::SeqCst));
        let before = done();
        wait_for("writes and queries go on", SOON, || {
            self.must_run(threads);
            // One may have been answered already and not been counted yet.
            done().iter().zip(before).all(|(now, before)| *now > before + 1).then_some(())
        });
    }

    /// Waits until a write and a query have been refused.
    pub(crate) fn is_refused(&self) {
        wait_for("somebody notices", SOON, || {
            let refused = [&self.writes[1], &self.queries[1]].map(|n| n.load(Ordering::SeqCst));
            refused.iter().all(|n| *n > 0).then_some(())
        });
    }

    pub(crate) fn must_run(&self, threads: &[JoinHandle<()>]) {
        assert!(!threads.iter().any(JoinHandle::is_finished), "a thread has ended");
    }

    fn totals(&self) -> Totals {
        let mut sum = Totals::default();
        for totals in self.ledgers.iter().map(|l| l.totals()) {
            sum.acknowledged += totals.acknowledged;
            sum.open += totals.open;
            sum.series += totals.series;
        }
        sum
    }

    /// Compares everything.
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
        report(format!("{step}: {points} samples in the answers"));
        assert!(points > 1000, "{step}: too little to show anything");
    }

    pub(crate) fn report(&self, kills: usize, ready: &mut [Duration]) {
        ready.sort_unstable();
        let (median, slowest) = (ready[ready.len() / 2], ready[ready.len() - 1]);
        let count = |counts: &[AtomicUsize; 2]| counts.each_ref().map(|c| c.load(Ordering::SeqCst));
        let (writes, queries) = (count(&self.writes), count(&self.queries));
        report(format!(
            "{kills} kills in {:.0?}, ready after {median:.2?}, at most {slowest:.2?}; {:?}; {} writes, {} not taken; {} queries right, {} unavailable; {} ships by hand",
            self.begun.elapsed(),
            self.totals(),
            writes[0],
            writes[1],
            queries[0],
            queries[1],
            self.ships.load(Ordering::SeqCst),
        ));
    }
}
