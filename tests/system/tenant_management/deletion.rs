//! Deletes the tenant `team` while `team-2`, whose name starts with the same text, must stay intact.

use std::path::Path;

use serde_json::json;
use varve_testkit::Fault;
use varve_testkit::blocks::sample_blocks;
use varve_tests::files::files;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{compress, send, series};
use varve_tests::varve::{Varve, status};
use varve_wire::prompb::v1::{MetricMetadata, WriteRequest};

use super::{TIMEOUT, call, cli, read_files, recent_time, write};
use crate::BINARY;
use crate::bucket_faults::FaultyBucket;
use crate::cluster::Cluster;

const CONFIG: &str = "
cluster: {partitions: 2}
server: {admin_api: true}
tenants: {poll_interval: 500ms}
distributor: {request_timeout: 4s}
catalog: {max_staleness: 0, max_pin_duration: 4s, deletion_delay: 5s}
";
const RULES: &str = "{name: g, interval: 1s, rules: [{alert: A, expr: vector(1)}]}";
const QUERY: (&str, &str) = ("GET", "/api/v1/query?query=count_over_time(load[1h])");
const PUSH: (&str, &str) = ("PUT", "/metrics/job/backup");

fn write_sample(varve: &Varve, tenant: &str, time: i64) -> u16 {
    write(varve, tenant, vec![series(&[("__name__", "load")], &[(time, 1.0)])])
}

fn write_metadata(varve: &Varve, tenant: &str) -> u16 {
    let family = |n: u32| MetricMetadata {
        metric_family_name: format!("family_{n}"),
        help: "Confidential.".to_owned(),
        ..MetricMetadata::default()
    };
    let request = WriteRequest { metadata: (0..8).map(family).collect(), ..Default::default() };
    send(&varve.write_url(), tenant, compress(&prost::Message::encode_to_vec(&request))).status
}

/// Returns the number of the tenant's metric families that have metadata.
fn families(varve: &Varve, tenant: &str) -> usize {
    wait_for("the cluster serves metadata", TIMEOUT, || {
        let response = call(varve, tenant, ("GET", "/api/v1/metadata"), "").json();
        response["data"].as_object().map(|families| families.len())
    })
}

fn wait_for_state(varve: &Varve, state: &str) {
    wait_for(state, TIMEOUT, || {
        let response = http::get(&varve.url("/api/v1/admin/tenants/team"), &[]).json();
        (response["data"]["tenants"][0]["deletion"]["state"] == state).then_some(())
    });
}

/// Returns the tenant's number of samples, or the status of the failed query.
fn count(varve: &Varve, tenant: &str) -> Result<u64, u16> {
    let response = wait_for("the cluster serves queries", TIMEOUT, || {
        Some(call(varve, tenant, QUERY, "")).filter(|response| response.status != 503)
    });
    let value = response.json()["data"]["result"][0]["value"][1].clone();
    match response.status {
        200 => Ok(value.as_str().map_or(0, |count| count.parse().expect("a count"))),
        status => Err(status),
    }
}

/// Returns whether the bucket has the tenant's blocks, rules, alert state, pushed groups,
/// queried selectors and saved `PrometheusRule` objects.
fn stored(bucket: &Path, tenant: &str) -> [bool; 6] {
    let has_files = |dir: String| !files(&bucket.join(dir)).is_empty();
    let group = format!("\"group\":\"{tenant}\\n");
    let states = read_files(&bucket.join("__varve/rules-state"));
    [
        has_files(format!("{tenant}/blocks")),
        has_files(format!("__varve/rules/{tenant}")),
        states.iter().any(|(_, json)| String::from_utf8_lossy(json).contains(&group)),
        has_files(format!("__varve/push-groups/{tenant}")),
        has_files(format!("__varve/queried/{tenant}")),
        has_files(format!("__varve/kube-rules/{tenant}")),
    ]
}

fn restart(cluster: &mut Cluster) {
    cluster.all.iter_mut().for_each(Varve::kill);
    cluster.start();
}

