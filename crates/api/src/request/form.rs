//! Request parameters from the form body and the query string, in that order.
//!
//! Parsing follows Go's `net/url`: a pair with a malformed escape or a `;` is skipped. As in
//! Prometheus, only some routes treat a skipped pair as an error.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, LazyLock};

use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, FromRequest, Multipart, Request};
use flate2::read::GzDecoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, Method};
use varve_model::{Error, ErrorKind, RequestMemory};
use varve_promql::parse::quote;
use varve_wire::federation::OWN_DATA_HEADER;

use super::body::{read_decompressed, receive_body};
use super::scope::RequestScope;
use crate::response::envelope::ApiError;

/// Maximum size of a form in bytes, before and after decompression. Same as in Go.
const MAX_FORM: usize = 10 << 20;
/// Maximum number of parameters in a request.
const MAX_PAIRS: usize = 10_000;
/// Memory of a parameter in addition to its text, in bytes.
const PAIR_BYTES: usize = 128;
/// Memory per printable ASCII character of a parameter. It includes one copy.
const PRINTABLE_BYTES: usize = 2;
/// Memory per other byte of a parameter. An error message that quotes the parameter escapes it.
const ESCAPED_BYTES: usize = 16;
const MULTIPART: &str = "multipart/form-data";

/// Name of the header into which the server moves the end of an overlong query string.
///
/// The name is random, so a client cannot use the header to smuggle parameters past a proxy that
/// checks the query string.
pub(crate) static REST_OF_QUERY: LazyLock<String> =
    LazyLock::new(|| format!("x-rest-of-query-{:016x}", RandomState::new().hash_one(0)));

/// The parameters of a request.
pub(crate) struct Form {
    pairs: Pairs,
    /// The scope in which the values of the parameters are parsed.
    pub(crate) scope: Arc<RequestScope>,
    /// Whether the client is another Varve cluster.
    pub(super) is_federated: bool,
}

/// Ordered name-value pairs.
#[derive(Default)]
struct Pairs {
    all: Vec<(String, String)>,
    /// The parse error of a skipped pair, if any.
    parse_error: Option<String>,
}

impl Form {
    /// Returns the first value of `name`, or an empty string.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.all(name).next().unwrap_or("")
    }

    /// Returns all values of `name`.
    pub(crate) fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.pairs.all.iter().filter(move |(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// Returns the name of each pair.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.pairs.all.iter().map(|(name, _)| name.as_str())
    }

    /// Fails if a malformed pair was skipped.
    pub(crate) fn check_syntax(&self) -> Result<(), ApiError> {
        match &self.pairs.parse_error {
            None => Ok(()),
            Some(parse_error) => {
                Err(ApiError::bad_data(format!("error parsing form values: {parse_error}")))
            }
        }
    }
}

impl Pairs {
    fn push(&mut self, name: String, value: String, memory: &RequestMemory) -> Result<(), Error> {
        if self.all.len() == MAX_PAIRS {
            let message = format!("the request has more than {MAX_PAIRS} parameters");
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        let size = |byte| if matches!(byte, b' '..=b'~') { PRINTABLE_BYTES } else { ESCAPED_BYTES };
        memory.charge(PAIR_BYTES + name.bytes().chain(value.bytes()).map(size).sum::<usize>())?;
        self.all.push((name, value));
        Ok(())
    }

    /// Parses and appends the pairs of a form body or query string.
    fn add(&mut self, text: &[u8], memory: &RequestMemory) -> Result<(), Error> {
        let mut parse_error = None;
        for pair in text.split(|b| *b == b'&').filter(|pair| !pair.is_empty()) {
            if pair.contains(&b';') {
                parse_error = Some("invalid semicolon separator in query".to_owned());
                continue;
            }
            let (name, value) = match pair.iter().position(|b| *b == b'=') {
                Some(at) => (&pair[..at], &pair[at + 1..]),
                None => (pair, &pair[pair.len()..]),
            };
            match (unescape(name), unescape(value)) {
                (Ok(name), Ok(value)) => self.push(name, value, memory)?,
                (Err(e), _) | (_, Err(e)) => parse_error = parse_error.or(Some(e)),
            }
        }
        if self.parse_error.is_none() {
            self.parse_error = parse_error;
        }
        Ok(())
    }
}

/// Returns the fields of a `multipart/form-data` body, as sent by `curl -F`, without file uploads.
/// Like Go, returns `None` if any part is malformed.
async fn multipart_fields(
    headers: &HeaderMap,
    body: Bytes,
    memory: &RequestMemory,
) -> Option<Result<Pairs, Error>> {
    let (mut out, mut request) = (Pairs::default(), Request::new(Body::from(body)));
    *request.headers_mut() = headers.clone();
    // The caller has already checked the body size.
    DefaultBodyLimit::disable().apply(&mut request);
    let mut parts = Multipart::from_request(request, &()).await.ok()?;
    while let Some(field) = parts.next_field().await.ok()? {
        if field.file_name().is_none() {
            let name = field.name().unwrap_or_default().to_owned();
            if let Err(error) = out.push(name, field.text().await.ok()?, memory) {
                return Some(Err(error));
            }
        }
    }
    Some(Ok(out))
}

/// Decodes `+` and `%xx` escapes. Invalid UTF-8 becomes the replacement character.
fn unescape(text: &[u8]) -> Result<String, String> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((&first, after)) = rest.split_first() {
        rest = after;
        match first {
            b'+' => out.push(b' '),
            b'%' => {
                let digit = |at: usize| char::from(*after.get(at)?).to_digit(16);
                let Some((high, low)) = digit(0).zip(digit(1)) else {
                    let escape = &after[..after.len().min(2)];
                    let escape = format!("%{}", String::from_utf8_lossy(escape));
                    return Err(format!("invalid URL escape {}", quote(&escape)));
                };
                out.push((high * 16 + low) as u8);
                rest = &after[2..];
            }
            other => out.push(other),
        }
    }
    Ok(String::from_utf8(out)
        .unwrap_or_else(|e| String::from_utf8_lossy(e.as_bytes()).into_owned()))
}

