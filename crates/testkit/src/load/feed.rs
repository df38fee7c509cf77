//! The interface between request generators and the connections that send the requests.

use std::io;

/// The headers of a remote write 1.0 request, each ending with CRLF.
pub const REMOTE_WRITE_HEADERS: &str = "Content-Encoding: snappy\r\n\
    Content-Type: application/x-protobuf\r\nX-Prometheus-Remote-Write-Version: 0.1.0\r\n";

/// A write request that is ready to send.
pub struct Request<'a> {
    /// The body, encoded as [`Feed::headers`] specifies.
    pub body: &'a [u8],
    /// Number of samples in the request.
    pub samples: u64,
    /// Timestamp of the newest sample, in Unix milliseconds. If the send rate is limited, this
    /// timestamp determines when the request is sent.
    pub newest_ms: i64,
    /// Zero-based number of the scrape that the request belongs to.
    pub scrape: u64,
}

/// The ordered requests of one connection. Each series belongs to exactly one feed.
pub trait Feed: Send {
    /// Returns the next request, or `None` when the feed is exhausted.
    ///
    /// # Errors
    /// Fails if the request cannot be compressed.
    fn next(&mut self) -> io::Result<Option<Request<'_>>>;

    /// Returns the headers that identify the protocol, each ending with CRLF.
    fn headers(&self) -> &'static str {
        REMOTE_WRITE_HEADERS
    }
}
