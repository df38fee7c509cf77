//! The subset of the S3 protocol that Varve and the Thanos store gateway use. Signatures are not
//! checked, and a listing always has one page.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use varve_model::date::CivilTime;

use super::BUCKET;
use crate::clock::now_ms;

/// A parsed HTTP request.
pub(super) struct Request {
    method: String,
    /// The object key, or an empty string if the request refers to the bucket.
    key: String,
    parameters: BTreeMap<String, String>,
    /// The headers, by lowercase name.
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl Request {
    /// Reads the next request. Returns `None` if the client has closed the connection.
    pub(super) fn read(reader: &mut impl BufRead) -> io::Result<Option<Self>> {
        let mut lines = reader.by_ref().lines();
        let Some(first) = lines.next().transpose()? else { return Ok(None) };
        let mut headers = BTreeMap::new();
        while let Some((name, value)) =
            lines.next().transpose()?.unwrap_or_default().split_once(':')
        {
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        let length = headers.get("content-length").and_then(|text| text.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let mut words = first.split(' ');
        let (method, target) = (words.next().unwrap_or("").to_owned(), words.next().unwrap_or(""));
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let parameters = pairs.map(|(name, value)| (name.to_owned(), decode(value))).collect();
        let key = decode(path.splitn(3, '/').nth(2).unwrap_or(""));
        Ok(Some(Self { method, key, parameters, headers, body }))
    }

    /// Returns the key that the request reads or the prefix that it lists, or `None` for a write.
    pub(super) fn read_key(&self) -> Option<&str> {
        let key = if self.key.is_empty() { self.parameter("prefix") } else { &self.key };
        matches!(self.method.as_str(), "GET" | "HEAD").then_some(key)
    }

    fn parameter(&self, name: &str) -> &str {
        self.parameters.get(name).map_or("", String::as_str)
    }
}

/// Decodes percent-encoded ASCII text.
fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut out = parts.next().unwrap_or("").to_owned();
    for (code, rest) in parts.filter_map(|part| part.split_at_checked(2)) {
        out.extend(u8::from_str_radix(code, 16).map(char::from));
        out.push_str(rest);
    }
    out
}

/// An HTTP response whose body is a range of shared bytes.
pub(super) struct Response {
    status: u16,
    /// Additional header lines, each ending with CRLF.
    headers: String,
    content: Arc<[u8]>,
    range: Range<usize>,
    /// Whether the body is omitted, as in the response to a HEAD request.
    head_only: bool,
    /// Number of requests that S3 needs for this response.
    pub(super) pages: usize,
}

impl Response {
    fn text(status: u16, body: &str) -> Self {
        let (content, range) = (body.as_bytes().into(), 0..body.len());
        Self {
            status,
            headers: "ETag: \"0\"\r\n".to_owned(),
            content,
            range,
            head_only: false,
            pages: 1,
        }
    }

    fn error(status: u16, code: &str) -> Self {
        Self::text(status, &format!("<Error><Code>{code}</Code></Error>"))
    }

    /// Returns the bytes that follow the headers.
    pub(super) fn body(&self) -> &[u8] {
        if self.head_only { &[] } else { &self.content[self.range.clone()] }
    }

    /// Sends the response.
    pub(super) fn write(&self, mut client: impl Write) -> io::Result<()> {
        let (status, length, headers) = (self.status, self.range.len(), &self.headers);
        let head = format!("HTTP/1.1 {status} \r\nContent-Length: {length}\r\n{headers}\r\n");
        client.write_all(head.as_bytes())?;
        client.write_all(self.body())
    }
}

#[derive(Clone, Debug)]
struct Object {
    content: Arc<[u8]>,
    /// The time of the write, in Unix seconds.
    modified: i64,
}

/// The objects of the bucket, by key. A clone shares their content.
#[derive(Clone, Debug, Default)]
pub(super) struct Objects(BTreeMap<String, Object>);

impl Objects {
    /// Adds all files under `dir`, with `prefix` before their relative paths.
    pub(super) fn load(&mut self, dir: &Path, prefix: &str) -> io::Result<()> {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let key = format!("{prefix}{}", entry.file_name().to_string_lossy());
            match entry.file_type()?.is_dir() {
                true => self.load(&entry.path(), &format!("{key}/"))?,
                false => self.put(key, &std::fs::read(entry.path())?),
            }
        }
        Ok(())
    }

    /// Applies a request and returns its response.
    pub(super) fn respond(&mut self, request: &Request) -> Response {
        let key = &request.key;
        match request.method.as_str() {
            "GET" if key.is_empty() => self.list(request),
            "GET" => self.get(request),
            "HEAD" => Response { head_only: true, ..self.get(request) },
            "PUT" if request.headers.contains_key("if-none-match") && self.0.contains_key(key) => {
                Response::error(412, "PreconditionFailed")
            }
            "PUT" => {
                self.put(key.clone(), &request.body);
                Response::text(200, "")
            }
            "DELETE" => {
                self.0.remove(key);
                Response::text(204, "")
            }
            "POST" if request.parameters.contains_key("delete") => self.delete_all(request),
            _ => Response::error(501, "NotImplemented"),
        }
    }

    fn put(&mut self, key: String, content: &[u8]) {
        self.0.insert(key, Object { content: content.into(), modified: now_ms() / 1000 });
    }

    fn get(&self, request: &Request) -> Response {
        let Some(object) = self.0.get(&request.key) else {
            return Response::error(404, "NoSuchKey");
        };
        let (content, size) = (Arc::clone(&object.content), object.content.len());
        let mut headers =
            format!("ETag: \"0\"\r\nLast-Modified: {}\r\n", http_date(object.modified));
        let Some(header) = request.headers.get("range") else {
            return Response {
                status: 200,
                headers,
                content,
                range: 0..size,
                head_only: false,
                pages: 1,
            };
        };
        let Some(range) = byte_range(header, size) else {
            return Response::error(416, "InvalidRange");
        };
        headers += &format!("Content-Range: bytes {}-{}/{size}\r\n", range.start, range.end - 1);
        Response { status: 206, headers, content, range, head_only: false, pages: 1 }
    }

    fn list(&self, request: &Request) -> Response {
        let (prefix, delimiter) = (request.parameter("prefix"), request.parameter("delimiter"));
        let (mut contents, mut directories) = (String::new(), BTreeSet::new());
        let matching =
            self.0.range(prefix.to_owned()..).take_while(|(key, _)| key.starts_with(prefix));
        for (key, object) in
            matching.filter(|(key, _)| key.as_str() > request.parameter("start-after"))
        {
            match key[prefix.len()..].find(delimiter).filter(|_| !delimiter.is_empty()) {
                Some(end) => {
                    directories.insert(&key[..prefix.len() + end + delimiter.len()]);
                }
                None => {
                    let (size, modified) = (object.content.len(), iso_date(object.modified));
                    contents += &format!(
                        "<Contents><Key>{key}</Key><Size>{size}</Size>\
                         <LastModified>{modified}</LastModified></Contents>"
                    );
                }
            }
        }
        for directory in directories {
            contents += &format!("<CommonPrefixes><Prefix>{directory}</Prefix></CommonPrefixes>");
        }
        let head = format!("<Name>{BUCKET}</Name><IsTruncated>false</IsTruncated>");
        let body = format!("<ListBucketResult>{head}{contents}</ListBucketResult>");
        let entries = body.matches("<Contents>").count() + body.matches("<CommonPrefixes>").count();
        Response { pages: entries.div_ceil(1000).max(1), ..Response::text(200, &body) }
    }

    fn delete_all(&mut self, request: &Request) -> Response {
        let (body, mut deleted) = (String::from_utf8_lossy(&request.body), String::new());
        for (key, _) in body.split("<Key>").filter_map(|part| part.split_once("</Key>")) {
            self.0.remove(key);
            deleted += &format!("<Deleted><Key>{key}</Key></Deleted>");
        }
        Response::text(200, &format!("<DeleteResult>{deleted}</DeleteResult>"))
    }
}

/// Parses a `Range` header. Returns `None` if it is invalid or selects no bytes of the object.
fn byte_range(header: &str, size: usize) -> Option<Range<usize>> {
    let range = match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", suffix) => size.saturating_sub(suffix.parse().ok()?)..size,
        (first, "") => first.parse().ok()?..size,
        (first, last) => first.parse().ok()?..size.min(last.parse::<usize>().ok()? + 1),
    };
    (!range.is_empty()).then_some(range)
}

fn http_date(seconds: i64) -> String {
    let CivilTime { year, month, day, hour, minute, second, weekday, .. } =
        CivilTime::from_unix(seconds);
    let weekday = &"SunMonTueWedThuFriSat"[3 * weekday as usize..][..3];
    let month = &"JanFebMarAprMayJunJulAugSepOctNovDec"[3 * (month as usize - 1)..][..3];
    format!("{weekday}, {day:02} {month} {year} {hour:02}:{minute:02}:{second:02} GMT")
}

fn iso_date(seconds: i64) -> String {
    let CivilTime { year, month, day, hour, minute, second, .. } = CivilTime::from_unix(seconds);
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.000Z")
}
