//! Tests that this build reads the bucket and data directory of every release. `make fixture` adds
//! the current release to `tests/fixtures/releases`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use regex::bytes::Regex;
use serde_json::Value;
use varve_model::format::{Data, NEWEST};
use varve_runtime::{Clock, SystemClock};
use varve_tests::client::Client;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::fixture_input::{assert_all_days, delete_samples, write_day};
use super::stored_versions::stored_versions;
use super::{TIMEOUT, assert_success, post, read_tree, schedule_deletion};
use crate::BINARY;

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/releases");
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The file that records when the fixture's alert became active.
const ACTIVE_AT: &str = "alert-active-at";
const RULES_ROUTE: &str = "/prometheus/config/v1/rules/fixture";
const RULE_GROUP: &str = "{name: g, interval: 1s, rules: [{alert: Always, expr: vector(1)}]}";
/// The roles that leave existing blocks unchanged.
const WITHOUT_COMPACTOR: &str = "distributor,ingester,querier,store-gateway,ruler";

/// The periods of 100 years make shipping, erasing and accepting samples independent of the date.
const CONFIG: &str = "
server: {admin_api: true}
cluster: {partitions: 1, node_name: fixture}
ingester: {cut_delay: 100y, shipped_retention: 0, wal_segment_size: 32KiB}
compactor: {erase_delay: 100y}
catalog: {max_staleness: 0}
querier: {features: [promql-experimental-functions, use-start-timestamps]}
ruler: {catch_up_window: 5s}
limits: {inline: {defaults: {out_of_order_window: 100y, rollups_after: 1d, rollups_5m_min_samples: 0}}}
";

type Files = BTreeMap<PathBuf, Vec<u8>>;

fn server(dir: &Path, roles: &str) -> Varve {
    Varve::new(BINARY, "varve", dir).config(CONFIG).roles(roles)
}

fn get(varve: &Varve, tenant: &str, path: &str, params: &[(&str, &str)]) -> Response {
    Client::new(tenant, TIMEOUT).get(&varve.url(path), params)
}

/// Waits until the alert fires, and returns the time at which it became active.
fn alert_active_at(varve: &Varve) -> String {
    wait_for("the alert fires", TIMEOUT, || {
        let response = get(varve, "rules", "/api/v1/alerts", &[]).json();
        let alert = &response["data"]["alerts"][0];
        alert["activeAt"].as_str().filter(|_| alert["state"] == "firing").map(str::to_owned)
    })
}

fn write_tree(dir: &Path, files: &Files) {
    for (name, bytes) in files {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().expect("a file has a parent"))
            .expect("create a directory");
        fs::write(path, bytes).expect("write a file");
    }
}

/// Returns the data directory of a killed server, which includes the bucket. Days 0 and 1 are
/// compacted, day 2 is shipped, day 3 is sealed, and day 4 is only in the WAL.
fn generate() -> Files {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = server(dir.path(), "all").started();
    write_day(&varve, 0);
    write_day(&varve, 1);
    varve.ship();
    varve.compact(&[]);
    write_day(&varve, 2);
    varve.ship();
    delete_samples(&varve);
    write_day(&varve, 3);
    assert_success(&post(&varve, "rules", RULES_ROUTE, RULE_GROUP));
    for tenant in ["jobs", "leaving"] {
        assert_success(&post(&varve, tenant, "/metrics/job/backup", "pushed 42\n"));
    }
    assert_success(&schedule_deletion(&varve, "leaving"));
    let active_at = alert_active_at(&varve);
    varve.terminate();

    seal(dir.path());
    let mut varve = server(dir.path(), "distributor,ingester").started();
    write_day(&varve, 4);
    varve.kill();
    let stored = stored_versions(&varve.data_dir());
    for data in Data::ALL {
        assert!(stored.contains(&(data, data.newest_version())), "the fixture lacks {data:?}");
    }
    let mut files = read_tree(&varve.data_dir());
    remove_machine_details(&mut files, dir.path());
    files.insert(ACTIVE_AT.into(), active_at.into_bytes());
    files
}

