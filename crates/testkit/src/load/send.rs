//! Sends sequences of remote write requests (feeds) to a server, each over its own connection.
//!
//! Like Prometheus, each connection sends one request at a time. It retries 5xx responses and
//! connection errors, and drops requests that fail with another status.

use std::io;
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use super::feed::{Feed, Request};
use super::http::{Connection, split};

/// The minimum and maximum backoff between retries.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(30), Duration::from_secs(5));
/// Maximum number of scrapes by which one connection may be ahead of another. The limit keeps the
/// timestamps of all connections close together, as with the targets of one Prometheus server.
const MAX_LEAD_SCRAPES: u64 = 4;

/// Options for [`send`].
#[derive(Clone, Debug)]
pub struct SendOptions {
    /// URL of the remote write endpoint.
    pub url: String,
    /// Additional header lines, each ending with CRLF.
    pub headers: String,
    /// Send rate as a multiple of real time, or `None` to send as fast as the server accepts.
    pub speed: Option<f64>,
    /// The sample timestamp that is due when sending starts, in Unix milliseconds. Used only if
    /// `speed` is set.
    pub first_ms: i64,
    /// The first scrape to send. Earlier scrapes are generated but not sent.
    pub first_scrape: u64,
    /// Maximum time to retry one request before [`send`] fails.
    pub retry_timeout: Duration,
}

/// Statistics of a completed [`send`].
#[derive(Clone, Debug, Default)]
pub struct SendStats {
    /// Number of requests that received a final response.
    pub requests: u64,
    /// Number of samples in requests that received a 2xx response.
    pub acknowledged: u64,
    /// Number of samples in requests that received a non-retryable error, such as 4xx.
    pub refused: u64,
    /// Number of retries.
    pub retries: u64,
    /// Total size of the compressed request bodies in bytes, excluding retries.
    pub bytes: u64,
    /// Status and body of the first refusal.
    pub refusal: Option<String>,
    /// Latency of each request including retries, in microseconds.
    pub micros: Vec<u32>,
}

impl SendStats {
    fn add(&mut self, other: Self) {
        self.requests += other.requests;
        self.acknowledged += other.acknowledged;
        self.refused += other.refused;
        self.retries += other.retries;
        self.bytes += other.bytes;
        self.refusal = self.refusal.take().or(other.refusal);
        self.micros.extend(other.micros);
    }
}

/// Sends all feeds concurrently, and returns when every request has received a final response.
///
/// # Errors
/// Fails if the URL is invalid, or if a request still fails after [`SendOptions::retry_timeout`].
pub fn send(feeds: Vec<Box<dyn Feed>>, options: &SendOptions) -> io::Result<SendStats> {
    let started = Instant::now();
    let (address, path) = split(&options.url)?;
    let progress = Progress::new(feeds.len());
    let mut total = SendStats::default();
    std::thread::scope(|scope| {
        let start = |(index, feed): (usize, Box<dyn Feed>)| {
            let (address, path, progress) = (&address, &path, &progress);
            scope.spawn(move || {
                let connection = Connection::new(address, Duration::from_secs(30));
                let mut sender =
                    Sender { connection, path, options, started, outcome: SendStats::default() };
                let result = sender.run(feed, index, progress);
                progress.advance(index, u64::MAX);
                result.map(|()| sender.outcome)
            })
        };
        let threads: Vec<_> = feeds.into_iter().enumerate().map(start).collect();
        for thread in threads {
            let failed = |_| io::Error::other("sender thread panicked");
            total.add(thread.join().map_err(failed)??);
        }
        Ok(total)
    })
}

struct Sender<'a> {
    connection: Connection,
    path: &'a str,
    options: &'a SendOptions,
    started: Instant,
    outcome: SendStats,
}

impl Sender<'_> {
    fn run(
        &mut self,
        mut feed: Box<dyn Feed>,
        index: usize,
        progress: &Progress,
    ) -> io::Result<()> {
        let headers =
            format!("{}User-Agent: varve-load\r\n{}", feed.headers(), self.options.headers);
        let mut scrape = 0;
        while let Some(request) = feed.next()? {
            if request.scrape < self.options.first_scrape {
                continue;
            }
            if request.scrape > scrape {
                scrape = request.scrape;
                progress.advance(index, scrape);
            }
            if let Some(speed) = self.options.speed {
                let after = (request.newest_ms - self.options.first_ms).max(0) as f64 / 1000.0;
                let due = Duration::from_secs_f64(after / speed);
                std::thread::sleep(due.saturating_sub(self.started.elapsed()));
            }
            self.send_request(&request, &headers)?;
        }
        Ok(())
    }

    fn send_request(&mut self, request: &Request<'_>, headers: &str) -> io::Result<()> {
        let started = Instant::now();
        let mut backoff = BACKOFF.0;
        loop {
            let response = self.connection.send("POST", self.path, headers, request.body);
            let error = match response {
                Ok(a) if a.status / 100 == 2 => {
                    self.outcome.acknowledged += request.samples;
                    break;
                }
                Ok(a) if a.status / 100 == 5 => {
                    let retry_after = Duration::from_secs(a.retry_after.unwrap_or(0));
                    backoff = backoff.max(retry_after);
                    format!("{}: {}", a.status, a.body)
                }
                Ok(a) => {
                    self.outcome.refused += request.samples;
                    self.outcome.refusal.get_or_insert(format!("{}: {}", a.status, a.body));
                    break;
                }
                Err(e) => e.to_string(),
            };
            if started.elapsed() > self.options.retry_timeout {
                return Err(io::Error::other(format!(
                    "failed to send request within the retry timeout: {error}"
                )));
            }
            self.outcome.retries += 1;
            std::thread::sleep(backoff);
            backoff = (backoff * 2).min(BACKOFF.1);
        }
        self.outcome.requests += 1;
        self.outcome.bytes += request.body.len() as u64;
        self.outcome.micros.push(u32::try_from(started.elapsed().as_micros()).unwrap_or(u32::MAX));
        Ok(())
    }
}

