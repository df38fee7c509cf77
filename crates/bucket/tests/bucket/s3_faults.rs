//! Tests of the S3 client behind a proxy that injects faults.

use std::sync::mpsc;
use std::time::Duration;

use tokio::runtime::Runtime;
use varve_bucket::{Bucket, BucketConfig, Metrics, ObjectPath, Objstore};
use varve_runtime::config::{ByteSize, Variables};
use varve_testkit::{BucketProxy, FakeGcs, Fault};

use crate::common::stores::open;

/// Returns a server, its proxy, and a bucket that uses the proxy. Multipart uploads of GCS have the
/// same protocol as in S3.
fn proxied(runtime: &Runtime) -> (FakeGcs, BucketProxy, Bucket) {
    let server = runtime.block_on(FakeGcs::start()).unwrap();
    let proxy = BucketProxy::start(server.url()).unwrap();
    let options = [("aws_endpoint", proxy.url()), ("aws_skip_signature", "true")];
    let options = options.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let bucket = open("s3://testbucket/some/prefix", options.into());
    (server, proxy, bucket)
}

#[test]
fn failed_and_canceled_multipart_uploads_are_aborted() {
    let (runtime, file) = (Runtime::new().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let (_server, proxy, bucket) = proxied(&runtime);
    file.as_file().set_len(11 << 20).unwrap();
    let path = ObjectPath::from_parts(["large"]);
    for fault in [Fault::Status(403), Fault::Hang] {
        let (abort, aborts) = mpsc::channel();
        let (second_part, mut second_parts) = tokio::sync::mpsc::unbounded_channel();
        let is_canceled = matches!(fault, Fault::Hang);
        proxy.set_rule(move |request| {
            if request.method == "DELETE" && request.path.contains("uploadId=") {
                abort.send(()).unwrap();
            }
            if !request.path.contains("partNumber=2") {
                return Fault::None;
            }
            second_part.send(()).unwrap();
            fault.clone()
        });
        runtime.block_on(async {
            tokio::select! {
                result = bucket.put_file(&path, file.path()) => drop(result.unwrap_err()),
                _ = second_parts.recv(), if is_canceled => {}
            }
        });
        aborts.recv_timeout(Duration::from_secs(30)).expect("the upload is aborted");
        assert!(runtime.block_on(bucket.head(&path)).unwrap_err().is_not_found());
    }
}

#[test]
fn delete_ignores_a_missing_key_but_no_other_error() {
    let (runtime, path) = (Runtime::new().unwrap(), ObjectPath::from_parts(["missing"]));
    let (_server, proxy, bucket) = proxied(&runtime);
    for (code, is_ok) in [("NoSuchKey", true), ("AccessDenied", false)] {
        let error =
            format!("<Key>some/prefix/missing</Key><Code>{code}</Code><Message>-</Message>");
        let body = format!("<DeleteResult><Error>{error}</Error></DeleteResult>");
        // The create and the read belong to the check that precedes a deletion.
        proxy.set_rule(move |request| match request.method.as_str() {
            "PUT" => Fault::Status(412),
            "GET" => Fault::Status(404),
            _ => Fault::Respond(body.clone()),
        });
        assert_eq!(runtime.block_on(bucket.delete(&path)).is_ok(), is_ok, "{code}");
    }
}

#[test]
fn changed_credentials_in_an_objstore_file_are_used_without_a_restart() {
    let proxy = BucketProxy::start("http://127.0.0.1:1").unwrap();
    proxy.set_rule(|request| {
        let is_valid = request.headers["authorization"].to_str().unwrap().contains("=rotated/");
        Fault::Status(if is_valid { 404 } else { 403 })
    });
    let (file, endpoint) =
        (tempfile::NamedTempFile::new().unwrap(), &proxy.url()["http://".len()..]);
    let write = |key: &str| {
        let text = format!(
            "{{type: S3, config: {{bucket: b, endpoint: '{endpoint}', insecure: true, region: r, \
             access_key: {key}, secret_key: s}}}}"
        );
        std::fs::write(file.path(), text).unwrap();
    };
    write("expired");
    Runtime::new().unwrap().block_on(async {
        let base = BucketConfig::default();
        let objstore = Objstore::read(file.path(), &mut Variables::default()).unwrap().value;
        let bucket = Bucket::open_with(objstore.url(), &objstore.client(&base), Metrics::default());
        let bucket =
            bucket.unwrap().reload_on_change(file.path().into(), Variables::default(), base);
        let (bucket, path) = (bucket.unwrap(), ObjectPath::from_parts(["missing"]));
        let is_accepted = async || bucket.head(&path).await.unwrap_err().is_not_found();
        assert!(!is_accepted().await);
        write("rotated");
        let accepted = async {
            while !is_accepted().await {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), accepted).await.expect("the key is reloaded");
    });
}

#[test]
fn multipart_upload_has_the_storage_class() {
    let proxy = BucketProxy::start("http://127.0.0.1:1").unwrap();
    let (class, classes) = mpsc::channel();
    proxy.set_rule(move |request| {
        let header = request.headers.get("x-amz-storage-class").cloned();
        class.send((request.path.contains("?uploads"), header)).unwrap();
        Fault::Status(403)
    });
    let options = [("aws_endpoint", proxy.url()), ("aws_skip_signature", "true")];
    let config = BucketConfig {
        options: options.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        part_size: ByteSize(5 << 20),
        storage_class: "GLACIER_IR".to_owned(),
        ..BucketConfig::default()
    };
    let bucket = Bucket::open_with("s3://b", &config, Metrics::default()).unwrap();
    let (runtime, file) = (Runtime::new().unwrap(), tempfile::NamedTempFile::new().unwrap());
    file.as_file().set_len(6 << 20).unwrap();
    runtime.block_on(bucket.put_file(&ObjectPath::from_parts(["large"]), file.path())).unwrap_err();
    let (is_multipart, header) = classes.try_recv().unwrap();
    assert!(is_multipart && header.is_some_and(|class| class == "GLACIER_IR"));
}

#[test]
fn probe_reports_a_server_that_never_responds_after_ten_seconds() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    // The connection timeout would also expire, because the paused clock does not wait for I/O.
    let options = [
        ("aws_endpoint", endpoint.as_str()),
        ("aws_skip_signature", "true"),
        ("connect_timeout", "1h"),
    ];
    let options = options.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let bucket = open("s3://b", options.into());
        tokio::spawn(bucket.clone().watch(true));
        tokio::time::sleep(Duration::from_secs(11)).await;
        let problem = bucket.problem().expect("the probe has timed out");
        assert!(problem.summary.contains("is unavailable"), "{problem:?}");
        assert!(problem.error.contains("no response within 10 s"), "{problem:?}");
    });
}