/// Runs an ingester until it has sealed all samples in its WAL.
fn seal(dir: &Path) {
    let config = CONFIG.replace("ingester: {", "ingester: {seal_interval: 100ms, ");
    let mut varve = server(dir, "ingester").config(&config);
    let partitions = varve.data_dir().join("ingester/partitions");
    let manifest = || read_tree(&partitions).into_iter().find(|file| file.0.ends_with("manifest"));
    let before = manifest();
    varve.start();
    wait_for("the samples are sealed", TIMEOUT, || (manifest() != before).then_some(()));
    varve.terminate();
}

/// Removes the cached catalogs, which contain the bucket's path, and zeroes the cluster secret.
fn remove_machine_details(files: &mut Files, dir: &Path) {
    files.retain(|path, _| !path.starts_with("catalog"));
    let secret = Regex::new(r#""secret":"[0-9a-f]{64}""#).expect("valid regex");
    let zeros = format!(r#""secret":"{:064}""#, 0);
    for (path, bytes) in files {
        *bytes = secret.replace(bytes, zeros.as_bytes()).into_owned();
        let has_path = String::from_utf8_lossy(bytes).contains(&*dir.to_string_lossy());
        assert!(!has_path, "{} contains a path of this machine", path.display());
    }
}

/// Returns the files as if the ruler had just saved its alerts, which it discards after an hour.
fn with_recent_alerts(files: &Files) -> Files {
    // Release 0.1.0 stores only the time of the last evaluation.
    let pattern = r#"^(\{"saved_ms":|\{"group":"[^"]*","evaluated_ms":)\d+(,.*"active_ms")"#;
    let saved = Regex::new(pattern).expect("valid regex");
    let now = format!("${{1}}{}${{2}}", SystemClock.now_ms());
    let update = |bytes: &[u8]| saved.replace(bytes, now.as_bytes()).into_owned();
    files.iter().map(|(path, bytes)| (path.clone(), update(bytes))).collect()
}

/// Asserts that a server returns the fixture's content, also after it has rewritten the content.
fn assert_readable(files: &Files) {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = server(dir.path(), WITHOUT_COMPACTOR);
    write_tree(&varve.data_dir(), &with_recent_alerts(files));
    let started = SystemClock.now_ms() as f64 / 1000.0;
    varve.start();
    wait_for("the cluster format rises", TIMEOUT, || {
        (varve.metric("varve_cluster_format") == f64::from(NEWEST)).then_some(())
    });
    assert_all_days(&varve);
    assert_eq!(alert_active_at(&varve).as_bytes(), files[Path::new(ACTIVE_AT)]);
    assert!(get(&varve, "rules", RULES_ROUTE, &[]).body.contains("vector(1)"));
    assert_eq!(get(&varve, "leaving", "/api/v1/labels", &[]).status, 403);
    let rewritten = format!("pushed{{job='backup'}} == 42 and timestamp(pushed) >= {started}");
    wait_for("the pushed group is written again", TIMEOUT, || {
        let response = get(&varve, "jobs", "/api/v1/query", &[("query", &rewritten)]);
        (response.json()["data"]["result"][0] != Value::Null).then_some(())
    });
    varve.ship();
    varve.terminate();

    let varve = server(dir.path(), "all").started();
    assert_success(&http::post(&varve.url("/api/v1/admin/tsdb/clean_tombstones"), &[]));
    varve.compact(&[]);
    assert_all_days(&varve);
}

#[test]
fn fixtures_of_all_releases_are_readable() {
    let has_current = Path::new(RELEASES).join(VERSION).exists();
    assert!(has_current, "release {VERSION} has no fixture: run `make fixture`");
    for release in fs::read_dir(RELEASES).expect("list the releases") {
        let path = release.expect("list the releases").path();
        println!("reading {}", path.display());
        assert_readable(&read_tree(&path));
    }
}

/// Also saves the fixture if `VARVE_SAVE_FIXTURE` is set.
#[test]
#[ignore = "long tier"]
fn new_fixture_is_readable() {
    let files = generate();
    assert_readable(&files);
    if std::env::var_os("VARVE_SAVE_FIXTURE").is_some() {
        let path = Path::new(RELEASES).join(VERSION);
        assert!(!path.exists(), "{VERSION} has a fixture; delete it only if it is unreleased");
        write_tree(&path, &files);
    }
}
