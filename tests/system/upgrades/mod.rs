//! Tests upgrades, rollbacks, and the data that earlier releases have written.

mod fixture_input;
mod fixtures;
mod format_change;
mod rolling;
mod stored_versions;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use varve_tests::http::{self, Response};
use varve_tests::varve::Varve;

const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns the content of all files below `dir` by relative path. Skips files that a running server
/// deletes in the meantime, and the disk cache, whose sparse files span gigabytes.
fn read_tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name() != "cache") {
        let (path, name) = (entry.path(), PathBuf::from(entry.file_name()));
        files.extend(read_tree(&path).into_iter().map(|(rest, bytes)| (name.join(rest), bytes)));
        files.extend(std::fs::read(path).map(|bytes| (name, bytes)));
    }
    files
}

/// Sends a POST request with a text body on behalf of `tenant`.
fn post(varve: &Varve, tenant: &str, path: &str, body: &'static str) -> Response {
    http::send(http::client().post(varve.url(path)).header("X-Scope-OrgID", tenant).body(body))
}

/// Schedules the deletion of `tenant` for the distant future.
fn schedule_deletion(varve: &Varve, tenant: &str) -> Response {
    let url = varve.url(&format!("/api/v1/admin/tenants/{tenant}/delete"));
    http::post(&url, &[("confirm", tenant), ("grace_period", "100y")])
}

#[track_caller]
fn assert_success(response: &Response) {
    assert_eq!(response.status / 100, 2, "{}", response.body);
}
