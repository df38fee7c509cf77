//! Request parameters from the form body and the query string, in that order.
//!
//! Parsing follows Go's `net/url`: a pair with a malformed escape or a `;` is skipped. As in
//! Prometheus, only some routes treat a skipped pair as an error.

use std::hash::{BuildHasher, RandomState};
use std::io::Read;
use std::sync::LazyLock;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{DefaultBodyLimit, FromRequest, Multipart, Request};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, Method};
use varve_promql::parse::quote;

use crate::response::envelope::ApiError;

/// Maximum size of a form in bytes, before and after decompression. Same as in Go.
const MAX_FORM: usize = 10 << 20;
const MULTIPART: &str = "multipart/form-data";

/// Name of the header into which the server moves the end of an overlong query string.
///
/// The name is random, so a client cannot use the header to smuggle parameters past a proxy that
/// checks the query string.
pub(crate) static REST_OF_QUERY: LazyLock<String> =
    LazyLock::new(|| format!("x-rest-of-query-{:016x}", RandomState::new().hash_one(0)));

/// The parameters of a request as ordered name-value pairs.
#[derive(Debug, Default)]
pub(crate) struct Form {
    pairs: Vec<(String, String)>,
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
        self.pairs.iter().filter(move |(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// Returns the name of each pair.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.pairs.iter().map(|(name, _)| name.as_str())
    }

    /// Fails if a malformed pair was skipped.
    pub(crate) fn check_syntax(&self) -> Result<(), ApiError> {
        match &self.parse_error {
            None => Ok(()),
            Some(parse_error) => {
                Err(ApiError::bad_data(format!("error parsing form values: {parse_error}")))
            }
        }
    }

    /// Parses and appends the pairs of a form body or query string.
    fn add(&mut self, text: &[u8]) {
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
                (Ok(name), Ok(value)) => self.pairs.push((name, value)),
                (Err(e), _) | (_, Err(e)) => parse_error = parse_error.or(Some(e)),
            }
        }
        if self.parse_error.is_none() {
            self.parse_error = parse_error;
        }
    }
}

/// Returns the fields of a `multipart/form-data` body, as sent by `curl -F`, without file uploads.
/// Like Go, returns `None` if any part is malformed.
async fn multipart_fields(mut request: Request) -> Option<Vec<(String, String)>> {
    let mut out = Vec::new();
    // The caller has already checked the body size.
    DefaultBodyLimit::disable().apply(&mut request);
    let mut parts = Multipart::from_request(request, &()).await.ok()?;
    while let Some(field) = parts.next_field().await.ok()? {
        if field.file_name().is_none() {
            let name = field.name().unwrap_or_default().to_owned();
            out.push((name, field.text().await.ok()?));
        }
    }
    Some(out)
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
        let mut form = Self::default();
        if parts.method == Method::POST && has_form_body(&parts.headers) {
            let bytes = read_body(&parts.headers, body, MAX_FORM).await?;
            let bytes = inflate(&parts.headers, bytes)?;
            if media_type(&parts.headers) == MULTIPART {
                let mut multipart = Request::new(Body::from(bytes));
                *multipart.headers_mut() = parts.headers.clone();
                form.pairs.extend(multipart_fields(multipart).await.unwrap_or_default());
            } else {
                form.add(&bytes);
            }
        }
        let rest = parts.headers.get(&*REST_OF_QUERY).map_or(&b""[..], |rest| rest.as_bytes());
        form.add(&[parts.uri.query().unwrap_or("").as_bytes(), rest].concat());
        Ok(form)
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

/// Reads a body of at most `limit` bytes. A larger `Content-Length` is rejected without reading.
pub(crate) async fn read_body(
    headers: &HeaderMap,
    body: Body,
    limit: usize,
) -> Result<Bytes, ApiError> {
    let length = headers.get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
    if length.is_some_and(|n| n > limit as u64) {
        return Err(ApiError::too_large(limit, ""));
    }
    to_bytes(body, limit).await.map_err(|e| {
        let too_long = std::error::Error::source(&e)
            .is_some_and(|s| s.is::<http_body_util::LengthLimitError>());
        if too_long {
            ApiError::too_large(limit, "")
        } else {
            ApiError::bad_data(format!("error reading the request body: {e}"))
        }
    })
}

/// Decompresses the body if its `Content-Encoding` is gzip.
fn inflate(headers: &HeaderMap, bytes: Bytes) -> Result<Bytes, ApiError> {
    match headers.get(CONTENT_ENCODING).map(|v| v.as_bytes()) {
        None | Some(b"" | b"identity") => Ok(bytes),
        Some(b"gzip") => {
            let mut out = Vec::new();
            let mut decoder = flate2::read::GzDecoder::new(&bytes[..]).take(MAX_FORM as u64 + 1);
            decoder
                .read_to_end(&mut out)
                .map_err(|e| ApiError::bad_data(format!("request body is not valid gzip: {e}")))?;
            if out.len() > MAX_FORM {
                return Err(ApiError::too_large(MAX_FORM, ""));
            }
            Ok(out.into())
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
            let mut form = Form::default();
            form.add(text.as_bytes());
            let got: Vec<(&str, &str)> =
                form.pairs.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            assert_eq!((&got[..], form.parse_error.as_deref()), (pairs, parse_error), "{text}");
        }
    }
}
