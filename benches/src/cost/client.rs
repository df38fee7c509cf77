//! Sends the writes and queries of one tenant over a persistent connection.

use std::io;
use std::time::{Duration, Instant};

use varve_model::WINDOW_MS;

use crate::load::feed::REMOTE_WRITE_HEADERS;
use crate::load::http::Connection;
use crate::load::series_set::SeriesSet;

/// Timeout for a response, and for all attempts of a write.
const TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A client of one server.
#[derive(Debug)]
pub struct Client {
    connection: Connection,
    /// The headers of every request, each ending with CRLF.
    headers: String,
}

impl Client {
    /// Creates a client of the default tenant. `address` is `host:port`.
    pub fn new(address: &str) -> Self {
        Self { connection: Connection::new(address, TIMEOUT), headers: String::new() }
    }

    /// Selects a tenant.
    pub fn tenant(mut self, name: &str) -> Self {
        self.headers += &format!("X-Scope-OrgID: {name}\r\n");
        self
    }

    /// Bypasses Varve's results cache.
    pub fn uncached(mut self) -> Self {
        self.headers += "Cache-Control: no-store\r\n";
        self
    }

    /// Sends a GET request and returns the response body.
    ///
    /// # Errors
    /// Fails if the request fails or the status is not 200.
    pub fn get(&mut self, path: &str) -> io::Result<String> {
        let response = self.connection.send("GET", path, &self.headers, b"")?;
        match response.status {
            200 => Ok(response.body),
            status => {
                Err(io::Error::other(format!("GET {path} returned {status}: {}", response.body)))
            }
        }
    }

    /// Compresses and sends a write request. Returns the seconds until the acknowledgment, which
    /// include the retries after status 503.
    ///
    /// # Errors
    /// Fails if the request fails, is refused with another status, or times out.
    pub fn write(&mut self, request: &[u8]) -> io::Result<f64> {
        let body = snap::raw::Encoder::new().compress_vec(request).map_err(io::Error::other)?;
        let (headers, started) =
            (format!("{REMOTE_WRITE_HEADERS}{}", self.headers), Instant::now());
        loop {
            let response = self.connection.send("POST", "/api/v1/write", &headers, &body)?;
            match response.status {
                200..300 => return Ok(started.elapsed().as_secs_f64()),
                503 if started.elapsed() < TIMEOUT => std::thread::sleep(RETRY_INTERVAL),
                status => {
                    return Err(io::Error::other(format!(
                        "write returned {status}: {}",
                        response.body
                    )));
                }
            }
        }
    }

    /// Writes counters for the two-hour window that begins after `start_ms`.
    ///
    /// # Errors
    /// Fails if a write fails.
    pub fn write_window(
        &mut self,
        series: &mut SeriesSet,
        start_ms: i64,
        interval_ms: i64,
    ) -> io::Result<()> {
        let times: Vec<i64> =
            (1..=WINDOW_MS / interval_ms).map(|n| start_ms + n * interval_ms).collect();
        series.counters(&times).try_for_each(|request| self.write(&request).map(drop))
    }
}

/// Runs `clients` threads with the numbers from 0, and returns their results in order.
///
/// # Errors
/// Returns the first error, after all threads have ended.
pub fn concurrently<T: Send>(
    clients: usize,
    client: impl Fn(usize) -> io::Result<T> + Sync,
) -> io::Result<Vec<T>> {
    std::thread::scope(|scope| {
        let client = &client;
        let threads: Vec<_> = (0..clients).map(|n| scope.spawn(move || client(n))).collect();
        threads.into_iter().map(join).collect()
    })
}

/// Waits for a thread and returns its result. A panic of the thread continues in the caller.
pub fn join<T>(thread: std::thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
