//! The scrape targets of a site: an HTTP server, and the scrape jobs that point to it.

mod pages;

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};

use super::incidents::Incident;
use super::scale::Scale;
use pages::Workload;

/// The format that can contain native histograms.
const CONTENT_TYPE: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// The targets of one site. They are served until the test process exits.
pub(super) struct Targets {
    address: SocketAddr,
    workload: Arc<Workload>,
}

impl Targets {
    /// Starts serving. Only initial incidents are active until [`Self::start_scenario`] is called.
    pub(super) fn start(scale: Scale, incidents: Vec<Incident>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("listen on loopback");
        let address = listener.local_addr().expect("get the local address");
        let workload = Arc::new(Workload::new(scale, incidents, SystemClock.now_ms()));
        let shared = Arc::clone(&workload);
        std::thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                // An error fails only this scrape, which Prometheus records.
                let _ = respond(&connection, &shared);
            }
        });
        Self { address, workload }
    }

    /// Sets the start of the scenario, in milliseconds since the epoch.
    pub(super) fn start_scenario(&self, origin_ms: i64) {
        self.workload.origin_ms.set(origin_ms).expect("the scenario starts once");
    }

    /// Returns the `scrape_configs`, with the target labels of kube-prometheus-stack.
    pub(super) fn scrape_configs(&self) -> Vec<Value> {
        let job = |name: &str, labels: Value| {
            json!({
                "job_name": name, "metrics_path": format!("/{name}"), "honor_labels": true,
                "scrape_native_histograms": true,
                "static_configs": [{"targets": [self.address.to_string()], "labels": labels}],
            })
        };
        let pod = |namespace: &str, name: &str, instance: &str| {
            json!({
                "namespace": namespace, "service": name, "container": name,
                "pod": format!("{name}-0"), "endpoint": "http", "instance": instance,
            })
        };
        let kubelet = json!({
            "node": "node-1", "metrics_path": "/metrics/cadvisor", "endpoint": "https-metrics",
            "instance": "10.0.0.1:10250",
        });
        vec![
            job("kube-state-metrics", pod("monitoring", "kube-state-metrics", "10.1.0.2:8080")),
            job("kubelet", kubelet),
            job("gateway", pod("shop", "gateway", "10.1.0.3:8080")),
            job("database", pod("shop", "database", "10.1.0.4:9187")),
        ]
    }
}

fn respond(mut connection: &TcpStream, workload: &Workload) -> io::Result<()> {
    connection.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut lines = BufReader::new(connection).lines();
    let request_line = lines.next().transpose()?.unwrap_or_default();
    while lines.next().transpose()?.is_some_and(|header| !header.is_empty()) {}
    let path = request_line.split(' ').nth(1).unwrap_or_default();
    let (status, body) = match workload.page(path, SystemClock.now_ms()) {
        Some(page) => ("200 OK", page),
        None => ("503 Service Unavailable", Vec::new()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {CONTENT_TYPE}\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    connection.write_all(&[head.into_bytes(), body].concat())
}
