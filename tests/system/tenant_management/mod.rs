//! Tests the creation of tenants, their usage and their deletion.

mod creation;
mod deletion;
mod offboarding;
mod usage;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_tests::files::files;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send};
use varve_tests::varve::Varve;
use varve_wire::prompb::v1::TimeSeries;

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a time just after the start of the previous minute, in milliseconds.
fn recent_time() -> i64 {
    (SystemClock.now_ms() / 60_000 - 1) * 60_000 + 1
}

/// Sends a write request until it does not fail with 503, and returns its status.
fn write(varve: &Varve, tenant: &str, series: Vec<TimeSeries>) -> u16 {
    let body = body(series);
    wait_for("the cluster accepts writes", TIMEOUT, || {
        Some(send(&varve.write_url(), tenant, body.clone()).status).filter(|status| *status != 503)
    })
}

fn call(varve: &Varve, tenant: &str, (method, path): (&str, &str), body: &str) -> Response {
    let request = http::client().request(method.parse().expect("a method"), varve.url(path));
    http::send(request.header("X-Scope-OrgID", tenant).body(body.to_owned()))
}

/// Runs `varve tenants <args>`. Returns standard output on success and standard error on failure.
fn cli(varve: &Varve, args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(BINARY);
    let out = command.arg("tenants").args(args).args(["--url", &varve.url("")]).output();
    let out = out.expect("run varve");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if out.status.success() { Ok(text(&out.stdout)) } else { Err(text(&out.stderr)) }
}

/// Returns the name and content of each file under `dir`. Skips files that a running server deletes
/// in the meantime.
fn read_files(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let read = |path: &PathBuf| {
        Some((path.file_name()?.to_string_lossy().into_owned(), std::fs::read(path).ok()?))
    };
    files(dir).iter().filter_map(read).collect()
}