/// Tracks the current scrape of each connection, so that no connection gets too far ahead.
struct Progress {
    reached: Mutex<Vec<u64>>,
    advanced: Condvar,
}

impl Progress {
    fn new(connections: usize) -> Self {
        Self { reached: Mutex::new(vec![0; connections]), advanced: Condvar::new() }
    }

    /// Records that a connection is starting `scrape`, and waits until no other connection is more
    /// than [`MAX_LEAD_SCRAPES`] behind.
    fn advance(&self, index: usize, scrape: u64) {
        let Ok(mut reached) = self.reached.lock() else { return };
        reached[index] = scrape;
        self.advanced.notify_all();
        while scrape != u64::MAX
            && reached.iter().any(|other| other.saturating_add(MAX_LEAD_SCRAPES) < scrape)
        {
            match self.advanced.wait(reached) {
                Ok(guard) => reached = guard,
                Err(_) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::TcpListener;

    use super::super::cluster::{self, LoadPlan};
    use super::super::kube::ClusterSpec;
    use super::*;

    /// Serves one connection, cycling through `responses`. Returns the decompressed request bodies.
    fn serve(listener: &TcpListener, responses: &[&str]) -> Vec<Vec<u8>> {
        let (stream, _) = listener.accept().unwrap();
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let (mut writer, mut bodies) = (stream, Vec::new());
        let mut next_responses = responses.iter().cycle();
        loop {
            let (mut length, mut line) = (0, String::new());
            loop {
                line.clear();
                if reader.read_line(&mut line).unwrap() == 0 {
                    return bodies;
                }
                if let Some(n) = line.strip_prefix("Content-Length:") {
                    length = n.trim().parse().unwrap();
                }
                if line == "\r\n" {
                    break;
                }
            }
            let mut body = vec![0; length];
            reader.read_exact(&mut body).unwrap();
            bodies.push(snap::raw::Decoder::new().decompress_vec(&body).unwrap());
            let response = next_responses.next().unwrap();
            write!(writer, "HTTP/1.1 {response}").unwrap();
        }
    }

    fn check(responses: &[&str], churn: f64, requests: u64, expected: (u64, u64, u64)) {
        let spec = ClusterSpec {
            pods: 4,
            seed: 7,
            start_ms: 1_795_000_000_000,
            interval_ms: 15_000,
            jitter_ms: 5,
            churn,
            rollout: None,
            replica: None,
        };
        let plan = LoadPlan { spec, scrapes: 3, request_samples: 200, connections: 1, native: 0.0 };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let options = SendOptions {
            url: format!("http://{}/api/v1/write", listener.local_addr().unwrap()),
            headers: String::new(),
            speed: None,
            first_ms: 0,
            first_scrape: 0,
            retry_timeout: Duration::from_secs(10),
        };
        std::thread::scope(|scope| {
            let server = scope.spawn(|| serve(&listener, responses));
            let outcome = send(cluster::feeds(&plan), &options).unwrap();
            let bodies = server.join().unwrap();
            let actual = (outcome.acknowledged, outcome.refused, outcome.retries);
            assert_eq!((outcome.requests, actual), (requests, expected), "{responses:?}");
            let distinct: BTreeSet<_> = bodies.iter().collect();
            assert_eq!(distinct.len() as u64, requests, "retries should resend the same body");
        });
    }

    #[test]
    fn send_retries_5xx_and_drops_4xx() {
        let no_content = "204 No Content\r\n\r\n";
        let busy = "503 Busy\r\nContent-Length: 4\r\n\r\nbusy";
        let chunked = "200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
        let bad = "400 Bad\r\nContent-Length: 3\r\n\r\nbad";
        check(&[no_content], 0.0, 6, (1200, 0, 0));
        check(&[busy, no_content], 0.0, 6, (1200, 0, 6));
        check(&[bad, chunked], 0.0, 6, (600, 600, 0));
        // All four pods are replaced before the second scrape and again before the third. Their
        // stale markers are sent before the new series.
        check(&[no_content], 240.0, 10, (2000, 0, 0));
    }
}
