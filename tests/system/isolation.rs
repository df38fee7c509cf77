//! Tests that a tenant depends only on its own partitions and cannot act on the cluster.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use varve_tests::client::Client;
use varve_tests::files::{files, read_without_holes};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::{Varve, status};

use crate::BINARY;
use crate::cluster::Cluster;
use crate::tenants::{
    SERIES, TENANTS, TIMEOUT, assert_sample_count, count, tenants, try_write, write,
};

#[test]
fn partition_without_a_leader_blocks_only_its_own_tenants() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "cluster: {partitions: 12, replication_factor: 1}\n\
                  distributor: {request_timeout: 2s}";
    let mut cluster = Cluster::of_three(dir.path(), config).started();
    write(&cluster.all[0], 0);
    let nodes = wait_for("a node reports its data", TIMEOUT, || {
        status(&cluster.all[0]).filter(|s| s.nodes.iter().any(|n| !n.stored_partitions.is_empty()))
    });
    let busiest = nodes.nodes.iter().max_by_key(|node| node.stored_partitions.len());
    let is_busiest = |varve: &Varve| status(varve).map(|s| s.node) == busiest.map(|n| n.node);
    let down = cluster.all.iter().position(is_busiest).expect("find the node");
    cluster.all[down].kill();

    let varve = &cluster.all[(down + 1) % 3];
    let is_available = |tenant: String| {
        let is_writable = try_write(varve, &tenant, 1).status == 204;
        match is_writable {
            true => assert_eq!(wait_for(&tenant, TIMEOUT, || count(varve, &tenant)), 2 * SERIES),
            false => assert_eq!(count(varve, &tenant), None, "{tenant}"),
        }
        is_writable
    };
    let available = std::thread::scope(|scope| {
        let checks: Vec<_> = tenants().map(|t| scope.spawn(|| is_available(t))).collect();
        checks.into_iter().map(|check| usize::from(check.join().expect("check a tenant"))).sum()
    });
    assert!((1..TENANTS).contains(&available), "{available} tenants are available");
}

#[test]
fn lowering_the_partition_limit_hides_no_samples() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = |partitions: u32| {
        format!(
            "cluster: {{partitions: 12}}\ningester: {{ship_check_interval: 1h}}\n\
             limits: {{inline: {{defaults: {{partitions: {partitions}}}}}}}"
        )
    };
    let mut cluster = Cluster::of_three(dir.path(), &config(6)).started();
    write(&cluster.all[0], 0);
    cluster.all.iter_mut().for_each(Varve::kill);
    cluster.all = cluster.all.into_iter().map(|varve| varve.config(&config(1))).collect();
    cluster.start();
    write(&cluster.all[1], 1);
    for varve in &cluster.all {
        assert_sample_count(varve, 2);
    }
}

#[test]
fn cluster_routes_are_not_served_under_a_prefix() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let client = Client::new("a", Duration::from_secs(30));
    for prefix in ["/prometheus", "/tenant/a", "/tenant/a/prometheus"] {
        for path in ["/config", "/metrics", "/api/v1/admin/cluster"] {
            let response = client.get(&varve.url(&format!("{prefix}{path}")), &[]);
            assert_eq!(response.status, 404, "GET {prefix}{path}");
        }
        for path in [
            "ship",
            "cluster/drain",
            "cluster/forget",
            "cluster/acknowledge_loss",
            "cluster/replication",
        ] {
            let url = varve.url(&format!("{prefix}/api/v1/admin/{path}"));
            let response = client.post_form(&url, &[("node", "1"), ("factor", "2")]);
            assert!(response.body.contains("no such route"), "{url}: {}", response.body);
        }
    }
    assert_eq!(http::get(&varve.url("/metrics"), &[]).status, 200);
}

/// Returns the files under `dir` that contain `text`.
fn files_with(dir: &Path, text: &str) -> Vec<PathBuf> {
    let has_text = |path: &PathBuf| {
        let content = read_without_holes(path).expect("read a file");
        String::from_utf8_lossy(&content).contains(text)
    };
    files(dir).into_iter().filter(has_text).collect()
}

#[test]
fn other_users_cannot_read_the_cluster_secret() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    let (file, bucket) = (varve.data_dir().join("cluster.json"), varve.data_dir().join("bucket"));
    let saved = fs::read(&file).expect("read cluster.json");
    let saved: serde_json::Value = serde_json::from_slice(&saved).expect("valid JSON");
    let secret = saved["table"]["secret"].as_str().expect("the table has a secret");
    let mode = |path: &Path| fs::metadata(path).expect("read the metadata").permissions().mode();
    assert_eq!(mode(&file) & 0o077, 0);

    // The second round finds the permissions of release 0.1.0, or of a careless copy.
    for _ in 0..2 {
        varve.terminate();
        let mut paths = files_with(dir.path(), secret);
        assert!(paths.len() > 1, "{paths:?}");
        paths.extend([bucket.join("__varve/cluster"), bucket.join("~scratch")]);
        for path in paths {
            assert_eq!(mode(&path) & 0o007, 0, "{}", path.display());
            fs::set_permissions(&path, Permissions::from_mode(0o755)).expect("set the permissions");
        }
        varve.start();
    }
}
