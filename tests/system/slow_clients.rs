//! Tests that clients that do not read their responses cannot block the queries of other clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::http::get;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_MEMORY: f64 = 64.0 * 1_048_576.0;

/// Sends a request and reads only the status code of the response.
fn request_without_reading(varve: &Varve, target: &str) -> (TcpStream, String) {
    let mut stream =
        TcpStream::connect(varve.url("").trim_start_matches("http://")).expect("connect");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("set a timeout");
    write!(stream, "GET {target} HTTP/1.1\r\nHost: varve\r\n\r\n").expect("send the request");
    let mut start = [0; 12];
    stream.read_exact(&mut start).expect("read the status");
    (stream, String::from_utf8_lossy(&start[9..]).into_owned())
}

#[test]
fn unread_responses_release_scarce_memory_and_hold_no_query_slot() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {max_concurrent: 1, timeout: 1h, reads: \
        {max_memory: 64MiB, max_memory_per_tenant: 64MiB, max_memory_per_query: 64MiB}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    // Long label values make the responses larger than the socket buffers.
    let (now, padding) = (SystemClock.now_ms(), "x".repeat(1000));
    for batch in 0..12 {
        let one = |id: i32| {
            let labels = [("__name__", "wide"), ("id", &*id.to_string()), ("padding", &padding)];
            series(&labels, &[(now, 1.0)])
        };
        let all = (batch * 1000..(batch + 1) * 1000).map(one).collect();
        assert_eq!(send(&varve.write_url(), "a", body(all)).status, 204);
    }
    let memory = || varve.metric("varve_query_memory_bytes");
    let aborted = || varve.metric("varve_api_responses_aborted_total{reason=\"slow_client\"}");

    let (federate, status) = request_without_reading(&varve, "/tenant/a/federate?match[]=wide");
    assert_eq!(status, "200");
    assert_eq!(get(&varve.url("/tenant/b/api/v1/query"), &[("query", "1")]).status, 200);
    drop(federate);

    let mut clients = Vec::new();
    wait_for("a response is aborted", WAIT_TIMEOUT, || {
        clients.push(request_without_reading(&varve, "/tenant/a/api/v1/query?query=wide"));
        (aborted() > 0.0).then_some(())
    });
    wait_for("half of the memory is free", WAIT_TIMEOUT, || {
        (memory() <= MAX_MEMORY / 2.0).then_some(())
    });
    assert_eq!(get(&varve.url("/tenant/a/api/v1/query"), &[("query", "count(wide)")]).status, 200);
    drop(clients);
    wait_for("all memory is released", WAIT_TIMEOUT, || (memory() == 0.0).then_some(()));
}