#[test]
fn deletion_can_be_canceled_and_then_removes_only_its_tenant() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let (bucket, time) = (dir.path().join("bucket"), recent_time());
    let mut cluster = Cluster::of_three(dir.path(), CONFIG).started();
    for tenant in ["team", "team-2"] {
        let varve = &cluster.all[0];
        assert_eq!(write_sample(varve, tenant, time), 204);
        assert_eq!(write_metadata(varve, tenant), 204);
        cluster.ship();
        assert_eq!(write_sample(varve, tenant, time + 1), 204);
        assert_eq!(call(varve, tenant, ("POST", "/config/v1/rules/ns"), RULES).status, 202);
        assert_eq!(call(varve, tenant, PUSH, "size 1\n").status, 200);
        assert_eq!(count(varve, tenant), Ok(2));
        let objects = bucket.join("__varve/kube-rules").join(tenant);
        std::fs::create_dir_all(&objects).expect("create a directory");
        std::fs::write(objects.join("0.json"), "{}").expect("write the saved objects");
    }
    wait_for("all kinds of data are stored", TIMEOUT, || {
        (["team", "team-2"].map(|tenant| stored(&bucket, tenant)) == [[true; 6]; 2]).then_some(())
    });
    let evaluations = r#"varve_tenant_rule_evaluations_total{outcome="ok",tenant="team"}"#;
    wait_for("rule evaluations are counted", TIMEOUT, || {
        cluster.all.iter().any(|varve| varve.metric(evaluations) > 0.0).then_some(())
    });

    // A deletion needs a confirmation and a tenant that exists.
    let [a, b, c] = &cluster.all[..] else { unreachable!() };
    let delete = |tenant: &str, confirm: &str| {
        http::post(
            &a.url(&format!("/api/v1/admin/tenants/{tenant}/delete")),
            &[("confirm", confirm)],
        )
    };
    assert_eq!([delete("team", "team-2").status, delete("tea", "tea").status], [400, 404]);
    assert!(cli(a, &["delete", "team"]).unwrap_err().contains("add --yes"));
    assert_eq!(count(b, "team"), Ok(2));

    // The grace period rejects reads on all nodes, survives a crash and loses nothing.
    cli(a, &["delete", "team", "--yes"]).expect("schedule the deletion");
    assert_eq!(
        [count(b, "team"), count(c, "a|team"), count(c, "team-2")],
        [Err(403), Err(403), Ok(2)]
    );
    assert_eq!(write_sample(b, "team", time + 2), 204);
    restart(&mut cluster);
    let [a, b, c] = &cluster.all[..] else { unreachable!() };
    assert_eq!(count(c, "team"), Err(403));
    cli(b, &["restore", "team"]).expect("cancel the deletion");
    assert_eq!(count(c, "team"), Ok(3));

    // A crash interrupts the purge.
    cli(a, &["delete", "team", "--yes", "--grace-period", "0"]).expect("schedule the deletion");
    wait_for_state(b, "purging");
    assert!(cli(c, &["restore", "team"]).unwrap_err().contains("is being purged"));
    restart(&mut cluster);
    let [a, b, c] = &cluster.all[..] else { unreachable!() };
    assert_eq!((write_sample(a, "team", time + 3), call(b, "team", PUSH, "").status), (403, 403));
    wait_for_state(c, "deleted");
    wait_for("the tenant's objects and metrics are removed", TIMEOUT, || {
        a.try_compact(&[]);
        let is_exported =
            |varve: &Varve| http::get(&varve.url("/metrics"), &[]).body.contains("tenant=\"team\"");
        (stored(&bucket, "team") == [false; 6] && !cluster.all.iter().any(is_exported))
            .then_some(())
    });
    assert_eq!((stored(&bucket, "team-2"), count(b, "team-2")), ([true; 6], Ok(2)));

    // The restored name is an empty tenant, and the missing blocks are not reported as lost.
    cli(c, &["restore", "team"]).expect("restore the name");
    restart(&mut cluster);
    let [a, b, c] = &cluster.all[..] else { unreachable!() };
    assert_eq!(count(a, "team"), Ok(0));
    let names = call(b, "team", ("GET", "/api/v1/label/__name__/values"), "").json();
    assert_eq!(names["data"], json!([]), "{names}");
    assert_eq!([families(a, "team"), families(a, "team-2")], [0, 8]);
    assert_eq!(call(c, "team", ("GET", "/config/v1/rules"), "").status, 404);
    assert_eq!((write_sample(c, "team", time + 4), count(a, "team")), (204, Ok(1)));
    cluster.settle();
    assert_eq!(status(a).expect("the cluster status").problems, []);
}

