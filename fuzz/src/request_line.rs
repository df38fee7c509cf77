//! Fuzz checks for the rewriter of request lines.
//!
//! The rewriter must agree with the HTTP parser about where each request ends. Otherwise, it could
//! change a body, and the end of that body would become another request.

use httparse::{EMPTY_HEADER, Status};
use percent_encoding::percent_decode;
use varve_api::RequestRewriter;

use crate::seed::{Seeds, with_selector};

pub(crate) const KEYWORDS: &str = r#"
    GET POST PRI * HTTP/1.0 HTTP/1.1 HTTP/2.0 Content-Length: Transfer-Encoding: chunked Upgrade:
    ? " < > é %2 00000000000000000000000 18446744073709551615
"#;

/// The selector for which the first query string is extended to about the maximum target length.
const LONG_QUERY: u8 = 255;
/// The start of the name of the header that receives the end of a long query string.
const REST_OF_QUERY: &str = "x-rest-of-query-";

pub(crate) fn seeds() -> Seeds {
    let get = "GET /api/v1/query?query=up{job=\"é\"}>1 HTTP/1.1\r\nHost: a\r\n\r\n";
    vec![
        with_selector(7, get),
        with_selector(LONG_QUERY, get),
        with_selector(3, format!("POST / HTTP/1.1\r\nContent-Length: 5\r\n\r\na \"b\"{get}")),
        with_selector(0, "POST / HTTP/1.1\nTransfer-Encoding: chunked\n\n3\r\na \"\r\n0\r\n\r\n"),
        with_selector(9, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    ]
}

/// Rewrites the bytes of a connection. The first input byte selects the size of each read.
pub(crate) fn connection(bytes: &[u8]) {
    let [selector, sent @ ..] = bytes else { return };
    let mut sent = sent.to_vec();
    if let (LONG_QUERY, Some(at)) = (*selector, sent.iter().position(|byte| *byte == b'?')) {
        sent.splice(at + 1..at + 1, std::iter::repeat_n(b'a', 64_970));
    }
    let rewritten = rewrite(&sent, usize::MAX);
    assert!(rewrite(&sent, usize::from(*selector) + 1) == rewritten, "the read size has an effect");

    let (mut sent, mut rewritten) = (&sent[..], &rewritten[..]);
    while let Some(request) = Request::take(&mut sent) {
        assert_eq!(Request::take(&mut rewritten), Some(request));
    }
}

fn rewrite(sent: &[u8], read_size: usize) -> Vec<u8> {
    let (mut rewriter, mut out) = (RequestRewriter::default(), Vec::new());
    sent.chunks(read_size).for_each(|read| rewriter.feed(read, &mut out));
    out
}

/// The meaning of a request, which rewriting must preserve.
#[derive(Debug, PartialEq)]
struct Request<'a> {
    method: &'a str,
    /// The whole target, without percent-encoding.
    target: Vec<u8>,
    headers: Vec<httparse::Header<'a>>,
    body: &'a [u8],
}

impl<'a> Request<'a> {
    /// Removes the first request from `bytes`. Returns `None` if the server would reject it.
    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let mut headers = vec![EMPTY_HEADER; bytes.iter().filter(|byte| **byte == b'\n').count()];
        let mut head = httparse::Request::new(&mut headers);
        let Status::Complete(head_len) = head.parse(bytes).ok()? else { return None };
        let (moved, headers): (Vec<httparse::Header<'a>>, Vec<_>) =
            head.headers.iter().copied().partition(|h| h.name.starts_with(REST_OF_QUERY));
        let mut target = head.path?.as_bytes().to_vec();
        target.extend(moved.iter().flat_map(|header| header.value));

        let rest = &bytes[head_len..];
        let (body, rest) = rest.split_at(body_len(&headers)?.min(rest.len()));
        *bytes = rest;
        let target = percent_decode(&target).collect();
        Some(Self { method: head.method?, target, headers, body })
    }
}

/// Returns the length of the body, or `None` if the length is invalid. A chunked body extends to
/// the end of the input, because the rewriter must not change any later byte.
fn body_len(headers: &[httparse::Header<'_>]) -> Option<usize> {
    let named = |name| headers.iter().filter(move |h| h.name.eq_ignore_ascii_case(name));
    if named("transfer-encoding").next().is_some() {
        return Some(usize::MAX);
    }
    let mut lengths = named("content-length").map(|h| str::from_utf8(h.value).ok()?.parse().ok());
    let first = lengths.next().unwrap_or(Some(0));
    first.filter(|_| lengths.all(|length| length == first))
}
