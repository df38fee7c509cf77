//! Rewrites request lines that real clients send but hyper rejects:
//!
//! - `curl -g '…?query=up{job="x"}>1'` sends `"`, `<` and `>` unescaped.
//! - Grafana requests label values with GET. On a dashboard that selects all pods, the selector
//!   alone can exceed hyper's limit of 64 KiB for the request target.
//!
//! [`RequestRewriter`] escapes these characters and moves the end of a long query string to the header
//! [`REST_OF_QUERY`]. All other bytes pass unchanged. After a chunked body, an upgrade or an HTTP/2
//! preface, it stops parsing for the rest of the connection.
//! docs/design/processes.md explains why it must track whole requests.

use crate::request::form::REST_OF_QUERY;

/// Number of bytes retained from each header line. A longer `Content-Length` ends the parsing.
const MAX_HEADER_PREFIX: usize = 64;
/// Maximum length of a request target that is passed on unchanged, in bytes. hyper allows 65,534
/// bytes for the target and about 400 KB for the whole request head.
const MAX_TARGET: usize = 65_000;

/// A streaming parser that tracks the requests of one connection and rewrites their request lines.
#[derive(Debug, Default)]
pub struct RequestRewriter {
    state: State,
    /// Whether a request head is partially received.
    pub(crate) in_head: bool,
    /// The `Content-Length` of the current request.
    body: u64,
    opaque: bool,
}

#[derive(Debug)]
enum State {
    /// Parsing the request line.
    Line(Line),
    /// Parsing headers. Holds the start of the current line.
    Headers(Vec<u8>),
    /// Passing through a body. Holds the number of remaining bytes.
    Body(u64),
    /// Passing through everything until the connection closes.
    Opaque,
}

impl Default for State {
    fn default() -> Self {
        Self::Line(Line::default())
    }
}

/// The parser state within a request line.
#[derive(Debug, Default)]
struct Line {
    spaces: u8,
    /// Number of target bytes emitted so far.
    target: usize,
    /// Whether the query string has started.
    query: bool,
    /// Whether the rest of the target is being moved to a header.
    moved: bool,
}

impl Line {
    /// Processes one byte of the request line other than the final newline.
    fn feed(&mut self, byte: u8, out: &mut Vec<u8>) {
        if byte == b' ' {
            self.spaces = self.spaces.saturating_add(1);
        }
        if self.spaces != 1 || byte == b' ' {
            // If the end of the target was moved to a header, the HTTP version has already been
            // emitted.
            if !self.moved {
                out.push(byte);
            }
            return;
        }
        self.query |= byte == b'?';
        if self.query && self.target >= MAX_TARGET && !self.moved {
            self.moved = true;
            out.extend_from_slice(format!(" HTTP/1.1\r\n{}: ", *REST_OF_QUERY).as_bytes());
        }
        let before = out.len();
        if matches!(byte, b'"' | b'<' | b'>' | 0x80..) {
            let hex = |n: u8| b"0123456789ABCDEF"[usize::from(n)];
            out.extend([b'%', hex(byte >> 4), hex(byte & 15)]);
        } else {
            out.push(byte);
        }
        self.target += out.len() - before;
    }
}

impl RequestRewriter {
    /// Returns the number of upcoming bytes that can pass through without parsing.
    pub(crate) fn passthrough_len(&self) -> u64 {
        match self.state {
            State::Line(_) | State::Headers(_) => 0,
            State::Body(remaining) => remaining,
            State::Opaque => u64::MAX,
        }
    }

    /// Records that `bytes` bytes have passed through without parsing.
    pub(crate) fn advance(&mut self, bytes: u64) {
        if let State::Body(remaining) = &mut self.state {
            *remaining -= bytes;
            if *remaining == 0 {
                self.state = State::default();
            }
        }
    }

    /// Processes `bytes` and appends the rewritten bytes to `out`.
    pub fn feed(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) {
        while let Some((&first, rest)) = bytes.split_first() {
            let passthrough_len =
                usize::try_from(self.passthrough_len()).unwrap_or(usize::MAX).min(bytes.len());
            if passthrough_len > 0 {
                out.extend_from_slice(&bytes[..passthrough_len]);
                self.advance(passthrough_len as u64);
                bytes = &bytes[passthrough_len..];
                continue;
            }
            let unread = std::mem::replace(&mut bytes, rest);
            self.in_head = true;
            match &mut self.state {
                State::Line(line) => match first {
                    b'\n' => self.state = State::Headers(Vec::new()),
                    // The HTTP/2 preface has `*` as its target.
                    b'*' if line.spaces == 1 && line.target == 0 => {
                        self.state = State::Opaque;
                        self.in_head = false;
                    }
                    _ => {
                        line.feed(first, out);
                        continue;
                    }
                },
                State::Headers(line) if first == b'\n' => {
                    let line = std::mem::take(line);
                    self.header(&line);
                }
                State::Headers(line) => {
                    let len = 1 + rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
                    line.extend_from_slice(&unread[..len.min(MAX_HEADER_PREFIX - line.len())]);
                    out.extend_from_slice(&unread[..len]);
                    bytes = &unread[len..];
                    continue;
                }
                State::Body(_) | State::Opaque => {}
            }
            out.push(first);
        }
    }

