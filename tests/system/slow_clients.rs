//! Tests that clients that do not read their responses cannot block the queries of other clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use tonic::transport::Endpoint;
use tonic::{Request, Status, Streaming};
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::get;
use varve_tests::process::{free_port, wait_for};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;
use varve_wire::thanos::store_client::StoreClient;
use varve_wire::thanos::{LabelMatcher, SeriesRequest, SeriesResponse};

use crate::BINARY;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_MEMORY: f64 = 64.0 * 1_048_576.0;
const SERIES: usize = 12_000;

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

/// Starts Varve with little query memory and with further `settings`, and writes the metric `wide`.
fn start_with_wide_series(dir: &Path, settings: &str) -> Varve {
    let config = "querier: {max_concurrent: 1, timeout: 1h, reads: \
        {max_memory: 64MiB, max_memory_per_tenant: 64MiB, max_memory_per_query: 64MiB}}\n";
    let varve = Varve::new(BINARY, "varve", dir).config(&format!("{config}{settings}")).started();
    // Long label values make the responses larger than the socket buffers.
    let (now, padding) = (SystemClock.now_ms(), "x".repeat(1000));
    for first in (0..SERIES).step_by(1000) {
        let one = |id: usize| {
            let labels = [("__name__", "wide"), ("id", &*id.to_string()), ("padding", &padding)];
            series(&labels, &[(now, 1.0)])
        };
        let all = (first..first + 1000).map(one).collect();
        assert_eq!(send(&varve.write_url(), "a", body(all)).status, 204);
    }
    varve
}

#[test]
fn unread_responses_release_scarce_memory_and_hold_no_query_slot() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = start_with_wide_series(dir.path(), "");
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

/// Requests the metric `wide` on a new StoreAPI connection, with a header of `padding` bytes.
async fn request_series(
    address: &str,
    skip_chunks: bool,
    padding: usize,
) -> Result<Streaming<SeriesResponse>, Status> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("parse the address");
    let channel = endpoint.connect().await.expect("connect");
    let (name, value) = ("__name__".to_owned(), "wide".to_owned());
    let mut request = Request::new(SeriesRequest {
        max_time: SystemClock.now_ms() + 60_000,
        matchers: vec![LabelMatcher { name, value, ..LabelMatcher::default() }],
        skip_chunks,
        ..SeriesRequest::default()
    });
    request.metadata_mut().insert("padding", "x".repeat(padding).parse().expect("make a header"));
    Ok(StoreClient::new(channel).series(request).await?.into_inner())
}

async fn count_frames(mut frames: Streaming<SeriesResponse>) -> Result<usize, Status> {
    let mut count = 0;
    while frames.message().await?.is_some() {
        count += 1;
    }
    Ok(count)
}

#[test]
fn store_api_aborts_unread_responses_and_rejects_long_headers() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let address = format!("127.0.0.1:{}", free_port());
    let settings = format!(
        "federation: {{label: region, label_value: eu, \
         store_api: {{listen: '{address}', tenants: {{default-tenant: a}}}}}}\n"
    );
    let varve = start_with_wide_series(dir.path(), &settings);
    let memory = || varve.metric("varve_query_memory_bytes");
    let aborted = || varve.metric("varve_api_responses_aborted_total{reason=\"slow_client\"}");
    let runtime = tokio::runtime::Runtime::new().expect("start a runtime");
    let request = |skip_chunks: bool, padding: usize| {
        runtime.block_on(Box::pin(request_series(&address, skip_chunks, padding)))
    };

    for skip_chunks in [false, true] {
        let frames = request(skip_chunks, 4000).expect("request series");
        assert_eq!(runtime.block_on(count_frames(frames)).expect("read all series"), SERIES);

        let (before, mut clients) = (aborted(), Vec::new());
        wait_for("a response is aborted", WAIT_TIMEOUT, || {
            clients.extend(request(skip_chunks, 1).ok());
            (aborted() > before).then_some(())
        });
        wait_for("half of the memory is free", WAIT_TIMEOUT, || {
            (memory() <= MAX_MEMORY / 2.0).then_some(())
        });
        let read = |frames| runtime.block_on(count_frames(frames)).ok();
        let counts: Vec<_> = clients.into_iter().map(read).collect();
        assert!(counts.contains(&None), "an aborted response must fail");
        assert!(counts.iter().flatten().all(|count| *count == SERIES), "{counts:?}");
        wait_for("all memory is released", WAIT_TIMEOUT, || (memory() == 0.0).then_some(()));
    }
    let response = request(true, 9000).and_then(|frames| runtime.block_on(count_frames(frames)));
    assert!(response.is_err(), "{response:?}");
}
