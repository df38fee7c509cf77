//! An in-memory S3 server that simulates the latency of a remote bucket and records its reads.
//!
//! The server uses almost no CPU time, so a request takes the configured latency even if the server
//! shares a small machine with its client. Bandwidth is not limited. Writes are kept in memory and
//! discarded by [`BucketServer::reset`], so every measurement starts with the same objects.

mod s3;

use std::io::{self, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use self::s3::{Objects, Request};
use crate::load::random::Random;

/// The name of the server's only bucket.
pub const BUCKET: &str = "bench";
/// The latency of a typical request to a remote object store.
pub const TYPICAL_LATENCY: Duration = Duration::from_millis(30);

/// A running server. It runs until the process exits.
#[derive(Debug)]
pub struct BucketServer {
    port: u16,
    initial: Objects,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    objects: Objects,
    /// The key prefix of the reads to record.
    prefix: String,
    /// The latency of recorded reads.
    latency: Duration,
    /// The latency of all other requests.
    other_latency: Duration,
    /// Number of all requests. A listing counts once per page of S3.
    requests: usize,
    /// The fraction of recorded reads that never get a response.
    hanging: f64,
    random: Random,
    reads: Vec<RecordedRead>,
}

/// A GET, HEAD or LIST request.
#[derive(Clone, Copy, Debug)]
struct RecordedRead {
    start: Instant,
    end: Instant,
    bytes: usize,
}

/// A summary of the reads in a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The length of the longest chain of requests that do not overlap in time.
    pub round_trips: usize,
    /// The number of GET, HEAD and LIST requests.
    pub requests: usize,
    /// The total size of the response bodies, in bytes.
    pub bytes: usize,
}

impl BucketServer {
    /// Serves the files under `dir` with the key prefix `prefix`, and records all reads with that
    /// prefix. The prefix must be empty or end with a slash.
    ///
    /// # Errors
    /// Fails if a file cannot be read or no port can be bound.
    pub fn start(dir: &Path, prefix: &str) -> io::Result<Self> {
        let mut initial = Objects::default();
        initial.load(dir, prefix)?;
        let state = Arc::new(Mutex::new(State {
            objects: initial.clone(),
            prefix: prefix.to_owned(),
            latency: TYPICAL_LATENCY,
            other_latency: TYPICAL_LATENCY,
            requests: 0,
            hanging: 0.0,
            random: Random::new(1, 0),
            reads: Vec::new(),
        }));
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (port, shared) = (listener.local_addr()?.port(), Arc::clone(&state));
        thread::spawn(move || {
            for client in listener.incoming().filter_map(Result::ok) {
                let state = Arc::clone(&shared);
                // An error only closes the connection, for example if the client was killed.
                thread::spawn(move || serve(&client, &state));
            }
        });
        Ok(Self { port, initial, state })
    }

    /// Returns the port that the server listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the section of Varve's configuration that selects this bucket.
    pub fn varve_config(&self) -> Value {
        let options = json!({
            "aws_endpoint": format!("http://127.0.0.1:{}", self.port),
            "allow_http": "true",
            "aws_region": "us-east-1",
            "aws_access_key_id": "a",
            "aws_secret_access_key": "b",
        });
        json!({"bucket": {"url": format!("s3://{BUCKET}"), "client": {"options": options}}})
    }

    /// Discards all writes and recorded reads, and restores the typical latency for all reads.
    pub fn reset(&self) {
        let mut state = lock(&self.state);
        (state.objects, state.latency, state.hanging) =
            (self.initial.clone(), TYPICAL_LATENCY, 0.0);
        state.other_latency = TYPICAL_LATENCY;
        state.reads.clear();
    }

    /// Sets the latency of the reads to record.
    pub fn set_latency(&self, latency: Duration) {
        lock(&self.state).latency = latency;
    }

    /// Sets the latency of all requests.
    pub fn set_all_latencies(&self, latency: Duration) {
        let mut state = lock(&self.state);
        (state.latency, state.other_latency) = (latency, latency);
    }

    /// Returns the number of requests that S3 would have needed since the previous call.
    pub fn take_requests(&self) -> usize {
        std::mem::take(&mut lock(&self.state).requests)
    }

    /// Sets the fraction of the reads to record that never get a response.
    pub fn set_hanging(&self, fraction: f64) {
        lock(&self.state).hanging = fraction;
    }

    /// Returns the reads that began since the previous call or the last reset.
    pub fn take_traffic(&self) -> Traffic {
        summarize(std::mem::take(&mut lock(&self.state).reads))
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve(client: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut reader = BufReader::new(client);
    while let Some(request) = Request::read(&mut reader)? {
        let start = Instant::now();
        let (response, end) = {
            let mut state = lock(state);
            let response = state.objects.respond(&request);
            let recorded = request.read_key().is_some_and(|key| key.starts_with(&state.prefix));
            let end = start + if recorded { state.latency } else { state.other_latency };
            state.requests += response.pages;
            if recorded {
                state.reads.push(RecordedRead { start, end, bytes: response.body().len() });
                if state.random.unit() < state.hanging {
                    continue;
                }
            }
            (response, end)
        };
        thread::sleep(end.saturating_duration_since(Instant::now()));
        response.write(client)?;
    }
    Ok(())
}

fn summarize(mut reads: Vec<RecordedRead>) -> Traffic {
    // Always choosing the request that ends first gives the longest chain.
    reads.sort_by_key(|read| read.end);
    let (mut round_trips, mut chain_end) = (0, None);
    for read in &reads {
        if chain_end.is_none_or(|end| read.start >= end) {
            (round_trips, chain_end) = (round_trips + 1, Some(read.end));
        }
    }
    Traffic { round_trips, requests: reads.len(), bytes: reads.iter().map(|read| read.bytes).sum() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::http::Connection;

    #[test]
    fn overlapping_requests_count_as_one_round_trip() {
        let origin = Instant::now();
        let at = |ms| origin + Duration::from_millis(ms);
        let reads = [(0, 100), (0, 30), (10, 40), (35, 65), (65, 95), (70, 100)];
        let reads =
            reads.map(|(start, end)| RecordedRead { start: at(start), end: at(end), bytes: 2 });
        assert_eq!(summarize(reads.to_vec()), Traffic { round_trips: 3, requests: 6, bytes: 12 });
    }

    #[test]
    fn server_records_reads_under_its_prefix_and_forgets_writes() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("file"), "0123456789").unwrap();
        let server = BucketServer::start(dir.path(), "data/").unwrap();
        let address = format!("127.0.0.1:{}", server.port());
        let mut client = Connection::new(&address, Duration::from_secs(60));
        let mut send = |method, path, headers| {
            let response = client.send(method, path, headers, b"").unwrap();
            (response.status, response.body)
        };
        assert_eq!(send("GET", "/bench/data/file", "Range: bytes=2-4\r\n"), (206, "234".into()));
        assert_eq!(send("GET", "/bench/data/file", "Range: bytes=-2\r\n"), (206, "89".into()));
        assert_eq!(send("PUT", "/bench/other", "If-None-Match: *\r\n").0, 200);
        assert_eq!(send("PUT", "/bench/other", "If-None-Match: *\r\n").0, 412);
        assert_eq!(send("GET", "/bench/other", "").0, 200);
        assert_eq!(server.take_traffic(), Traffic { round_trips: 2, requests: 2, bytes: 5 });
        server.reset();
        assert_eq!(send("GET", "/bench/other", "").0, 404);
    }
}