    /// Processes the retained bytes of a header line. An empty line ends the request head.
    fn header(&mut self, line: &[u8]) {
        let is_complete = line.len() < MAX_HEADER_PREFIX;
        let line = line.trim_ascii();
        let (name, value) = match line.iter().position(|b| *b == b':') {
            Some(at) => (&line[..at], line[at + 1..].trim_ascii()),
            None => (line, &line[line.len()..]),
        };
        if name.eq_ignore_ascii_case(b"content-length") {
            let length = std::str::from_utf8(value).ok().and_then(|v| v.parse().ok());
            match length.filter(|_| is_complete) {
                Some(length) => self.body = length,
                None => self.opaque = true,
            }
        } else if name.eq_ignore_ascii_case(b"transfer-encoding")
            || name.eq_ignore_ascii_case(b"upgrade")
        {
            self.opaque = true;
        } else if line.is_empty() {
            self.in_head = false;
            self.state = match (std::mem::take(&mut self.opaque), std::mem::take(&mut self.body)) {
                (true, _) => State::Opaque,
                (false, 0) => State::default(),
                (false, length) => State::Body(length),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_request_targets_are_escaped() {
        let cases: [(&str, &str); 6] = [
            (
                "GET /a?q=2*up{b=\"c\"} HTTP/1.1\r\nX: \"\r\n\r\n",
                "GET /a?q=2*up{b=%22c%22} HTTP/1.1\r\nX: \"\r\n\r\n",
            ),
            (
                "POST /<> HTTP/1.1\r\ncontent-LENGTH: 22\r\n\r\nGET /\" HTTP/1.1\r\n\"\"\"\"GET /é HTTP/1.1\r\n\r\n",
                "POST /%3C%3E HTTP/1.1\r\ncontent-LENGTH: 22\r\n\r\nGET /\" HTTP/1.1\r\n\"\"\"\"GET /%C3%A9 HTTP/1.1\r\n\r\n",
            ),
            (
                "GET /\" HTTP/1.1\n\nGET /\" HTTP/1.1\n\n",
                "GET /%22 HTTP/1.1\n\nGET /%22 HTTP/1.1\n\n",
            ),
            (
                "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nGET /\" HTTP/1.1\r\n",
                "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nGET /\" HTTP/1.1\r\n",
            ),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nGET /\"", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nGET /\""),
            ("\"\" \"\" \"\"", "\"\" %22%22 \"\""),
        ];
        for (sent, want) in cases {
            // The result must not depend on where the input is split.
            for split in 0..=sent.len() {
                check(sent, split, want);
            }
        }
    }

    #[test]
    fn body_with_padded_content_length_is_not_changed() {
        for padding in ["0", " "] {
            for count in 40..70 {
                let length = format!("{}10", padding.repeat(count));
                let sent =
                    format!("POST / HTTP/1.1\r\nContent-Length:{length}\r\n\r\nbody \"abc\"");
                check(&sent, 0, &sent);
            }
        }
    }

    fn check(sent: &str, split: usize, want: &str) {
        let (mut rewriter, mut out) = (RequestRewriter::default(), Vec::new());
        rewriter.feed(&sent.as_bytes()[..split], &mut out);
        rewriter.feed(&sent.as_bytes()[split..], &mut out);
        assert_eq!(String::from_utf8_lossy(&out), want);
    }

    #[test]
    fn long_query_string_overflows_into_a_header() {
        let longest = format!("/a?{}", "b".repeat(MAX_TARGET - 3));
        let sent = format!("GET {longest}c\" HTTP/1.1\r\nA: b\r\n\r\nGET /\" HTTP/1.1\r\n");
        let want = format!(
            "GET {longest} HTTP/1.1\r\n{}: c%22\nA: b\r\n\r\nGET /%22 HTTP/1.1\r\n",
            *REST_OF_QUERY
        );
        for split in MAX_TARGET..sent.len() {
            check(&sent, split, &want);
        }
        // A long path without a query string is not changed.
        let path = format!("GET /{} HTTP/1.1\r\n\r\n", "b".repeat(MAX_TARGET + 10));
        check(&path, 0, &path);
    }
}