impl<S: Send + Sync> FromRequest<S> for Form {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        let (scope, headers) = (RequestScope::of(&parts.extensions), &parts.headers);
        let (mut fields, mut encoded) = (Pairs::default(), Bytes::new());
        if parts.method == Method::POST && has_form_body(headers) {
            encoded = receive_body(headers, body, (MAX_FORM, ""), scope.memory()).await??;
            encoded = inflate(headers, encoded, &scope).await?;
            if media_type(headers) == MULTIPART {
                let parsed =
                    multipart_fields(headers, std::mem::take(&mut encoded), scope.memory());
                fields = parsed.await.transpose()?.unwrap_or_default();
            }
        }
        let rest = headers.get(&*REST_OF_QUERY).map_or(&b""[..], |rest| rest.as_bytes());
        let query = [parts.uri.query().unwrap_or("").as_bytes(), rest].concat();
        let parse = |memory: &RequestMemory| {
            let mut pairs = Pairs::default();
            pairs.add(&encoded, memory)?;
            pairs.add(&query, memory).map(|()| pairs)
        };
        let mut pairs = scope.parse(parse).await??;
        pairs.all.splice(..0, fields.all);
        scope.memory().refund(encoded.len());
        Ok(Self { pairs, scope, is_federated: headers.contains_key(OWN_DATA_HEADER) })
    }
}

impl Form {
    /// Parses the query string of a request whose body is not a form.
    pub(crate) async fn of_query(parts: &Parts) -> Result<Self, ApiError> {
        let mut parts = parts.clone();
        parts.method = Method::GET;
        Self::from_request(Request::from_parts(parts, Body::empty()), &()).await
    }
}

/// Returns whether the content type of a request is one of the form encodings.
pub(crate) fn has_form_body(headers: &HeaderMap) -> bool {
    matches!(&*media_type(headers), MULTIPART | "application/x-www-form-urlencoded")
}

/// Returns the content type in lowercase, without its parameters.
fn media_type(headers: &HeaderMap) -> String {
    let kind = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or("");
    kind.split(';').next().unwrap_or("").trim().to_ascii_lowercase()
}

/// Decompresses the body if its `Content-Encoding` is gzip.
async fn inflate(
    headers: &HeaderMap,
    bytes: Bytes,
    scope: &RequestScope,
) -> Result<Bytes, ApiError> {
    match headers.get(CONTENT_ENCODING).map(|v| v.as_bytes()) {
        None | Some(b"" | b"identity") => Ok(bytes),
        Some(b"gzip") => {
            let read = |memory: &_| read_decompressed(GzDecoder::new(&bytes[..]), MAX_FORM, memory);
            let plain = scope.parse(read).await?;
            let plain = plain
                .map_err(|e| ApiError::bad_data(format!("request body is not valid gzip: {e}")))?;
            plain.map(Bytes::from).ok_or_else(|| ApiError::too_large(MAX_FORM, ""))
        }
        Some(other) => Err(ApiError::unsupported(format!(
            "content encoding {:?} is not supported, use gzip or none",
            String::from_utf8_lossy(other)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn form_parsing_matches_go_net_url() {
        let semicolon = "invalid semicolon separator in query";
        type Pairs<'a> = &'a [(&'a str, &'a str)];
        let cases: [(&str, Pairs<'_>, Option<&str>); 8] = [
            ("", &[], None),
            ("a=b&c", &[("a", "b"), ("c", "")], None),
            ("&&a=b=c&=d", &[("a", "b=c"), ("", "d")], None),
            ("a=%41+%2B&%c3%a9=%ff", &[("a", "A +"), ("é", "\u{fffd}")], None),
            ("a=%zz&b=1", &[("b", "1")], Some("invalid URL escape \"%zz\"")),
            ("a=%4&b=%", &[], Some("invalid URL escape \"%4\"")),
            ("a=1;b=2&c=3", &[("c", "3")], Some(semicolon)),
            ("a=%x&b;&c=%y", &[], Some(semicolon)),
        ];
        for (text, pairs, parse_error) in cases {
            let mut form = super::Pairs::default();
            form.add(text.as_bytes(), &RequestMemory::default()).unwrap();
            let got: Vec<(&str, &str)> =
                form.all.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            assert_eq!((&got[..], form.parse_error.as_deref()), (pairs, parse_error), "{text}");
        }
    }
}
