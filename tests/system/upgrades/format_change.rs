//! Tests upgrades and rollbacks across a change of the cluster format.
//!
//! The failpoint `next-release` turns the binary into a later release. That release supports
//! [`TEST`], a format in which the current release can read no data.

use std::path::Path;
use std::process::{Command, Output};

use varve_model::format::{Data, NEWEST, TEST};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::seed::seed;
use varve_tests::varve::{Varve, status};

use super::stored_versions::stored_versions;
use super::{TIMEOUT, post, read_tree, schedule_deletion};
use crate::BINARY;
use crate::cluster::Cluster;
use crate::workload::{self, Urls, Workload};

const NEXT_RELEASE: &str = "next-release=return";
const NEEDS_NEWER_BUILD: &str = "run a newer build";

#[derive(Clone, Copy, PartialEq)]
enum Build {
    Old,
    New,
    /// The new build, with `cluster.max_format` set to the old format.
    Capped,
}

fn config(max_format: u32) -> String {
    format!(
        "server: {{admin_api: true}}\ncluster: {{partitions: 3, max_format: {max_format}}}{}",
        workload::CONFIG.replace("256KiB", "32KiB").replace("timeout: 500ms", "timeout: 5s")
    )
}

/// Stops the process, and selects the build for its next start.
fn install(varve: &mut Varve, build: Build) {
    varve.terminate();
    varve.set_env("VARVE_FAILPOINTS", if build == Build::Old { "" } else { NEXT_RELEASE });
    varve.set_config(&config(if build == Build::Capped { NEWEST } else { 0 }));
}

fn wait_for_format(varve: &Varve, format: u32) {
    wait_for("the node has the format", TIMEOUT, || {
        let is_active = varve.metric("varve_cluster_format") == f64::from(format);
        (is_active && status(varve)?.format == format).then_some(())
    });
}

/// Waits until `dir` has every kind of data in `format`, and asserts that no data is newer.
/// `varve` writes the kinds that the workload does not write.
fn assert_written_format(varve: &Varve, dir: &Path, format: u32) {
    wait_for_format(varve, format);
    wait_for("the push succeeds", TIMEOUT, || {
        (post(varve, "jobs", "/metrics/job/a", "a 1\n").status == 200).then_some(())
    });
    wait_for("the deletion is scheduled", TIMEOUT, || {
        (schedule_deletion(varve, "jobs").status / 100 == 2).then_some(())
    });
    let mut found = Vec::new();
    for data in Data::ALL {
        let expected = (data, data.version_in(format));
        wait_for(&format!("{expected:?} is stored"), TIMEOUT, || {
            if !found.contains(&expected) {
                found.extend(stored_versions(dir));
            }
            let is_early = format < TEST && found.contains(&(data, data.version_in(TEST)));
            assert!(!is_early, "{data:?} is newer than format {format}");
            found.contains(&expected).then_some(())
        });
    }
}

/// Asserts that `build` exits with `message`, and changes none of the ingester's files.
fn assert_refused(varve: &mut Varve, build: Build, message: &str) {
    install(varve, build);
    let ingester = varve.data_dir().join("ingester");
    let before = read_tree(&ingester);
    varve.launch();
    let exit = wait_for("the process exits", TIMEOUT, || varve.process().status());
    let output = varve.process().output();
    let error = output.lines().rfind(|line| line.starts_with("varve: ")).unwrap_or_default();
    assert!(!exit.success() && error.contains(message), "{output}");
    assert!(read_tree(&ingester) == before, "the refused process has changed files");
    varve.wait_for_exit();
}

