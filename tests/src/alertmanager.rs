//! Alertmanager processes, and a webhook receiver that records their notifications.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use varve_model::date::CivilTime;
use varve_runtime::{Clock, SystemClock};

use crate::http;
use crate::process::{Process, free_port, wait_for};
use varve_testkit::dependency;

/// A running Alertmanager.
pub struct Alertmanager {
    _process: Process,
    port: u16,
    gossip_port: u16,
}

/// A webhook receiver that records the alerts sent by Alertmanagers. It can also replace an
/// Alertmanager, and then records every alert that a ruler sends.
pub struct Receiver {
    url: String,
    received: Arc<Mutex<Vec<(i64, Value)>>>,
    credentials: Arc<Mutex<BTreeSet<String>>>,
}

impl Alertmanager {
    /// Starts an Alertmanager that is clustered with `peers`. Returns `None` if Alertmanager is not
    /// installed.
    ///
    /// The Alertmanager notifies `receiver` immediately when an alert fires, and within ten seconds
    /// when the alert resolves.
    ///
    /// In a cluster, the second peer waits for `--cluster.peer-timeout` before it notifies. If the
    /// first peer has not sent the same notification by then, the second peer sends the alert state
    /// that it saw before waiting. `group_interval` must therefore be much longer than the peer
    /// timeout. Otherwise, the first peer could report an alert as resolved during the wait, and
    /// the second peer would then report the alert as firing.
    pub fn start(name: &str, dir: &Path, receiver: &Receiver, peers: &[Self]) -> Option<Self> {
        Self::start_with_routes(name, dir, receiver, peers, "")
    }

    /// Starts a single Alertmanager that accepts the alerts of `tenant` but does not notify
    /// `receiver` of them.
    pub fn start_muting(name: &str, dir: &Path, receiver: &Receiver, tenant: &str) -> Option<Self> {
        let route = format!(
            "{{matchers: ['varve_tenant={tenant}'], receiver: muted, group_by: [varve_tenant], group_interval: 1h}}"
        );
        Self::start_with_routes(name, dir, receiver, &[], &route)
    }

    fn start_with_routes(
        name: &str,
        dir: &Path,
        receiver: &Receiver,
        peers: &[Self],
        routes: &str,
    ) -> Option<Self> {
        let program = dependency::ALERTMANAGER.require()?;
        let config = dir.join(format!("{name}.yml"));
        let url = &receiver.url;
        let text = format!(
            "route: {{receiver: test, group_by: ['...'], group_wait: 0s, group_interval: 10s, repeat_interval: 4h, routes: [{routes}]}}\nreceivers: [{{name: muted}}, {{name: test, webhook_configs: [{{url: '{url}', send_resolved: true}}]}}]\n"
        );
        std::fs::write(&config, text).expect("write configuration");
        let (port, gossip_port) = (free_port(), free_port());
        let mut command = program.command();
        command
            .arg(format!("--config.file={}", config.display()))
            .arg(format!("--storage.path={}", dir.join(format!("{name}-data")).display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .arg(format!("--cluster.listen-address=127.0.0.1:{gossip_port}"))
            .args(["--cluster.peer-timeout=1s", "--cluster.settle-timeout=1s"]);
        for peer in peers {
            command.arg(format!("--cluster.peer=127.0.0.1:{}", peer.gossip_port));
        }
        let mut process = Process::start(name, dir, &mut command);
        wait_for(&format!("{name} is ready"), Duration::from_secs(60), || {
            process.assert_running();
            let response = http::get(&format!("http://127.0.0.1:{port}/-/ready"), &[]);
            (response.status == 200).then_some(())
        });
        Some(Self { _process: process, port, gossip_port })
    }

    /// Returns the `host:port` address that accepts alerts.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the number of firing and resolved alerts received so far, including repetitions.
    pub fn received_alerts(&self) -> u64 {
        let metrics = http::get(&format!("http://{}/metrics", self.address()), &[]).body;
        let lines = metrics.lines().filter(|l| l.starts_with("alertmanager_alerts_received_total"));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>() as u64
    }
}

impl Receiver {
    /// Starts a receiver on a free port. It runs until the test process exits.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
        let url = format!("http://{}/", listener.local_addr().expect("get the local address"));
        let received = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&received);
        let credentials = Arc::new(Mutex::new(BTreeSet::new()));
        let seen = Arc::clone(&credentials);
        std::thread::spawn(move || {
            for mut connection in listener.incoming().flatten() {
                let mut reader = BufReader::new(connection.try_clone().expect("clone the socket"));
                let (mut line, mut length, mut tenant) = (String::new(), 0, None);
                while reader.read_line(&mut line).is_ok_and(|n| n > 2) {
                    let header = line.to_ascii_lowercase();
                    if let Some(value) = header.strip_prefix("content-length:") {
                        length = value.trim().parse().expect("parse Content-Length");
                    }
                    if header.starts_with("authorization:") {
                        let value = line["authorization:".len()..].trim().to_owned();
                        seen.lock().expect("lock is not poisoned").insert(value);
                    }
                    if header.starts_with("x-scope-orgid:") {
                        tenant = Some(line["x-scope-orgid:".len()..].trim().to_owned());
                    }
                    line.clear();
                }
                let mut body = vec![0; length];
                if reader.read_exact(&mut body).is_ok() {
                    let notification: Value =
                        serde_json::from_slice(&body).expect("parse the notification");
                    let mut alerts: Vec<Value> = match notification {
                        Value::Array(posted) => posted.into_iter().map(with_status).collect(),
                        webhook => webhook["alerts"].as_array().cloned().unwrap_or_default(),
                    };
                    if let Some(tenant) = tenant {
                        alerts.iter_mut().for_each(|alert| alert["tenant"] = tenant.clone().into());
                    }
                    let timed = alerts.into_iter().map(|alert| (SystemClock.now_ms(), alert));
                    shared.lock().expect("lock is not poisoned").extend(timed);
                }
                let response = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
                let _ = connection.write_all(response.as_bytes());
            }
        });
        Self { url, received, credentials }
    }

    /// Returns the receiver's `host:port` address.
    pub fn address(&self) -> &str {
        self.url.trim_start_matches("http://").trim_end_matches('/')
    }

    /// Returns the distinct `Authorization` headers received so far, sorted.
    pub fn credentials(&self) -> Vec<String> {
        self.credentials.lock().expect("lock is not poisoned").iter().cloned().collect()
    }

    /// Returns all alerts received so far, in order, including resolved alerts. The field `tenant`
    /// has the `X-Scope-OrgID` header of the request, if any.
    pub fn alerts(&self) -> Vec<Value> {
        self.timed_alerts().into_iter().map(|(_, alert)| alert).collect()
    }

    /// Like [`Self::alerts`], with each alert's arrival time in milliseconds since the epoch.
    pub fn timed_alerts(&self) -> Vec<(i64, Value)> {
        self.received.lock().expect("lock is not poisoned").clone()
    }
}

/// Adds the `status` field that an Alertmanager would derive from the end time of a posted alert.
fn with_status(mut alert: Value) -> Value {
    let next_second = CivilTime::from_unix(SystemClock.now_ms() / 1_000 + 1).to_string();
    let has_ended = alert["endsAt"].as_str().is_some_and(|end| *end < *next_second);
    alert["status"] = if has_ended { "resolved" } else { "firing" }.into();
    alert
}
