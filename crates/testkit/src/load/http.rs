//! A minimal HTTP/1.1 client with one persistent connection.
//!
//! To keep CPU use low, it sends each request from the caller's buffer in one write, and parses
//! only the necessary parts of the response.

use std::io::{self, IoSlice, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// A connection to one server, opened on first use.
#[derive(Debug)]
pub struct Connection {
    address: String,
    timeout: Duration,
    stream: Option<TcpStream>,
    buffer: Vec<u8>,
}

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The `Retry-After` header in seconds, if present.
    pub retry_after: Option<u64>,
    /// The body, decoded as UTF-8 with invalid bytes replaced.
    pub body: String,
}

/// Splits `http://host:port/path` into the address and the path. The port defaults to 80.
///
/// # Errors
/// Fails if the URL does not start with `http://`.
pub fn split(url: &str) -> io::Result<(String, String)> {
    let invalid =
        || io::Error::other(format!("invalid URL {url:?}: expected http://host:port/path"));
    let rest = url.strip_prefix("http://").ok_or_else(invalid)?;
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = if host.contains(':') { host.to_owned() } else { format!("{host}:80") };
    Ok((host, if path.is_empty() { "/".to_owned() } else { path.to_owned() }))
}

impl Connection {
    /// Creates a connection to `address` (`host:port`). `timeout` applies to each read and write.
    pub fn new(address: &str, timeout: Duration) -> Self {
        Self { address: address.to_owned(), timeout, stream: None, buffer: Vec::new() }
    }

    /// Sends a request and waits for the response. Each line of `headers` must end with CRLF.
    ///
    /// # Errors
    /// Fails if the server is unreachable or the response is malformed. The next request then opens
    /// a new connection.
    pub fn send(
        &mut self,
        method: &str,
        path: &str,
        headers: &str,
        body: &[u8],
    ) -> io::Result<Response> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(&self.address)?;
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(self.timeout))?;
                stream.set_write_timeout(Some(self.timeout))?;
                stream
            }
        };
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n{headers}\r\n",
            self.address,
            body.len()
        );
        write_request(&mut stream, head.as_bytes(), body)?;
        let (response, keep_alive) = self.read_response(&mut stream)?;
        if keep_alive {
            self.stream = Some(stream);
        }
        Ok(response)
    }

    fn read_response(&mut self, stream: &mut TcpStream) -> io::Result<(Response, bool)> {
        self.buffer.clear();
        let head_end = loop {
            if let Some(offset) = find(&self.buffer, b"\r\n\r\n") {
                break offset;
            }
            self.read_more(stream)?;
        };
        let head = String::from_utf8_lossy(&self.buffer[..head_end]).into_owned();
        self.buffer.drain(..head_end + 4);
        let mut lines = head.split("\r\n");
        let status = lines.next().and_then(|l| l.split(' ').nth(1)).and_then(|s| s.parse().ok());
        let status: u16 =
            status.ok_or_else(|| io::Error::other(format!("invalid response head {head:?}")))?;
        let (mut length, mut chunked, mut keep_alive, mut retry_after) = (None, false, true, None);
        for (name, value) in lines.filter_map(|l| l.split_once(':')) {
            let value = value.trim();
            match name.to_ascii_lowercase().as_str() {
                "content-length" => length = value.parse::<usize>().ok(),
                "transfer-encoding" => chunked = value.eq_ignore_ascii_case("chunked"),
                "connection" => keep_alive = !value.eq_ignore_ascii_case("close"),
                "retry-after" => retry_after = value.parse().ok(),
                _ => {}
            }
        }
        let body = if chunked {
            self.read_chunked_body(stream)?
        } else {
            let length = if status == 204 { 0 } else { length.unwrap_or(0) };
            self.read_at_least(stream, length)?;
            self.buffer[..length].to_vec()
        };
        let body = String::from_utf8_lossy(&body).into_owned();
        Ok((Response { status, retry_after, body }, keep_alive))
    }

    fn read_chunked_body(&mut self, stream: &mut TcpStream) -> io::Result<Vec<u8>> {
        let (mut body, mut offset) = (Vec::new(), 0);
        loop {
            let end = loop {
                if let Some(position_in_rest) = find(&self.buffer[offset..], b"\r\n") {
                    break offset + position_in_rest;
                }
                self.read_more(stream)?;
            };
            let line = String::from_utf8_lossy(&self.buffer[offset..end]).into_owned();
            let size = usize::from_str_radix(line.split(';').next().unwrap_or("").trim(), 16)
                .map_err(|_| io::Error::other(format!("invalid chunk size {line:?}")))?;
            offset = end + 2;
            let needed = offset.saturating_add(size).saturating_add(2);
            self.read_at_least(stream, needed)?;
            body.extend_from_slice(&self.buffer[offset..offset + size]);
            offset += size + 2;
            if size == 0 {
                return Ok(body);
            }
        }
    }

    fn read_at_least(&mut self, stream: &mut TcpStream, length: usize) -> io::Result<()> {
        if length > MAX_RESPONSE_BYTES {
            return Err(io::Error::other(format!("response of {length} bytes is too large")));
        }
        while self.buffer.len() < length {
            self.read_more(stream)?;
        }
        Ok(())
    }

    fn read_more(&mut self, stream: &mut TcpStream) -> io::Result<()> {
        let mut part = [0; 16 << 10];
        let n = stream.read(&mut part)?;
        if n == 0 || self.buffer.len() + n > MAX_RESPONSE_BYTES {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "response is truncated or too large",
            ));
        }
        self.buffer.extend_from_slice(&part[..n]);
        Ok(())
    }
}

fn write_request(stream: &mut TcpStream, head: &[u8], body: &[u8]) -> io::Result<()> {
    let written = stream.write_vectored(&[IoSlice::new(head), IoSlice::new(body)])?;
    match written.checked_sub(head.len()) {
        Some(body_written) => stream.write_all(&body[body_written..]),
        None => {
            stream.write_all(&head[written..])?;
            stream.write_all(body)
        }
    }
}

fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    bytes.windows(needle.len()).position(|w| w == needle)
}