#[test]
fn rolling_upgrade_and_rollback_lose_no_samples() {
    let seed = seed("rolling_upgrade_and_rollback_lose_no_samples");
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::of_three(dir.path(), &config(0)).started();
    // Writes go to the first node that is upgraded, and queries to the last.
    let (first, last) = (&cluster.all[0], &cluster.all[2]);
    let urls = Urls {
        write: first.write_url(),
        read: last.url(""),
        ship: first.url("/api/v1/admin/ship"),
    };
    let (workload, threads) = Workload::start(urls, seed);
    let roll = |nodes: &mut [Varve], build| {
        for varve in nodes {
            install(varve, build);
            varve.start();
            workload.wait_for_progress(&threads);
        }
    };

    roll(&mut cluster.all[..2], Build::New);
    assert_written_format(&cluster.all[0], dir.path(), NEWEST);
    roll(&mut cluster.all[2..], Build::Capped);
    let capped = status(&cluster.all[2]).expect("get the cluster status").node;
    wait_for("the status names the capped node", TIMEOUT, || {
        let text = cluster.all[0].cluster(&["status"]).ok()?;
        text.contains(&format!("cluster.max_format: node {capped} ")).then_some(())
    });

    roll(&mut cluster.all, Build::Old);
    assert_written_format(&cluster.all[0], dir.path(), NEWEST);

    roll(&mut cluster.all, Build::New);
    cluster.all.iter().for_each(|varve| wait_for_format(varve, TEST));
    assert_written_format(&cluster.all[0], dir.path(), TEST);
    assert_refused(&mut cluster.all[1], Build::Old, NEEDS_NEWER_BUILD);
    roll(&mut cluster.all[1..2], Build::New);

    workload.finish(threads);
    workload.compare("upgraded");
    for varve in &cluster.all {
        assert!(read_tree(&varve.data_dir().join("ingester/quarantine")).is_empty());
    }
}

#[test]
fn old_build_is_refused_even_if_its_node_has_missed_the_raise() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::of_three(dir.path(), &config(0));
    cluster.all.iter_mut().for_each(|varve| install(varve, Build::New));
    let [first, second, joining] = &mut cluster.all[..] else { panic!("expected three nodes") };
    first.start();
    second.start();
    assert_refused(joining, Build::Old, NEEDS_NEWER_BUILD);
    assert_refused(joining, Build::Capped, "cluster.max_format");
    assert_eq!(status(first).expect("get the cluster status").nodes.len(), 2);

    first.kill();
    second.kill();
    assert_refused(second, Build::Capped, "cluster.max_format");
    // A node can receive new data and stop before it has saved the table with the new format.
    let path = second.data_dir().join("cluster.json");
    let saved = std::fs::read(&path).expect("read the saved table");
    let mut saved: serde_json::Value = serde_json::from_slice(&saved).expect("parse the table");
    saved["table"]["format"] = NEWEST.into();
    std::fs::write(&path, saved.to_string()).expect("write the saved table");
    assert_refused(second, Build::Old, NEEDS_NEWER_BUILD);
}

/// Copies the first hour of the tenant `anonymous` to `tenant`.
fn import(varve: &Varve, tenant: &str, failpoints: &str) -> Output {
    let mut command = Command::new(BINARY);
    command.args([
        "tools",
        "import",
        &varve.url(""),
        "--start",
        "0",
        "--end",
        "1970-01-01T01:00:00Z",
    ]);
    command.args(["--tenant", tenant, "--data-dir"]).arg(varve.data_dir());
    command.env("VARVE_FAILPOINTS", failpoints).output().expect("run the import")
}

#[test]
fn import_writes_the_cluster_format() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config(0)).started();
    let samples = body(vec![series(&[("__name__", "up")], &[(60_000, 1.0)])]);
    wait_for("the write succeeds", TIMEOUT, || {
        (send(&varve.write_url(), "anonymous", samples.clone()).status == 204).then_some(())
    });
    let bucket = varve.data_dir().join("bucket");
    for (build, format, tenant) in [(Build::Capped, NEWEST, "before"), (Build::New, TEST, "after")]
    {
        install(&mut varve, build);
        varve.start();
        wait_for_format(&varve, format);
        let output = import(&varve, tenant, NEXT_RELEASE);
        assert!(output.status.success(), "{output:?}");
        let mut found = stored_versions(&bucket.join(tenant));
        found.dedup();
        assert_eq!(found, [Data::Block, Data::Catalog].map(|data| (data, data.version_in(format))));
    }
    let output = import(&varve, "refused", "");
    assert!(String::from_utf8_lossy(&output.stderr).contains(NEEDS_NEWER_BUILD), "{output:?}");
    assert!(!bucket.join("refused").exists());
}
