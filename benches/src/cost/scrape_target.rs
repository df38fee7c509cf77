//! A scrape target that serves the synthetic cluster's pods in the Prometheus text format.

use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

use varve_model::METRIC_NAME;

use crate::load::kube::{ClusterSpec, POD_SERIES, Pod};

/// Serves `series` series from a background thread until the process exits, and returns the port.
///
/// # Errors
/// Fails if no port can be bound.
pub fn serve(series: u32) -> io::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    let spec = ClusterSpec {
        pods: series.div_ceil(POD_SERIES as u32),
        seed: 1,
        start_ms: 0,
        interval_ms: 30_000,
        jitter_ms: 0,
        churn: 0.0,
        rollout: None,
        replica: None,
    };
    std::thread::spawn(move || {
        let pods = (0..spec.pods).map(|number| Pod::new(&spec, number, 0, |_| {}));
        let mut pods: Vec<(Vec<String>, Pod)> = pods.map(|pod| (names(&pod, &spec), pod)).collect();
        for stream in listener.incoming().flatten() {
            // An error only means that the client disconnected.
            let _ = respond(stream, &mut pods);
        }
    });
    Ok(port)
}

/// Returns each series of a pod as `name{labels}`, in the text format.
fn names(pod: &Pod, spec: &ClusterSpec) -> Vec<String> {
    let name = |labels: varve_model::Labels| {
        let mut text = format!("{}{{", labels.get(METRIC_NAME));
        for (name, value) in labels.iter().filter(|(name, _)| *name != METRIC_NAME) {
            let _ = write!(text, "{name}={value:?},");
        }
        text + "}"
    };
    pod.label_sets(spec).into_iter().map(name).collect()
}

fn respond(stream: TcpStream, pods: &mut [(Vec<String>, Pod)]) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    while reader.read_line(&mut line)? > 2 {
        line.clear();
    }
    let mut body = String::new();
    for (names, pod) in pods {
        for (name, value) in names.iter().zip(pod.step()) {
            let _ = writeln!(body, "{name} {value}");
        }
    }
    let headers = "Content-Type: text/plain; version=0.0.4\r\nConnection: close";
    let length = body.len();
    let head = format!("HTTP/1.1 200 OK\r\n{headers}\r\nContent-Length: {length}\r\n\r\n");
    reader.get_mut().write_all((head + &body).as_bytes())
}
