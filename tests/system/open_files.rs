//! Tests Varve with a low open file limit.
//!
//! Connections beyond the limit must be refused with an explanation, while the WAL and shipping
//! continue to work. A server without data must need only a few open files.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use varve_tests::client::{Client, V1};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const T0: i64 = 1_700_000_000_000;
/// Hard limit on open files. The soft limit is much lower.
const MAX_OPEN_FILES: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes a script that runs the binary with a low open file limit, and returns its path.
fn write_wrapper_script(dir: &Path) -> String {
    let script = dir.join("limited");
    let text = format!(
        "#!/bin/sh\nulimit -S -n 64\nulimit -H -n {MAX_OPEN_FILES}\nexec {BINARY} \"$@\"\n"
    );
    std::fs::write(&script, text).expect("write the script");
    std::fs::set_permissions(&script, PermissionsExt::from_mode(0o755))
        .expect("make the script executable");
    script.to_string_lossy().into_owned()
}

/// Returns the error response that the server sends on a refused connection without waiting for a
/// request. Returns `None` if the connection is still open.
fn read_refusal(mut stream: &TcpStream) -> Option<String> {
    // macOS rejects a read timeout on a connection that the server has reset.
    stream.set_nonblocking(true).expect("make the connection nonblocking");
    let mut response = String::new();
    stream.read_to_string(&mut response).ok().map(|_| response)
}

#[test]
fn connections_cannot_exhaust_file_descriptors_of_wal_and_shipping() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // Small segments make the WAL open new files frequently.
    let config = "ingester: {wal_segment_size: 64KiB, seal_interval: 1s}\n";
    let mut varve =
        Varve::new(&write_wrapper_script(dir.path()), "varve", dir.path()).config(config).started();
    let open_files = varve.metric("process_open_fds");
    assert!((1.0..100.0).contains(&open_files), "{open_files} files are open");

    let (client, write_url) = (Client::new("t", TIMEOUT), varve.write_url());
    let write = |n: i64| {
        let noise = format!("{n:04}").repeat(500);
        let one = series(&[("__name__", "m"), ("noise", &noise)], &[(T0 + n, n as f64)]);
        let response = client.write(&write_url, V1, body(vec![one]));
        assert_eq!(response.status, 204, "write {n}: {}", response.body);
    };
    write(0);
    let mut connections: Vec<TcpStream> = Vec::new();
    let address = varve.url("").replace("http://", "");
    let rejection = wait_for("a connection is refused", TIMEOUT, || {
        connections.extend(
            (0..MAX_OPEN_FILES / 4).map(|_| TcpStream::connect(&address).expect("connect")),
        );
        connections.iter().filter_map(read_refusal).find(|response| !response.is_empty())
    });
    assert!(
        rejection.starts_with("HTTP/1.1 503 ") && rejection.contains("ulimit -n"),
        "{rejection}"
    );
    assert!(varve.process().output().contains("connection refused"), "the refusal was not logged");
    (1..200).for_each(write);
    let shipped = client.post_form(&varve.url("/api/v1/admin/ship"), &[]);
    assert_eq!(shipped.status, 200, "{}", shipped.body);
    (200..300).for_each(write);
    // These clients never complete their requests.
    for mut stream in &connections {
        let _ = stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n");
    }
    wait_for("new connections are served again", TIMEOUT, || {
        (varve.try_ship().status == 200).then_some(())
    });
    let metrics = client.get(&varve.url("/metrics"), &[]).body;
    let failed = |name| metrics.lines().any(|l: &str| l.starts_with(name) && !l.ends_with(" 0"));
    assert!(!failed("varve_ingester_seal_failures_total"), "seals failed");
    assert!(!failed("varve_ingester_ship_failures_total"), "shipping failed");
    assert!(
        failed(r#"varve_connections_refused_total{listener="http"}"#),
        "no refusal was counted"
    );
}

#[test]
fn refused_grpc_connections_are_counted() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(&write_wrapper_script(dir.path()), "varve", dir.path()).started();
    let refused = || varve.metric(r#"varve_connections_refused_total{listener="grpc"}"#);
    assert_eq!(refused(), 0.0);
    let connect = |_| TcpStream::connect(varve.grpc_address()).expect("connect");
    let _connections: Vec<TcpStream> = (0..MAX_OPEN_FILES / 4).map(connect).collect();
    wait_for("a refusal is counted", TIMEOUT, || (refused() > 0.0).then_some(()));
}
