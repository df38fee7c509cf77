//! Tests Thanos' `objstore.yml` and the errors of each provider against real servers.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use varve_testkit::blocks::sample_blocks;
use varve_testkit::{BucketProxy, BucketRequest, FakeGcs, Fault, servers};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// Variables that belong to another bucket. Requests fail or carry `foreign` if they take effect.
const FOREIGN_VARIABLES: [(&str, &str); 8] = [
    ("AWS_ACCESS_KEY_ID", "foreign"),
    ("AWS_SECRET_ACCESS_KEY", "foreign"),
    ("AWS_SESSION_TOKEN", "foreign"),
    ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1"),
    ("AZURE_STORAGE_TOKEN", "foreign"),
    ("AZURE_STORAGE_USE_EMULATOR", "true"),
    ("GOOGLE_SERVICE_ACCOUNT", "/foreign.json"),
    ("GOOGLE_BASE_URL", "http://127.0.0.1:1"),
];

/// A proxy that records the method, the path and the headers of each request as one line.
struct Recorder {
    proxy: BucketProxy,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Recorder {
    fn start(target: &str) -> Self {
        let proxy = BucketProxy::start(target).expect("start the proxy");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&requests);
        proxy.set_rule(move |BucketRequest { method, path, headers, .. }| {
            let headers = headers.iter().map(|(name, value)| {
                format!("{name}={}", String::from_utf8_lossy(value.as_bytes()))
            });
            let headers = headers.collect::<Vec<_>>().join(" ");
            recorded.lock().expect("lock").push(format!("{method} {path} {headers}"));
            Fault::None
        });
        Self { proxy, requests }
    }

    /// Returns the recorded requests that contain all of `parts`. There must be at least one.
    fn requests(&self, parts: &[&str]) -> Vec<String> {
        let mut requests = self.requests.lock().expect("lock").clone();
        requests.retain(|request| parts.iter().all(|part| request.contains(part)));
        assert!(!requests.is_empty(), "no request has {parts:?}");
        requests
    }

    fn assert_signed_only_by(&self, access_key: &str) {
        for request in self.requests(&[]) {
            assert!(request.contains(&format!("Credential={access_key}/")), "{request}");
            assert!(!request.contains("x-amz-security-token"), "{request}");
        }
    }
}

fn s3(url: &str, bucket: &str, access_key: &str) -> Value {
    let endpoint = url.trim_start_matches("http://");
    json!({"type": "S3", "config": {
        "bucket": bucket, "endpoint": endpoint, "insecure": true,
        "access_key": access_key, "secret_key": "hush-hush",
    }})
}

fn write(dir: &Path, name: &str, content: &Value) -> String {
    let path = dir.join(name);
    std::fs::write(&path, content.to_string()).expect("write a file");
    path.display().to_string()
}

