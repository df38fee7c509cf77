//! Measures the cost of federated queries over several Varve clusters.
//!
//! Compares Varve's federation with a Thanos querier that reads the same clusters through the
//! StoreAPI.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use varve_testkit::free_port;
use varve_wire::prompb::{self, v1};

use super::bench::{Bench, log_progress, median};
use super::delay_proxy::DelayProxy;
use super::process::Process;
use crate::load::http::Connection;

/// Timestamp of the first sample, in Unix seconds.
const START_SECONDS: i64 = 1_700_000_000;
/// Scrape interval, in seconds.
const INTERVAL_SECONDS: i64 = 15;
/// Number of samples per series. They cover ten minutes.
const SAMPLES_PER_SERIES: i64 = 41;
/// Number of series per write request.
const SERIES_PER_REQUEST: u32 = 2000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// The measured queries: name, expression, and whether it is a range query (five minutes at a 15 s
/// step).
const QUERIES: [(&str, &str, bool); 4] = [
    ("global sum", "sum by (job) (rate(x[5m]))", false),
    ("global sum, range query", "sum by (job) (rate(x[5m]))", true),
    ("global average", "avg by (job) (rate(x[5m]))", false),
    (
        "join in one cluster",
        "sum(x{region=\"r3\"} * on (job, instance) group_left () x{region=\"r3\"})",
        false,
    ),
];

/// Parameters of the federation benchmark.
#[derive(Clone, Debug)]
pub struct Params {
    /// Number of clusters.
    pub clusters: usize,
    /// Number of series per cluster.
    pub series: u32,
    /// One-way network delay between clusters.
    pub delay: Duration,
    /// Number of measured repetitions of each query, after one warm-up.
    pub repetitions: usize,
    /// Path of the Thanos binary.
    pub thanos: PathBuf,
}

struct Cluster {
    process: Process,
    http: u16,
}

fn get(port: u16, path: &str) -> io::Result<String> {
    let mut connection = Connection::new(&format!("127.0.0.1:{port}"), REQUEST_TIMEOUT);
    let response = connection.send("GET", path, "", &[])?;
    let text = || format!("GET {path} returned {}: {}", response.status, response.body);
    if response.status == 200 { Ok(response.body) } else { Err(io::Error::other(text())) }
}

fn start(bench: &Bench, dir: &Path, config: &str, http: u16) -> io::Result<Cluster> {
    std::fs::create_dir_all(dir)?;
    std::fs::write(dir.join("varve.yaml"), config)?;
    let mut command = Command::new(&bench.varve);
    command.arg("run").arg("--config-file").arg(dir.join("varve.yaml"));
    command.arg("--data-dir").arg(dir.join("data"));
    command.args(["--http-listen", &format!("127.0.0.1:{http}"), "--grpc-listen", "127.0.0.1:0"]);
    let mut process = Process::start(&mut command, &dir.join("log"))?;
    process.wait_for(http, "/-/ready")?;
    Ok(Cluster { process, http })
}

/// Writes ten minutes of samples to a cluster. The series are counters spread over 100 jobs.
fn populate(http: u16, series: u32) -> io::Result<()> {
    let mut connection = Connection::new(&format!("127.0.0.1:{http}"), REQUEST_TIMEOUT);
    let label = |name: &str, value: String| v1::Label { name: name.to_owned(), value };
    for first in (0..series).step_by(SERIES_PER_REQUEST as usize) {
        let time_series = |number: u32| {
            let labels = vec![
                label("__name__", "x".to_owned()),
                label("instance", format!("10.0.{}.{}:9090", number / 250, number % 250)),
                label("job", format!("job-{}", number % 100)),
            ];
            let sample = |index: i64| v1::Sample {
                timestamp: (START_SECONDS + index * INTERVAL_SECONDS) * 1000,
                value: (index * i64::from(number % 977)) as f64,
            };
            let samples = (0..SAMPLES_PER_SERIES).map(sample).collect();
            v1::TimeSeries { labels, samples, ..v1::TimeSeries::default() }
        };
        let timeseries = (first..series.min(first + SERIES_PER_REQUEST)).map(time_series).collect();
        let body = prompb::compress(&v1::WriteRequest { timeseries, metadata: Vec::new() });
        let headers = "Content-Type: application/x-protobuf\r\nContent-Encoding: snappy\r\n";
        let response = connection.send("POST", "/api/v1/write", headers, &body)?;
        if response.status / 100 != 2 {
            return Err(io::Error::other(format!(
                "write returned {}: {}",
                response.status, response.body
            )));
        }
    }
    Ok(())
}

fn path(query: &str, is_range: bool) -> String {
    let escaped: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let end = START_SECONDS + (SAMPLES_PER_SERIES - 1) * INTERVAL_SECONDS;
    match is_range {
        true => {
            format!("/api/v1/query_range?query={escaped}&start={}&end={end}&step=15", end - 300)
        }
        false => format!("/api/v1/query?query={escaped}&time={end}"),
    }
}

