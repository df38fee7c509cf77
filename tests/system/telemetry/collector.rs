//! Runs the OpenTelemetry Collector (tests/collector), which forwards its spans to the test as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use varve_testkit::dependency;
use varve_tests::certificates::Authority;
use varve_tests::process::{Process, free_port, wait_for};

use crate::tenants::TIMEOUT;

/// A running Collector and the spans that it has forwarded.
pub(super) struct Collector {
    _process: Process,
    pub(super) http_url: String,
    pub(super) grpc_url: String,
    /// The gRPC endpoint that uses TLS, with a certificate issued by `ca_file`.
    pub(super) tls_url: String,
    pub(super) ca_file: PathBuf,
    batches: Receiver<Value>,
    spans: Vec<Span>,
}

/// A span with the attributes of its resource.
#[derive(Clone, Debug)]
pub(super) struct Span {
    trace: String,
    id: String,
    pub(super) parent: String,
    pub(super) name: String,
    pub(super) attributes: BTreeMap<String, String>,
    pub(super) has_failed: bool,
}

/// The spans of one trace.
pub(super) struct Trace(Vec<Span>);

impl Collector {
    /// Starts a Collector. Returns `None` if the Collector is not installed.
    pub(super) fn start(dir: &Path) -> Option<Self> {
        let program = dependency::COLLECTOR.require()?;
        let (backend, batches) = start_backend();
        let authority = Authority::new(dir, "ca");
        let files = authority.issue(dir, "collector", &["127.0.0.1"], 2100);
        let [http, grpc, tls] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let certificate = json!({"cert_file": files.cert, "key_file": files.key});
        let config = json!({
            "receivers": {
                "otlp": {"protocols": {"http": {"endpoint": http}, "grpc": {"endpoint": grpc}}},
                "otlp/tls": {"protocols": {"grpc": {"endpoint": tls, "tls": certificate}}},
            },
            "exporters": {
                "otlp_http": {"endpoint": backend, "encoding": "json", "compression": "none"},
            },
            "service": {
                "telemetry": {"metrics": {"level": "none"}},
                "pipelines": {
                    "traces": {"receivers": ["otlp", "otlp/tls"], "exporters": ["otlp_http"]},
                },
            },
        });
        let path = dir.join("collector.yaml");
        std::fs::write(&path, config.to_string()).expect("write configuration");
        let mut process =
            Process::start("collector", dir, program.command().arg("--config").arg(path));
        wait_for("the Collector is ready", TIMEOUT, || {
            process.assert_running();
            process.output().contains("Everything is ready").then_some(())
        });
        Some(Self {
            _process: process,
            http_url: format!("http://{http}"),
            grpc_url: format!("http://{grpc}"),
            tls_url: format!("https://{tls}"),
            ca_file: authority.file,
            batches,
            spans: Vec::new(),
        })
    }

    /// Waits until the trace with the given ID has exactly one root and satisfies `is_complete`.
    pub(super) fn connected_trace(
        &mut self,
        id: &str,
        is_complete: impl Fn(&Trace) -> bool,
    ) -> Trace {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let trace = Trace(self.spans.iter().filter(|span| span.trace == id).cloned().collect());
            if trace.roots().len() == 1 && is_complete(&trace) {
                return trace;
            }
            let batch =
                self.batches.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let batch = batch.unwrap_or_else(|_| panic!("the trace is incomplete:\n{trace}"));
            self.spans.extend(parse_spans(&batch));
        }
    }

    /// Returns the IDs of all traces received so far.
    pub(super) fn trace_ids(&self) -> BTreeSet<&str> {
        self.spans.iter().map(|span| &*span.trace).collect()
    }
}

impl Trace {
    /// Returns the spans whose parent is not part of the trace.
    pub(super) fn roots(&self) -> Vec<&Span> {
        self.0.iter().filter(|span| self.parent(span).is_none()).collect()
    }

    pub(super) fn parent(&self, span: &Span) -> Option<&Span> {
        self.0.iter().find(|parent| parent.id == span.parent)
    }

    pub(super) fn named(&self, name: &str) -> Vec<&Span> {
        self.0.iter().filter(|span| span.name == name).collect()
    }

    /// Returns the processes that recorded a span with one of the given names.
    pub(super) fn instances(&self, names: &[&str]) -> BTreeSet<&str> {
        let spans = names.iter().flat_map(|name| self.named(name));
        spans.map(|span| &*span.attributes["service.instance.id"]).collect()
    }

    pub(super) fn span_count(&self) -> usize {
        self.0.len()
    }

    fn write_tree(&self, f: &mut fmt::Formatter<'_>, span: &Span, indent: usize) -> fmt::Result {
        writeln!(f, "{:indent$}{} {:?}", "", span.name, span.attributes)?;
        let mut children = self.0.iter().filter(|child| child.parent == span.id);
        children.try_for_each(|child| self.write_tree(f, child, indent + 2))
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.roots().into_iter().try_for_each(|root| self.write_tree(f, root, 0))
    }
}

/// Starts an OTLP/JSON server. Returns its URL and the receiver of its request bodies.
fn start_backend() -> (String, Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let url = format!("http://{}", listener.local_addr().expect("get the local address"));
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let Some(batch) = read_body(&connection) else { continue };
            let _ = connection
                .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            if sender.send(batch).is_err() {
                return;
            }
        }
    });
    (url, receiver)
}

fn read_body(connection: &TcpStream) -> Option<Value> {
    // Go's HTTP client can open a connection that it does not use.
    connection.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    let mut reader = BufReader::new(connection);
    let headers = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let headers: Vec<String> = headers.collect();
    let length = headers.iter().find_map(|line| line.strip_prefix("Content-Length: "))?;
    serde_json::from_reader(reader.take(length.parse().ok()?)).ok()
}

fn parse_spans(batch: &Value) -> Vec<Span> {
    fn items(list: &Value) -> impl Iterator<Item = &Value> {
        list.as_array().into_iter().flatten()
    }
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let attribute = |pair: &Value| {
        let value = pair["value"].as_object().and_then(|value| value.values().next());
        (text(&pair["key"]), value.map(text).unwrap_or_default())
    };
    let mut spans = Vec::new();
    for resource in items(&batch["resourceSpans"]) {
        for span in items(&resource["scopeSpans"]).flat_map(|scope| items(&scope["spans"])) {
            let attributes = [&resource["resource"]["attributes"], &span["attributes"]];
            spans.push(Span {
                trace: text(&span["traceId"]),
                id: text(&span["spanId"]),
                parent: text(&span["parentSpanId"]),
                name: text(&span["name"]),
                attributes: attributes.into_iter().flat_map(items).map(attribute).collect(),
                has_failed: span["status"]["code"] == 2,
            });
        }
    }
    spans
}
