//! One-line descriptions of failed requests.
//!
//! The errors of `object_store` contain the whole response body, which is XML, JSON or HTML. The
//! body can also repeat the headers of the request, including its session token. Only its error
//! code and message are kept. The details of an error are private, so they are read from its text.

use reqwest::Url;
use serde_json::Value;
use varve_model::with_causes;

/// Maximum length of the message of a server, in characters.
const MAX_MESSAGE_LEN: usize = 400;

/// The text that precedes the status code of a failed response.
const STATUS_PREFIX: &str = "Server returned non-2xx status code: ";

const PLAIN_HTTP_HINT: &str = " (the server seems to use plain HTTP; use an http:// endpoint, or \
                               set `insecure: true` in an objstore file)";

/// Describes the failure of an operation that `Bucket` has attempted `attempts` times.
pub(crate) fn describe(error: &object_store::Error, attempts: u32) -> String {
    let text = with_causes(error);
    // The format is "…Error performing METHOD URL in DURATION[, after N retries, …] - OUTCOME".
    // The object's path comes first, and can also contain " - ".
    let request = text.find("Error performing ").and_then(|at| text[at..].split_once(" - "));
    let (cause, retries) = match request {
        Some((request, outcome)) => {
            let retries = between(request, ", after ", " retries").and_then(|n| n.parse().ok());
            (describe_request(request, outcome), retries.unwrap_or(0))
        }
        None => (text.split_whitespace().collect::<Vec<_>>().join(" "), 0),
    };
    match attempts + retries {
        1 => cause,
        attempts => format!("{cause} ({attempts} attempts)"),
    }
}

/// Returns whether the server responded with a status that indicates throttling or an outage.
pub(crate) fn is_temporary_status(error: &object_store::Error) -> bool {
    let text = with_causes(error);
    let status = text.split_once(STATUS_PREFIX).and_then(|(_, rest)| rest.get(..3));
    matches!(status, Some("429" | "500" | "502" | "503" | "504"))
}

fn describe_request(request: &str, outcome: &str) -> String {
    let url = request.split(' ').find(|word| word.contains("://")).and_then(|u| Url::parse(u).ok());
    let server = url.map_or("the server".to_owned(), |url| url.origin().ascii_serialization());
    let is_for_credentials =
        ["token request", "://169.254.", "://sts."].iter().any(|part| request.contains(part));
    let purpose = if is_for_credentials { "failed to obtain credentials: " } else { "" };
    let response = match outcome.strip_prefix(STATUS_PREFIX) {
        Some(response) => response.split_once(": "),
        None => outcome.strip_prefix("Server returned error response: ").map(|b| ("an error", b)),
    };
    let cause = match response.map(|(status, body)| (status, describe_body(body))) {
        Some((status, detail)) if detail.is_empty() => format!("{server} returned {status}"),
        Some((status, detail)) => format!("{server} returned {status}: {detail}"),
        None => {
            let cause = outcome.trim_start_matches("HTTP error: ");
            let cause = cause.trim_start_matches("error sending request: ");
            // rustls reports this error if the response is not TLS.
            let hint = if cause.contains("InvalidContentType") { PLAIN_HTTP_HINT } else { "" };
            format!("request to {server} failed: {}{hint}", first_line(cause))
        }
    };
    format!("{purpose}{cause}")
}

/// Returns the error code and the message in a response body.
fn describe_body(body: &str) -> String {
    let body = body.trim_start_matches('\u{feff}').trim();
    let parts: Vec<String> = if body.starts_with('<') {
        let element = |name: &str| between(body, &format!("<{name}>"), &format!("</{name}>"));
        ["Code", "Message", "Details", "title"]
            .into_iter()
            .filter_map(element)
            .map(unescape)
            .collect()
    } else if let Ok(json) = serde_json::from_str::<Value>(body) {
        let fields =
            ["/error", "/error/code", "/error/message", "/error_description", "/code", "/message"];
        fields.iter().filter_map(|field| json.pointer(field)?.as_str()).map(str::to_owned).collect()
    } else {
        vec![body.to_owned()]
    };
    // Azure appends the request ID and the time to its messages, on further lines.
    let lines = parts.iter().map(|part| first_line(part).trim_end_matches('.'));
    let line = lines.filter(|line| !line.is_empty()).collect::<Vec<_>>().join(": ");
    line.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_LEN).collect()
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

fn first_line(text: &str) -> &str {
    text.trim().lines().next().unwrap_or_default().trim_end()
}

/// Replaces the character references that servers use in XML.
fn unescape(text: &str) -> String {
    let references = [
        ("&quot;", "\""),
        ("&#34;", "\""),
        ("&apos;", "'"),
        ("&#39;", "'"),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    references.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_with_a_dash_does_not_expose_the_response_body() {
        let source = "Error performing PUT https://s3.example.org/b/a%20-%20b in 1ms - Server \
                      returned non-2xx status code: 403 Forbidden: \
                      <Error><Code>InvalidToken</Code><Token-0>hush</Token-0></Error>";
        let error =
            object_store::Error::PermissionDenied { path: "a - b".into(), source: source.into() };
        let expected = "https://s3.example.org returned 403 Forbidden: InvalidToken";
        assert_eq!(describe(&error, 1), expected);
    }

    #[test]
    fn tls_error_from_a_plain_http_server_suggests_the_setting() {
        let outcome = "HTTP error: error sending request: client error (Connect): received corrupt \
                       message of type InvalidContentType";
        let cause = describe_request("Error performing GET https://minio:9000/b in 1ms", outcome);
        assert!(cause.ends_with("set `insecure: true` in an objstore file)"), "{cause}");
    }

    #[test]
    fn bodies_are_reduced_to_their_code_and_message() {
        for (body, expected) in [
            (
                "<?xml version=\"1.0\"?>\n<Error><Code>SignatureDoesNotMatch</Code><Message>No \
                 &quot;match&quot;.</Message><CanonicalRequest>token:hush</CanonicalRequest></Error>",
                "SignatureDoesNotMatch: No \"match\"",
            ),
            (
                "\u{feff}<Error>\n <Code>ContainerNotFound</Code>\n <Message>Missing.\n\
                 RequestId:1\nTime:2</Message>\n</Error>",
                "ContainerNotFound: Missing",
            ),
            (
                "<Error><Code>AccessDenied</Code><Message>Denied.</Message><Details>No \
                 storage.objects.list</Details></Error>",
                "AccessDenied: Denied: No storage.objects.list",
            ),
            ("{\n \"error\": {\"code\": 403, \"message\": \"Denied\"}\n}", "Denied"),
            (r#"{"error":"invalid_grant","error_description":"Old\r\nID"}"#, "invalid_grant: Old"),
            ("<html>\n<title>Bad Gateway</title>\n</html>", "Bad Gateway"),
            ("no healthy upstream\nmore", "no healthy upstream"),
            ("", ""),
        ] {
            assert_eq!(describe_body(body), expected);
        }
    }
}