/// Starts the clusters and the Thanos querier, runs the queries, and writes the report.
///
/// # Errors
/// Fails if a server or a request fails.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let root = bench.temp.join("clusters");
    let ports: Vec<_> = (0..params.clusters).map(|_| (free_port(), free_port())).collect();
    let proxies = ports[1..].iter().map(|(http, store)| {
        Ok((DelayProxy::start(*http, params.delay)?, DelayProxy::start(*store, params.delay)?))
    });
    let proxies = proxies.collect::<io::Result<Vec<(DelayProxy, DelayProxy)>>>()?;
    let mut clusters = Vec::new();
    for (number, (http, store)) in ports.iter().enumerate() {
        let remote_config = |(index, (proxy, _)): (usize, &(DelayProxy, DelayProxy))| {
            format!(
                "{{label_value: r{}, url: 'http://127.0.0.1:{}', timeout: 5m}}",
                index + 1,
                proxy.port()
            )
        };
        let remotes: Vec<String> = match number {
            0 => proxies.iter().enumerate().map(remote_config).collect(),
            _ => Vec::new(),
        };
        let config = format!(
            "federation: {{label: region, label_value: r{number}, clusters: [{}], \
             store_api: {{listen: '127.0.0.1:{store}'}}}}\nquerier: {{timeout: 5m}}\n",
            remotes.join(", ")
        );
        clusters.push(start(bench, &root.join(format!("r{number}")), &config, *http)?);
        populate(*http, params.series)?;
        log_progress(&format!("loaded cluster r{number}"));
    }
    let mut thanos = Command::new(&params.thanos);
    let (http, grpc) = (free_port(), free_port());
    thanos.args(["query", "--no-query.partial-response", "--query.timeout=5m"]);
    thanos.arg(format!("--http-address=127.0.0.1:{http}"));
    thanos.arg(format!("--grpc-address=127.0.0.1:{grpc}"));
    let remote_ports = proxies.iter().map(|(_, proxy)| proxy.port());
    for port in std::iter::once(ports[0].1).chain(remote_ports) {
        thanos.arg(format!("--endpoint=127.0.0.1:{port}"));
    }
    let mut thanos = Process::start(&mut thanos, &root.join("thanos.log"))?;
    thanos.wait_for(http, "/-/ready")?;

    let mut report = bench.report("clusters", "Cost of federated queries over ten clusters");
    report.notes = vec![format!(
        "{} single-node Varve clusters run on this machine, with a one-way delay of {delay_ms} \
         ms between them. Each has {} series of `x`, covering ten minutes at 15 s. The first \
         cluster federates the others (`federation.clusters`). The Thanos querier reads all \
         clusters through the StoreAPI. Each query runs once to warm up, followed by {} measured \
         run(s). Latency is the median. Bytes are the traffic between clusters per query, and \
         CPU is the total of all processes per query.",
        params.clusters,
        params.series,
        params.repetitions,
        delay_ms = params.delay.as_millis(),
    )];
    report.header = [
        "Query",
        "Querier",
        "Latency (ms)",
        "Bytes",
        "CPU (s)",
        "Varve / Thanos: latency, bytes, CPU",
    ]
    .map(str::to_owned)
    .to_vec();
    let bytes = || proxies.iter().map(|(http, store)| http.bytes() + store.bytes()).sum::<u64>();
    for (name, query, is_range) in QUERIES {
        let path = path(query, is_range);
        let mut measured = Vec::new();
        for (querier, port) in [("Varve", clusters[0].http), ("Thanos", http)] {
            let cpu = || {
                let all = clusters.iter().map(|cluster| cluster.process.cpu()).sum::<Duration>();
                (all + thanos.cpu()).as_secs_f64()
            };
            get(port, &path)?;
            let (bytes_before, cpu_before, mut times) = (bytes(), cpu(), Vec::new());
            for _ in 0..params.repetitions {
                let started = Instant::now();
                get(port, &path)?;
                times.push(started.elapsed().as_secs_f64() * 1e3);
            }
            let repetition_count = params.repetitions.max(1) as f64;
            let row = [
                median(times),
                (bytes() - bytes_before) as f64 / repetition_count,
                (cpu() - cpu_before) / repetition_count,
            ];
            log_progress(&format!("{name}, {querier}: {row:?}"));
            measured.push((querier, row));
        }
        let ratio = |index: usize| measured[0].1[index] / measured[1].1[index].max(1e-9);
        let ratios = format!("{:.3}, {:.5}, {:.3}", ratio(0), ratio(1), ratio(2));
        for (querier, [latency, bytes, cpu]) in &measured {
            let ratios = if *querier == "Varve" { ratios.clone() } else { String::new() };
            let figures = [format!("{latency:.0}"), format!("{bytes:.0}"), format!("{cpu:.2}")];
            let names = [format!("{name}: `{query}`"), (*querier).to_owned()];
            report.rows.push(names.into_iter().chain(figures).chain([ratios]).collect());
        }
    }
    report.write(&bench.results)?;
    drop((clusters, thanos));
    std::fs::remove_dir_all(&root)
}