#[test]
fn data_that_arrives_after_the_purge_does_not_return_with_the_name() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let bucket = dir.path().join("bucket");
    let url = format!("file://{}", bucket.display());
    let config = |poll_interval: &str| CONFIG.replace("500ms", poll_interval);
    let reconfigure = |mut varve: Varve, poll_interval: &str| {
        varve.kill();
        varve.config(&config(poll_interval)).started()
    };
    let assert_restore_purges = |varve: &Varve| {
        let error = cli(varve, &["restore", "team"]).expect_err("the tenant has data");
        assert!(error.contains("is being purged again"), "{error}");
    };
    let varve = Varve::new(BINARY, "varve", dir.path()).bucket(&url);
    let varve = varve.config(&config("200ms")).started();
    assert_eq!(write_sample(&varve, "team", recent_time()), 204);
    cli(&varve, &["delete", "team", "--yes", "--grace-period", "0"]).expect("delete the tenant");
    wait_for_state(&varve, "deleted");

    // A node that does not know the deletion accepts a sample.
    let (records, hidden) = (bucket.join("__varve/tenant-deletions"), dir.path().join("hidden"));
    std::fs::rename(&records, &hidden).expect("hide the records");
    let varve = reconfigure(varve, "1h");
    assert_eq!(write_sample(&varve, "team", recent_time() + 1), 204);
    std::fs::rename(&hidden, &records).expect("move the records back");
    assert_restore_purges(&varve);
    let varve = reconfigure(varve, "200ms");
    wait_for_state(&varve, "deleted");

    // An import is refused. An import that does not know the deletion adds blocks.
    let blocks = sample_blocks();
    let block = blocks.iter().find(|block| block.kind == "deletions").expect("find the block");
    let mut import = crate::tools(dir.path());
    import.args(["import", "--restore-deleted", "--tenant", "team", "--bucket-url", &url]);
    let output = import.arg(block.path.parent().expect("a parent")).output().expect("run varve");
    let is_refused = String::from_utf8_lossy(&output.stdout).contains("tenant team was deleted");
    assert!(is_refused && !output.status.success(), "{output:?}");
    std::fs::rename(&records, &hidden).expect("hide the records");
    let output = import.output().expect("run varve");
    assert!(output.status.success(), "{output:?}");
    std::fs::rename(&hidden, &records).expect("move the records back");
    assert_restore_purges(&varve);
    wait_for_state(&varve, "deleted");

    cli(&varve, &["restore", "team"]).expect("restore the name");
    let names = call(&varve, "team", ("GET", "/api/v1/label/__name__/values"), "").json();
    assert_eq!(names["data"], json!([]), "{names}");
}

#[test]
fn deletion_is_enforced_after_a_restart_without_the_bucket() {
    let (dir, bucket) = (tempfile::tempdir().expect("create a directory"), FaultyBucket::start());
    let config = format!("{}server: {{admin_api: true}}", bucket.config(""));
    let mut first = Varve::new(BINARY, "first", dir.path()).config(&config).started();
    let second = Varve::new(BINARY, "second", dir.path()).roles("querier");
    let mut second = second.config(&config).started();
    assert_eq!(write_sample(&first, "team", recent_time()), 204);
    second.kill();
    cli(&first, &["delete", "team", "--yes"]).expect("schedule the deletion");
    first.kill();

    bucket.proxy.set_rule(|_| Fault::Status(503));
    first.start();
    assert_eq!(count(&first, "team"), Err(403));
    // The second node was down during the deletion, so only the first node has a copy.
    second.launch();
    wait_for("the second node enforces the deletion", TIMEOUT, || {
        (call(&second, "team", QUERY, "").status == 403).then_some(())
    });
}

#[test]
fn purge_wipes_the_caches_in_memory_and_on_disk() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = format!("{CONFIG}store_gateway: {{cache: {{disk_size: 16MiB}}}}");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    assert_eq!(write_sample(&varve, "team", recent_time()), 204);
    varve.ship();
    assert_eq!(count(&varve, "team"), Ok(1));
    let cached = || {
        let [blocks, catalog] =
            ["cache", "catalog"].map(|dir| read_files(&varve.data_dir().join(dir)));
        [
            blocks.iter().any(|(_, content)| content.windows(12).any(|key| key == b"team/blocks/")),
            catalog.iter().any(|(name, _)| name == "team.json.zst"),
            varve.metric("varve_store_gateway_reader_cache_bytes") > 0.0,
        ]
    };
    wait_for("the caches are filled", TIMEOUT, || (cached() == [true; 3]).then_some(()));
    cli(&varve, &["delete", "team", "--yes", "--grace-period", "0"]).expect("delete the tenant");
    wait_for("the caches are wiped", TIMEOUT, || (cached() == [false; 3]).then_some(()));
}
