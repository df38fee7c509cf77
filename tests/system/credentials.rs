//! Tests that outgoing connections follow changes of their credential and certificate files. The
//! servers have self-signed certificates.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use varve_tests::certificates::write_self_signed;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;
use varve_tls::{Acceptor, ClientAuth, ListenerTls};

use crate::BINARY;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A TLS server that records the start of each request and responds with status 503.
struct Recorder {
    address: String,
    /// The PEM file with the server's certificate and key.
    identity: PathBuf,
    /// One entry per connection. The entry is empty if the handshake failed.
    requests: Arc<Mutex<Vec<String>>>,
    _runtime: Runtime,
}

impl Recorder {
    /// Starts the server. If `is_mutual`, clients must present the server's own certificate.
    fn start(dir: &Path, is_mutual: bool) -> Self {
        let identity = dir.join("recorder.pem");
        write_self_signed(&identity, "127.0.0.1");
        let (cert_file, key_file) = (identity.clone(), identity.clone());
        let mut tls = ListenerTls { cert_file, key_file, ..ListenerTls::default() };
        if is_mutual {
            tls.client_auth_type = ClientAuth::RequireAndVerifyClientCert;
            tls.client_ca_file.clone_from(&identity);
        }
        let runtime = Runtime::new().expect("start a runtime");
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("listen");
        let address = listener.local_addr().expect("get the address").to_string();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&requests);
        runtime.spawn(async move {
            let acceptor = Acceptor::new(Path::new(""), &[], move |_| Ok(tls.clone()));
            let acceptor = acceptor.expect("load the certificate");
            while let Ok((stream, _)) = listener.accept().await {
                let (mut stream, recorded) = (acceptor.accept(stream), Arc::clone(&recorded));
                tokio::spawn(async move {
                    let mut start = Vec::with_capacity(4096);
                    let _ = stream.read_buf(&mut start).await;
                    recorded.lock().expect("lock").push(String::from_utf8_lossy(&start).into());
                    let _ = stream.write_all(b"HTTP/1.1 503 \r\ncontent-length: 0\r\n\r\n").await;
                });
            }
        });
        Self { address, identity, requests, _runtime: runtime }
    }

    fn has_received(&self, text: &str) -> bool {
        self.requests.lock().expect("lock").iter().any(|request| request.contains(text))
    }

    fn assert_handshakes_fail(&self) {
        wait_for("a client connects", WAIT_TIMEOUT, || self.has_received("").then_some(()));
        assert!(!self.has_received("HTTP"));
    }
}

#[test]
fn alertmanager_and_federation_clients_reload_their_files() {
    let dir = tempfile::tempdir().expect("create a directory");
    let recorder = Recorder::start(dir.path(), true);
    let [pem, password, rules] = ["tls.pem", "password", "rules"].map(|name| dir.path().join(name));
    write_self_signed(&pem, "127.0.0.1");
    std::fs::write(&password, "old\n").expect("write the password");
    let group = "groups: [{name: g, interval: 1s, rules: [{alert: A, expr: vector(1)}]}]";
    std::fs::write(&rules, group).expect("write the rules");
    let alertmanager = json!({
        "scheme": "https",
        "static_configs": [{"targets": [recorder.address]}],
        "basic_auth": {"username": "u", "password_file": password},
        "tls_config": {"ca_file": pem, "cert_file": pem, "key_file": pem},
    });
    let clusters = [("prometheus", "/p"), ("thanos", "")].map(|(kind, path)| {
        let url = format!("https://{}{path}", recorder.address);
        json!({"kind": kind, "label_value": kind, "url": url, "ca_file": pem, "identity_file": pem})
    });
    let alerting = json!({"alertmanagers": [alertmanager]});
    let ruler = json!({"rule_files": [rules], "resend_delay": "1s", "alerting": alerting});
    let federation = json!({
        "label": "at",
        "label_value": "own",
        "strategy": "best-effort",
        "clusters": clusters,
    });
    let config = format!("ruler: {ruler}\nfederation: {federation}\n");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    recorder.assert_handshakes_fail();

    std::fs::copy(&recorder.identity, &pem).expect("replace the certificate");
    std::fs::write(&password, "new\n").expect("replace the password");
    // The first text is `u:new` in base64, and the last one starts an HTTP/2 connection.
    for expected in ["Basic dTpuZXc=", " /p/api/v1/", "PRI * HTTP/2.0"] {
        wait_for(expected, WAIT_TIMEOUT, || {
            http::get(&varve.url("/api/v1/query"), &[("query", "up")]);
            recorder.has_received(expected).then_some(())
        });
    }
}

#[test]
fn bucket_client_reloads_the_system_certificates() {
    let dir = tempfile::tempdir().expect("create a directory");
    let recorder = Recorder::start(dir.path(), false);
    let trusted = dir.path().join("trusted.pem");
    write_self_signed(&trusted, "127.0.0.1");
    let mut varve = Varve::new(BINARY, "varve", dir.path())
        .bucket("s3://metrics")
        .env("AWS_ENDPOINT_URL", &format!("https://{}", recorder.address))
        .env("AWS_SKIP_SIGNATURE", "true")
        .env("SSL_CERT_FILE", &trusted.display().to_string());
    varve.launch();
    recorder.assert_handshakes_fail();

    std::fs::copy(&recorder.identity, &trusted).expect("replace the certificate");
    wait_for("a request arrives", WAIT_TIMEOUT, || {
        recorder.has_received(" /metrics").then_some(())
    });
}