/// Runs `varve tools` with the foreign variables. Returns its output, or its error output.
fn tool(dir: &Path, args: &[&str]) -> Result<String, String> {
    let mut command = crate::tools(dir);
    command.args(args).envs(FOREIGN_VARIABLES);
    let output = command.output().expect("run varve");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn check_bucket(objstore: &Value) -> Result<String, String> {
    let dir = TempDir::new().expect("create a directory");
    let file = write(dir.path(), "objstore.yml", objstore);
    tool(dir.path(), &["bucket", "check", "--objstore-config-file", &file])
}

fn assert_suitable(objstore: &Value, url: &str) {
    let output = check_bucket(objstore).expect("the check passes");
    assert!(output.contains(&format!("bucket {url} is suitable")), "{output}");
}

fn assert_one_line_error(objstore: &Value, expected: &str) {
    let error = check_bucket(objstore).expect_err("the check fails");
    assert!(error.contains(expected), "{error}");
    assert!(error.lines().count() == 1 && !error.contains(['<', '{']), "{error}");
}

#[test]
fn server_ships_blocks_with_the_storage_class_and_key_of_its_file() {
    let Some(server) = servers::moto("metrics") else { return };
    let server = server.expect("start moto");
    // The proxy removes signatures, so the bucket must allow anonymous requests.
    let allow = json!({
        "Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::metrics/*",
    });
    let policy = json!({"Version": "2012-10-17", "Statement": [allow]}).to_string();
    let request = http::client().put(format!("{}/metrics?policy", server.url())).body(policy);
    assert!(matches!(http::send(request).status, 200 | 204));
    let (dir, recorder) =
        (TempDir::new().expect("create a directory"), Recorder::start(&server.url()));
    let mut objstore = s3(recorder.proxy.url(), "metrics", "${OWN_KEY}");
    objstore["prefix"] = json!("varve");
    objstore["config"]["put_user_metadata"] = json!({"X-Amz-Storage-Class": "STANDARD_IA"});
    objstore["config"]["sse_config"] = json!({"type": "SSE-KMS", "kms_key_id": "alias/metrics"});
    let file = write(dir.path(), "objstore.yml", &objstore);
    let config = json!({
        "bucket": {"objstore_config_file": file},
        "ingester": {"cut_delay": "100y"},
        "ruler": {"external_url": "http://example.org/${OWN_KEY}"},
    });
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config.to_string());
    let varve = FOREIGN_VARIABLES.iter().fold(varve, |varve, (name, value)| varve.env(name, value));
    let mut varve =
        varve.env("VARVE_CONFIG_EXPAND_ENV", "true").env("OWN_KEY", "own-key").started();
    let sample = series(&[("__name__", "up")], &[(1_700_000_000_000, 1.0)]);
    assert_eq!(send(&varve.write_url(), "t", body(vec![sample])).status, 204);
    assert_eq!(varve.ship().len(), 1);

    recorder.assert_signed_only_by("own-key");
    for request in recorder.requests(&["PUT /metrics/varve/"]) {
        assert!(request.contains("x-amz-server-side-encryption=aws:kms"), "{request}");
        assert!(request.contains("aws-kms-key-id=alias/metrics"), "{request}");
    }
    for request in recorder.requests(&["PUT /metrics/varve/t/blocks/", ".parquet"]) {
        assert!(request.contains("x-amz-storage-class=STANDARD_IA"), "{request}");
    }
    for request in recorder.requests(&["PUT /metrics/varve/t/catalog/"]) {
        assert!(!request.contains("x-amz-storage-class"), "{request}");
    }
    let printed = http::get(&varve.url("/api/v1/status/config"), &[]).body;
    assert!(printed.contains("http://example.org/${OWN_KEY}"), "{printed}");
    for text in [printed, varve.process().output()] {
        assert!(!text.contains("own-key") && !text.contains("hush"), "{text}");
    }
    let missing = s3(&server.url(), "missing", "key");
    assert_one_line_error(&missing, "returned 404 Not Found: NoSuchBucket: The specified bucket");
}

#[test]
fn import_and_export_keep_the_credentials_of_each_bucket_apart() {
    let Some(server) = servers::seaweedfs("metrics") else { return };
    let server = server.expect("start SeaweedFS");
    let temp = TempDir::new().expect("create a directory");
    let dir = temp.path();
    let [thanos, own] = [(); 2].map(|()| Recorder::start(&server.url()));
    let mut objstore = s3(thanos.proxy.url(), "metrics", "thanos-key");
    objstore["prefix"] = json!("thanos");
    let objstore = write(dir, "thanos.yml", &objstore);
    // Varve's own bucket gets its session token from the environment.
    let options = json!({"aws_endpoint_url_s3": own.proxy.url(), "aws_access_key_id": "own-key"});
    let config = json!({"bucket": {"url": "s3://metrics/varve", "client": {"options": options}}});
    let config = write(dir, "varve.yml", &config);
    let run = |args: &[&str]| tool(dir, args).unwrap_or_else(|error| panic!("{args:?}: {error}"));

    let blocks = sample_blocks();
    let block = blocks.iter().find(|block| block.kind == "deletions").expect("find the block");
    let local = block.path.parent().expect("the block has a parent").display().to_string();
    run(&["import", &local]);
    run(&["export", "--destination-objstore-config-file", &objstore, "--external-label=a=b"]);
    let output =
        run(&["import", "--source-objstore-config-file", &objstore, "--config-file", &config]);
    for expected in
        ["s3://metrics/thanos: ", "in bucket s3://metrics/varve", "918 samples imported"]
    {
        assert!(output.contains(expected), "{output}");
    }
    thanos.assert_signed_only_by("thanos-key");
    assert_eq!(thanos.requests(&["thanos/"]), thanos.requests(&[]));
    let expected = ["Credential=own-key/", "x-amz-security-token=foreign"];
    assert_eq!(own.requests(&expected), own.requests(&[]));
}

