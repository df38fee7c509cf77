//! Tests object storage settings that come only from environment variables, such as plain HTTP
//! endpoints, proxies and access keys.
//!
//! Also tests that the log, a metric and `/-/ready` report the error while a bucket is unavailable.

use std::path::Path;
use std::time::Duration;

use varve_testkit::{FakeGcs, Proxy, servers};
use varve_tests::http;
use varve_tests::process::{free_port, wait_for};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::storage_failures::ProxiedBucket;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Writes a sample and ships it to a bucket whose options come only from `env`.
fn assert_ships(name: &str, url: &str, env: &[(&str, &str)]) {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).bucket(url);
    let varve = env.iter().fold(varve, |varve, (key, value)| varve.env(key, value)).started();
    let sample = series(&[("__name__", "up")], &[(1_700_000_000_000, 1.0)]);
    assert_eq!(send(&varve.write_url(), "t", body(vec![sample])).status, 204, "{name}");
    assert_eq!(varve.ship().len(), 1, "{name}");
    let ready = http::get(&varve.url("/-/ready"), &[]);
    assert_eq!((ready.status, ready.body.as_str()), (200, "Varve is ready.\n"), "{name}");
}

const KEYS: [(&str, &str); 3] =
    [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test"), ("AWS_REGION", "us-east-1")];

#[test]
fn s3_is_configured_from_the_environment() {
    let Some(server) = servers::moto("cluster") else { return };
    let server = server.expect("start moto");
    let url = server.url();
    assert_ships(
        "endpoint",
        "s3://cluster/a",
        &[&KEYS[..], &[("AWS_ENDPOINT_URL", &url)]].concat(),
    );
    // The endpoint's address is unreachable, so requests can succeed only through the proxy.
    let address = url.trim_start_matches("http://").parse().expect("parse the address");
    let proxy = Proxy::start(address).expect("start the proxy").url();
    let by_proxy = [("AWS_ENDPOINT", "http://192.0.2.1:9000"), ("AWS_PROXY_URL", &proxy)];
    assert_ships("proxy", "s3://cluster/b", &[&KEYS[..], &by_proxy].concat());
}

#[test]
fn azure_is_configured_from_the_environment() {
    let Some(server) = servers::azurite("cluster") else { return };
    let server = server.expect("start azurite");
    let endpoint = format!("{}/{}", server.url(), servers::AZURITE_ACCOUNT);
    let env = [
        ("AZURE_STORAGE_ACCOUNT_NAME", servers::AZURITE_ACCOUNT),
        ("AZURE_STORAGE_ACCOUNT_KEY", servers::AZURITE_KEY),
        ("AZURE_STORAGE_ENDPOINT", &endpoint),
    ];
    assert_ships("azure", "az://cluster/a", &env);
}

#[test]
fn gcs_is_configured_from_the_environment() {
    let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
    let server = runtime.block_on(FakeGcs::start()).expect("start the fake GCS server");
    assert_ships(
        "gcs",
        "gs://cluster/a",
        &[("GOOGLE_SERVICE_ACCOUNT_KEY", &server.service_account_key())],
    );
}

/// Waits until `/-/ready` returns `status` with `message`. Then checks that the metric and the log
/// also report the bucket error.
fn assert_bucket_error_reported(varve: &mut Varve, name: &str, status: u16, message: &str) {
    wait_for(name, WAIT_TIMEOUT, || {
        let ready = http::get(&varve.url("/-/ready"), &[]);
        assert!([0, status].contains(&ready.status), "{name}: {} {}", ready.status, ready.body);
        (ready.status == status && ready.body.contains(message)).then_some(())
    });
    let metrics = http::get(&varve.url("/metrics"), &[]).body;
    assert!(metrics.lines().any(|line| line == "varve_bucket_up 0"), "{name}: {metrics}");
    wait_for(name, WAIT_TIMEOUT, || {
        let output = varve.process().output();
        let warned = output.lines().any(|l| l.contains("WARN") && l.contains(message));
        warned.then_some(())
    });
}

/// Launches a process with an S3 bucket, without waiting for it to become ready.
fn launch_on_s3(dir: &Path, url: &str, endpoint: &str) -> Varve {
    let varve = Varve::new(BINARY, "varve", dir).bucket(url);
    let varve = KEYS.iter().fold(varve, |varve, (key, value)| varve.env(key, value));
    let mut varve = varve.env("AWS_ENDPOINT_URL", endpoint);
    varve.launch();
    varve
}

#[test]
fn unavailable_bucket_is_reported_by_a_new_process() {
    let dir = tempfile::tempdir().expect("create a directory");
    // A new process cannot become ready, because it needs the bucket to find its cluster.
    let closed_endpoint = format!("http://127.0.0.1:{}", free_port());
    let mut varve = launch_on_s3(dir.path(), "s3://cluster", &closed_endpoint);
    assert_bucket_error_reported(&mut varve, "endpoint is down", 503, "Connection refused");
    // No cluster exists yet, so the status must not suggest starting or forgetting nodes.
    let status = varve.cluster(&["status"]).expect("get the cluster status");
    assert!(
        status.contains("! this process is not in the cluster yet: failed to access the bucket: "),
        "{status}"
    );
    assert!(status.contains("fix: check that the bucket exists"), "{status}");
    assert!(!status.contains("forget") && !status.contains("node"), "{status}");
}

#[test]
fn missing_s3_bucket_is_reported_until_it_is_created() {
    let Some(server) = servers::moto("cluster") else { return };
    let dir = tempfile::tempdir().expect("create a directory");
    let server = server.expect("start moto");
    let mut varve = launch_on_s3(dir.path(), "s3://other", &server.url());
    assert_bucket_error_reported(&mut varve, "bucket does not exist", 503, "NoSuchBucket");
    // Create the bucket.
    let created = http::send(http::client().put(format!("{}/other", server.url())));
    assert_eq!(created.status, 200, "{}", created.body);
    varve.wait_until_ready();
    let sample = series(&[("__name__", "up")], &[(1_700_000_000_000, 1.0)]);
    assert_eq!(send(&varve.write_url(), "t", body(vec![sample])).status, 204);
    assert_eq!(varve.ship().len(), 1);
    let ready = http::get(&varve.url("/-/ready"), &[]).body;
    assert_eq!(ready, "Varve is ready.\n");
}

#[test]
fn process_that_has_joined_its_cluster_becomes_ready_without_the_bucket() {
    let dir = tempfile::tempdir().expect("create a directory");
    let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
    let server = runtime.block_on(FakeGcs::start()).expect("start the fake GCS server");
    let varve = Varve::new(BINARY, "varve", dir.path()).bucket("gs://other");
    let mut varve =
        varve.env("GOOGLE_SERVICE_ACCOUNT_KEY", &server.service_account_key()).started();
    let sample = series(&[("__name__", "up")], &[(1_700_000_000_000, 1.0)]);
    assert_eq!(send(&varve.write_url(), "t", body(vec![sample])).status, 204);
    assert_eq!(varve.ship().len(), 1);
    varve.kill();
    drop((server, runtime));
    varve.start();
    assert_bucket_error_reported(&mut varve, "server stopped", 200, "Connection refused");
    let status = varve.cluster(&["status"]).expect("get the cluster status");
    assert!(status.contains("! bucket gs://other is unavailable"), "{status}");
}

#[test]
#[ignore = "long tier"]
fn read_only_bucket_is_reported_as_one_problem() {
    let (dir, fake) = (tempfile::tempdir().expect("create a directory"), ProxiedBucket::start());
    let new =
        |(name, roles)| Varve::new(BINARY, name, dir.path()).roles(roles).config(&fake.bucket);
    let writer_roles = "ingester,compactor,store-gateway";
    let mut all = [("a", writer_roles), ("b", writer_roles), ("c", "distributor,querier")].map(new);
    all.iter_mut().for_each(Varve::launch);
    all.iter_mut().for_each(Varve::wait_until_ready);
    // A pending change of the cluster table would fail too, and replace the expected error.
    wait_for("both ingesters host partitions", WAIT_TIMEOUT, || {
        let status = varve_tests::varve::status(&all[2])?;
        let hosts = status.nodes.iter().filter(|node| !node.partitions.is_empty());
        (hosts.count() == 2 && status.moving == 0).then_some(())
    });
    let status = || all[2].cluster(&["status"]).unwrap_or_default();
    let reports_bucket = || status().contains("gs://away");
    wait_for("no bucket problem is reported", WAIT_TIMEOUT, || (!reports_bucket()).then_some(()));

    fake.server.set_read_only(true);
    let detection_timeout = Duration::from_secs(100);
    let bucket_is_down =
        |varve: &Varve| http::get(&varve.url("/metrics"), &[]).body.contains("varve_bucket_up 0\n");
    wait_for("both ingesters detect the failure", detection_timeout, || {
        all[..2].iter().all(bucket_is_down).then_some(())
    });
    wait_for("the cluster status reports the bucket", WAIT_TIMEOUT, || {
        reports_bucket().then_some(())
    });
    let output_text = status();
    assert_eq!(output_text.matches("! bucket").count(), 1, "{output_text}");
    for part in [
        "gs://away is readable but not writable",
        "storage.objects.create",
        "last error: failed to put ",
        "403",
    ] {
        assert!(output_text.contains(part), "{part}: {output_text}");
    }
    fake.server.set_read_only(false);
    wait_for("the bucket problem is resolved", detection_timeout, || {
        (!reports_bucket()).then_some(())
    });
}
