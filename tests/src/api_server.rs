//! A real Kubernetes API server with etcd, without nodes or controllers.

use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use varve_testkit::dependency::{self, Program};

use crate::certificates::{Authority, CertificateFiles};
use crate::http::{self, Response};
use crate::process::{Process, free_port, wait_for};

const ADMIN_TOKEN: &str = "admin-token";
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// A running API server that enforces RBAC and serves `PrometheusRule` objects.
pub struct ApiServer {
    /// The URL of the server.
    pub url: String,
    /// The path of the certificate that verifies the server.
    pub ca_file: PathBuf,
    helm: &'static Program,
    dir: PathBuf,
    server: Process,
    _etcd: Process,
}

impl ApiServer {
    /// Starts the server. Returns `None` if Kubernetes, etcd or Helm is not installed.
    pub fn start(dir: &Path) -> Option<Self> {
        let mut server = dependency::KUBE_APISERVER.require()?.command();
        let mut etcd = dependency::ETCD.require()?.command();
        let helm = dependency::HELM.require()?;
        let [clients, peers] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
        etcd.arg(format!("--data-dir={}", dir.join("etcd").display()))
            .args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients])
            .args(["--listen-peer-urls", &peers]);
        let etcd = Process::start("etcd", dir, &mut etcd);

        let authority = Authority::new(dir, "kubernetes-ca");
        let CertificateFiles { cert, key } = authority.issue(dir, "api", &["127.0.0.1"], 2100);
        let (tokens, port) = (dir.join("tokens.csv"), free_port());
        std::fs::write(&tokens, format!("{ADMIN_TOKEN},admin,1,system:masters\n"))
            .expect("write the tokens");
        let url = format!("https://127.0.0.1:{port}");
        server
            .args(["--etcd-servers", &clients, "--service-account-issuer", &url])
            .args(["--bind-address=127.0.0.1", &format!("--secure-port={port}")])
            .args(["--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"])
            .args(["--service-cluster-ip-range=10.96.0.0/24", "--authorization-mode=RBAC"])
            // This feature requires a newer etcd.
            .arg("--feature-gates=SizeBasedListCostEstimate=false");
        for (flag, path) in [
            ("--tls-cert-file", &cert),
            ("--tls-private-key-file", &key),
            ("--service-account-key-file", &cert),
            ("--service-account-signing-key-file", &key),
            ("--token-auth-file", &tokens),
        ] {
            server.arg(flag).arg(path);
        }
        let server = Process::start("kube-apiserver", dir, &mut server);
        let (ca_file, dir) = (authority.file, dir.to_owned());
        let mut this = Self { url, ca_file, helm, dir, server, _etcd: etcd };
        this.wait_until_served("/readyz");
        this.define_prometheus_rules();
        Some(this)
    }

    /// Defines `PrometheusRule` without a schema, so that tests can also create malformed objects.
    fn define_prometheus_rules(&mut self) {
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "spec": {
                "group": "monitoring.coreos.com",
                "scope": "Namespaced",
                "names": {"kind": "PrometheusRule", "plural": "prometheusrules"},
                "versions": [{
                    "name": "v1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": schema},
                }],
            },
        });
        let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        self.apply(&format!("{definitions}/prometheusrules.monitoring.coreos.com"), &definition);
        self.wait_until_served("/apis/monitoring.coreos.com/v1/prometheusrules");
    }

    fn wait_until_served(&mut self, path: &str) {
        wait_for(&format!("the API server serves {path}"), START_TIMEOUT, || {
            self.server.assert_running();
            (self.send(Method::GET, path, "application/json", None).status == 200).then_some(())
        });
    }

    fn send(&self, method: Method, path: &str, media_type: &str, body: Option<&Value>) -> Response {
        let request = http::client().request(method, format!("{}{path}", self.url));
        let request = request.bearer_auth(ADMIN_TOKEN).header("Content-Type", media_type);
        http::send(request.body(body.map(Value::to_string).unwrap_or_default()))
    }

    /// Sends a request as an administrator, asserts that it succeeds, and returns the response.
    pub fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Value {
        let media_type = match method {
            Method::PATCH => "application/apply-patch+yaml",
            _ => "application/json",
        };
        let response = self.send(method, path, media_type, body);
        assert!((200..300).contains(&response.status), "{path}: {}", response.body);
        response.json()
    }

    /// Creates or replaces the object at `path`, which also determines the object's name.
    pub fn apply(&self, path: &str, object: &Value) {
        let mut object = object.clone();
        object["metadata"]["name"] = json!(path.rsplit('/').next());
        self.call(Method::PATCH, &format!("{path}?fieldManager=test"), Some(&object));
    }

    /// Installs Varve's chart as the release `varve`.
    pub fn install_chart(&self, namespace: &str, values: &str) {
        let file = self.dir.join("values.yaml");
        std::fs::write(&file, values).expect("write the values");
        let mut helm = self.helm.command();
        // Ignore the user's Kubernetes and Helm configuration.
        helm.env_clear().env("HOME", &self.dir).args(["install", "varve", "-n", namespace]);
        helm.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts/varve"));
        helm.args(["--kube-apiserver", &self.url, "--kube-token", ADMIN_TOKEN]);
        let output = helm.arg("--kube-ca-file").arg(&self.ca_file).arg("-f").arg(file).output();
        let output = output.expect("run Helm");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Kills the API server.
    pub fn kill(&mut self) {
        self.server.kill();
    }
}