#[test]
fn azure_file_is_used_and_its_errors_have_one_line() {
    let Some(server) = servers::azurite("metrics") else { return };
    let server = server.expect("start azurite");
    let (account, key) = (servers::AZURITE_ACCOUNT, servers::AZURITE_KEY);
    let connection =
        format!("AccountName={account};AccountKey={key};BlobEndpoint={}/{account};", server.url());
    let objstore = |container: &str| {
        let config = json!({"container": container, "storage_connection_string": connection});
        json!({"type": "AZURE", "config": config, "prefix": "a/b"})
    };
    assert_suitable(&objstore("metrics"), "az://metrics/a/b");
    assert_one_line_error(&objstore("missing"), "404 Not Found: ContainerNotFound: The specified");
}

#[test]
fn gcs_file_is_used_and_its_errors_have_one_line() {
    let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
    let server = runtime.block_on(FakeGcs::start()).expect("start the fake GCS server");
    let config = json!({"bucket": "metrics", "service_account": server.service_account_key()});
    let objstore = json!({"type": "GCS", "config": config});
    assert_suitable(&objstore, "gs://metrics");
    server.set_read_only(true);
    assert_one_line_error(&objstore, "returned 403 Forbidden: AccessDenied: Access denied");
}

#[test]
fn filesystem_file_selects_a_directory() {
    let dir = TempDir::new().expect("create a directory");
    let root = dir.path().display().to_string();
    let objstore = json!({"type": "FILESYSTEM", "config": {"directory": root}, "prefix": "varve"});
    assert_suitable(&objstore, &format!("{root}/varve"));
    assert!(dir.path().join("varve").is_dir());
}

#[test]
fn retries_are_summarized_in_the_log() {
    let dir = TempDir::new().expect("create a directory");
    let proxy = BucketProxy::start("http://127.0.0.1:1").expect("start the proxy");
    proxy.set_rule(|_| Fault::Status(503));
    let file = write(dir.path(), "objstore.yml", &s3(proxy.url(), "metrics", "key"));
    let client = json!({"max_retries": 2, "min_backoff": "1ms"});
    let config = json!({"bucket": {"objstore_config_file": file, "client": client}});
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config.to_string());
    varve.launch();
    let log = wait_for("the failures are logged", Duration::from_secs(60), || {
        let log = varve.process().output();
        let expected =
            ["returned 503 Service Unavailable (3 attempts)", "retrying bucket requests"];
        expected.iter().all(|part| log.contains(part)).then_some(log)
    });
    assert_eq!(log.lines().filter(|line| line.contains("retry")).count(), 1, "{log}");
}

#[test]
fn thanos_variables_are_expanded_without_a_flag() {
    let dir = tempfile::tempdir().expect("create a directory");
    let file = json!({"type": "FILESYSTEM", "config": {"directory": "$(BLOCKS_DIR)/thanos"}});
    let mut command = crate::tools(dir.path());
    command.args(["bucket", "check", "--objstore-config-file", &write(dir.path(), "o.yml", &file)]);
    let error = command.output().expect("run varve").stderr;
    assert!(String::from_utf8_lossy(&error).contains("variable BLOCKS_DIR is not set"));
    let output = command.env("BLOCKS_DIR", dir.path()).output().expect("run varve");
    assert!(output.status.success() && dir.path().join("thanos").is_dir(), "{output:?}");
}
