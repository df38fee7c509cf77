//! Requests with credentials or configured headers must not follow a redirect to another server.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::{Varve, status};

use crate::BINARY;
use crate::command_line::run;
use crate::tenants::TIMEOUT;

const REFUSED: &str = "cannot be redirected to another server";
const FOLLOWED: &str = "401 Unauthorized";

/// Starts a server that redirects to a path on `localhost` with status 401. Returns its port.
fn start_server() -> u16 {
    start_redirecting_to(None)
}

/// Like [`start_server`], but redirects to the port `target` if it is set.
fn start_redirecting_to(target: Option<u16>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let port = listener.local_addr().expect("get the local address").port();
    let target = target.unwrap_or(port);
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|s| drop(respond(s, target)));
    });
    port
}

fn respond(mut stream: TcpStream, port: u16) -> io::Result<()> {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    io::copy(&mut reader.take(length.unwrap_or(0)), &mut io::sink())?;
    let status = if head.concat().contains("/moved") { 401 } else { 307 };
    let location = format!("Location: http://localhost:{port}/moved");
    write!(stream, "HTTP/1.1 {status} X\r\n{location}\r\nConnection: close\r\n\r\n")
}

#[test]
fn import_keeps_headers_on_one_server() {
    let (port, dir) = (start_server(), tempfile::tempdir().expect("create a directory"));
    let error = |host: &str, flags: &str| {
        let args = format!("tools import http://{host}:{port} --start 2026-01-01{flags}");
        run(dir.path(), &args, 1).concat()
    };
    assert!(error("127.0.0.1", " --source-header=Key:a").contains(REFUSED));
    assert!(error("localhost", " --source-header=Key:a").contains(FOLLOWED));
    assert!(error("user:password@127.0.0.1", "").contains(REFUSED));
    assert!(error("127.0.0.1", "").contains(FOLLOWED));
}

#[test]
fn cluster_commands_keep_credentials_on_one_server() {
    let (port, dir) = (start_server(), tempfile::tempdir().expect("create a directory"));
    let error = |address: &str, flags: &str| {
        run(dir.path(), &format!("cluster status --url http://{address}{flags}"), 1).concat()
    };
    let other_port = format!("localhost:{}", start_redirecting_to(Some(port)));
    assert!(error(&other_port, " --token=a").contains(REFUSED));
    assert!(error(&format!("user:password@{other_port}"), "").contains(REFUSED));
    assert!(!error(&other_port, "").contains(REFUSED));
}

#[test]
fn notifications_keep_credentials_on_one_server() {
    let (port, dir) = (start_server(), tempfile::tempdir().expect("create a directory"));
    let rules = dir.path().join("rules.yml");
    let group = "groups: [{name: a, interval: 1s, rules: [{alert: A, expr: vector(1)}]}]";
    std::fs::write(&rules, group).expect("write the rules");
    let targets = format!("static_configs: [{{targets: ['127.0.0.1:{port}']}}]");
    let alerting = format!("{{alertmanagers: [{{authorization: {{credentials: a}}, {targets}}}]}}");
    let config = format!("ruler: {{rule_files: [{}], alerting: {alerting}}}", rules.display());
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    wait_for("the failed notification is logged", TIMEOUT, || {
        varve.process().output().contains(REFUSED).then_some(())
    });
}

#[test]
fn federation_keeps_headers_on_one_server() {
    let (port, dir) = (start_server(), tempfile::tempdir().expect("create a directory"));
    let clusters = format!(
        "[{{label_value: a, url: 'http://127.0.0.1:{port}', headers: {{Key: a}}}}, \
         {{label_value: b, url: 'http://localhost:{port}', headers: {{Key: a}}}}, \
         {{label_value: c, url: 'http://127.0.0.1:{port}/c'}}]"
    );
    let config = format!("federation: {{label: site, label_value: own, clusters: {clusters}}}");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    for (site, expected) in [("a", REFUSED), ("b", FOLLOWED), ("c", FOLLOWED)] {
        let query = format!("up{{site='{site}'}}");
        let body = http::get(&varve.url("/api/v1/query"), &[("query", &query)]).body;
        assert!(body.contains(expected), "{site}: {body}");
    }
}

#[test]
fn trace_export_keeps_headers_on_one_server() {
    let (port, dir) = (start_server(), tempfile::tempdir().expect("create a directory"));
    let varve = Varve::new(BINARY, "varve", dir.path())
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://127.0.0.1:{port}"))
        .env("OTEL_EXPORTER_OTLP_HEADERS", "Key=a")
        .env("OTEL_TRACES_SAMPLER", "always_on")
        .env("OTEL_BSP_SCHEDULE_DELAY", "100")
        .started();
    http::get(&varve.url("/api/v1/query"), &[("query", "1")]);
    let problem = wait_for("the failed export is reported", TIMEOUT, || {
        status(&varve)?.problems.into_iter().find(|p| p.summary.contains("cannot export traces"))
    });
    assert!(problem.summary.contains(REFUSED), "{}", problem.summary);
}