#[test]
fn bucket_client_uses_the_certificates_of_an_objstore_file() {
    let dir = tempfile::tempdir().expect("create a directory");
    let recorder = Recorder::start(dir.path(), true);
    let pem = &recorder.identity;
    let objstore = json!({"type": "S3", "config": {
        "bucket": "metrics", "endpoint": recorder.address, "access_key": "a", "secret_key": "b",
        "http_config": {"tls_config": {"ca_file": pem, "cert_file": pem, "key_file": pem}},
    }});
    let file = dir.path().join("objstore.yml");
    std::fs::write(&file, objstore.to_string()).expect("write the objstore file");
    let mut varve = Varve::new(BINARY, "varve", dir.path())
        .env("VARVE_OBJSTORE_CONFIG_FILE", &file.display().to_string());
    varve.launch();
    wait_for("a request arrives", WAIT_TIMEOUT, || {
        recorder.has_received(" /metrics").then_some(())
    });
}

#[test]
fn old_and_new_credentials_overlap_and_denied_writes_are_reported() {
    const OPERATOR: &str = "operator-token-0123";
    let (old, new) = ("a".repeat(32), "b".repeat(32));
    let temp = tempfile::tempdir().expect("create a directory");
    let file = |name: &str, lines: &[&str]| {
        let (path, next) = (temp.path().join(name), temp.path().join("next"));
        std::fs::write(&next, lines.join("\n"))
            .and_then(|()| std::fs::rename(next, &path))
            .expect("write the file");
        path
    };
    let hashes = ["first", "second"].map(|password| bcrypt::hash(password, 4).expect("hash"));
    let users = json!([
        {"name": "edge", "token_file": file("edge", &[&old, &new]), "tenants": ["a"], "allow": ["write"]},
        {"name": "ann", "password_hash_file": file("ann", &[&hashes[0], &hashes[1]]), "tenants": ["a"], "allow": ["write"]},
        {"name": "operator", "token_file": file("operator", &[OPERATOR]), "tenants": ["*"], "allow": ["read", "admin"]},
    ]);
    let config = json!({"auth": {"inline": {"users": users}}}).to_string();
    let bucket = temp.path().join("bucket").display().to_string();
    let node = |name| Varve::new(BINARY, name, temp.path()).config(&config).bucket(&bucket);
    let mut varve = node("varve").started();
    let (write_url, url) = (varve.write_url(), varve.url(""));
    let write =
        || http::client().post(&write_url).body(varve_tests::remote_write::body(Vec::new()));
    let with_token = |token: &str| http::send(write().bearer_auth(token)).status;
    let with_password =
        |user: &str, password| http::send(write().basic_auth(user, Some(password))).status;
    let get = |path: &str| {
        http::send(http::client().get(format!("{url}{path}")).bearer_auth(OPERATOR)).body
    };
    let metrics = |name: &str| -> Vec<String> {
        get("/metrics")
            .lines()
            .filter_map(|line| line.strip_prefix(name))
            .map(str::to_owned)
            .collect()
    };
    let wait_for_problem = |text: &str| {
        wait_for(text, WAIT_TIMEOUT, || get("/api/v1/admin/cluster").contains(text).then_some(()));
    };

    assert_eq!([&old, &new, &old].map(|token| with_token(token)), [204; 3]);
    assert_eq!(
        ["first", "second", "first"].map(|password| with_password("ann", password)),
        [204; 3]
    );
    // The fingerprint is from the command in the guide.
    let of_old = r#"{credential="3ba3f5f4",user="edge"} 2"#.to_owned();
    assert!(metrics("varve_auth_requests_total").contains(&of_old));

    for number in 0..20 {
        assert_eq!(with_token(&format!("guess-{number}")), 401);
        assert_eq!(with_password(&format!("user-{number}"), "first"), 401);
    }
    // This user has no password, so its name is no evidence.
    assert_eq!(with_password("edge", "first"), 401);
    wait_for_problem("writes of an unknown client were denied");
    assert_eq!(metrics("varve_auth_denied_writes_total"), [r#"{user=""} 41"#]);

    file("edge", &[&new]);
    wait_for("the old token is denied", WAIT_TIMEOUT, || (with_token(&old) == 401).then_some(()));
    assert_eq!(with_token(&new), 204);
    assert!(!metrics("varve_auth_requests_total").concat().contains("3ba3f5f4"));
    wait_for_problem(
        "writes of user edge were denied in the last five minutes, because they have invalid",
    );
    let to_other_tenant = write().basic_auth("ann", Some("second")).header("X-Scope-OrgID", "b");
    assert_eq!(http::send(to_other_tenant).status, 403);
    wait_for_problem(
        "writes of user ann were denied in the last five minutes, because they are not",
    );

    // A process with an empty data directory and a restarted process both know the removed token.
    let added = node("added").roles("distributor").started();
    wait_for("the new process names the user", WAIT_TIMEOUT, || {
        http::send(http::client().post(added.write_url()).bearer_auth(&old));
        let metrics = http::send(http::client().get(added.url("/metrics")).bearer_auth(OPERATOR));
        metrics.body.contains(r#"denied_writes_total{user="edge"}"#).then_some(())
    });
    varve.kill();
    std::fs::remove_file(Path::new(&bucket).join("__varve/credential-owners.json"))
        .expect("remove the bucket's copy");
    file("ann", &[]);
    varve.start();
    assert_eq!(with_token(&old), 401);
    assert_eq!(metrics("varve_auth_denied_writes_total"), [r#"{user=""} 0"#, r#"{user="edge"} 1"#]);
    wait_for_problem("has no credentials");
}
