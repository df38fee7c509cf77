//! Measures the cost of federated queries over several Varve clusters.
//!
//! Compares Varve's federation with a Thanos querier that reads the same clusters through the
//! StoreAPI.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;
use varve_testkit::{Proxy, free_port};

use super::bench::{Bench, median};
use super::client::Client;
use super::dashboards::{instant_path, range_path};
use super::figures::{self, Figures};
use super::process::Process;
use super::server::{Server, loopback};
use super::setup::{Kind, Setup};
use crate::load::protobuf;

/// Timestamp of the first sample, in Unix seconds.
const START_SECONDS: i64 = 1_700_000_000;
/// Scrape interval, in seconds.
const INTERVAL_SECONDS: i64 = 15;
/// Number of samples per series. They cover ten minutes.
const SAMPLES_PER_SERIES: i64 = 41;
/// Number of series per write request.
const SERIES_PER_REQUEST: u32 = 2000;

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
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of clusters.
    #[arg(long, default_value_t = 10)]
    pub clusters: usize,
    /// Number of series per cluster.
    #[arg(long, default_value_t = 100_000)]
    pub series: u32,
    /// One-way network delay between clusters, in milliseconds.
    #[arg(long, default_value_t = 25)]
    pub delay: u64,
    /// Number of warm repetitions of each query.
    #[arg(long, default_value_t = 5)]
    pub repetitions: usize,
}

/// Single-node clusters of one build. The first cluster federates the others.
struct Federation {
    clusters: Vec<Server>,
    /// The proxies for the HTTP API and the StoreAPI of all clusters but the first.
    proxies: Vec<Proxy>,
    /// The StoreAPI addresses, as seen from the first cluster.
    stores: Vec<SocketAddr>,
}

/// Measures the federation of each build and the Thanos querier, and writes the report.
///
/// # Errors
/// Fails if a server or a request fails.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let mut report = bench.report("clusters", "Cost of federated queries over several clusters");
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
        delay_ms = params.delay,
    )];
    let mut columns = Vec::new();
    for kind in &bench.servers {
        let federation = Federation::start(bench, *kind, params)?;
        let entry = &federation.clusters[0];
        columns.push((kind.name(), federation.measure(entry.client(), None, params)?));
        if let (Kind::Varve, Some(program)) = (kind, &bench.thanos) {
            let (thanos, client) = start_thanos(program, &federation.stores, &entry.setup.dir)?;
            columns.push(("Thanos", federation.measure(client, Some(&thanos), params)?));
        }
    }
    figures::write(bench, report, &columns)
}

impl Federation {
    fn start(bench: &Bench, kind: Kind, params: Params) -> io::Result<Self> {
        let (mut clusters, mut proxies, mut stores) = (Vec::new(), Vec::new(), Vec::new());
        let mut delayed = |target: SocketAddr| -> io::Result<SocketAddr> {
            let proxy = Proxy::start(target)?;
            proxy.set_delay(Duration::from_millis(params.delay));
            let address = proxy.address();
            proxies.push(proxy);
            Ok(address)
        };
        let mut remotes = Vec::new();
        // The first cluster starts last, because its configuration lists the others.
        for number in (0..params.clusters).rev() {
            let (region, store) = (format!("r{number}"), loopback(free_port()));
            let setup = bench.default_setup(kind, &format!("clusters-{region}")).with(json!({
                "federation": {"label": "region", "label_value": region, "store_api": {"listen": store}},
                "querier": {"timeout": "5m"},
            }));
            let setup = if number == 0 {
                stores.push(store);
                setup.with(json!({"federation": {"clusters": remotes}}))
            } else {
                let url = format!("http://{}", delayed(loopback(setup.http_port))?);
                remotes.push(json!({"label_value": region, "url": url, "timeout": "5m"}));
                stores.push(delayed(store)?);
                setup
            };
            clusters.insert(0, start_and_populate(setup, params.series)?);
        }
        Ok(Self { clusters, proxies, stores })
    }

    /// Runs all queries through `client`. The CPU time includes the separate `querier`, if any.
    fn measure(
        &self,
        mut client: Client,
        querier: Option<&Process>,
        params: Params,
    ) -> io::Result<Figures> {
        let processes = || self.clusters.iter().map(|cluster| &cluster.process).chain(querier);
        let cpu = || processes().map(Process::cpu).sum::<Duration>().as_secs_f64();
        let bytes = || self.proxies.iter().map(Proxy::bytes).sum::<u64>() as f64;
        let mut figures = Figures::default();
        for (name, query, is_range) in QUERIES {
            let path = path(query, is_range);
            client.get(&path)?;
            let (bytes_before, cpu_before, mut times) = (bytes(), cpu(), Vec::new());
            for _ in 0..params.repetitions {
                let started = Instant::now();
                client.get(&path)?;
                times.push(started.elapsed().as_secs_f64() * 1e3);
            }
            let count = params.repetitions as f64;
            figures.add(format!("{name}: latency (ms) of `{query}`"), median(times));
            figures.add(format!("{name}: bytes"), (bytes() - bytes_before) / count);
            figures.add(format!("{name}: CPU (s)"), (cpu() - cpu_before) / count);
        }
        Ok(figures)
    }
}

/// Starts a cluster and writes ten minutes of samples. The series are counters of 100 jobs.
fn start_and_populate(setup: Setup, series: u32) -> io::Result<Server> {
    let server = Server::start(setup)?;
    let (mut client, steps) = (server.client(), 0..SAMPLES_PER_SERIES);
    let time = |step: i64| (START_SECONDS + step * INTERVAL_SECONDS) * 1000;
    let times: Vec<i64> = steps.clone().map(time).collect();
    for first in (0..series).step_by(SERIES_PER_REQUEST as usize) {
        let mut request = Vec::new();
        for number in first..series.min(first + SERIES_PER_REQUEST) {
            let instance = format!("10.0.{}.{}:9090", number / 250, number % 250);
            let (job, mut labels) = (format!("job-{}", number % 100), Vec::new());
            protobuf::labels(
                vec![("__name__", "x"), ("instance", &instance), ("job", &job)],
                &mut labels,
            );
            let value = |step: i64| (step * i64::from(number % 977)) as f64;
            let values: Vec<f64> = steps.clone().map(value).collect();
            protobuf::column(&labels, &times, &values, &mut request);
        }
        client.write(&request)?;
    }
    Ok(server)
}

fn start_thanos(
    program: &Path,
    stores: &[SocketAddr],
    dir: &Path,
) -> io::Result<(Process, Client)> {
    let http = loopback(free_port());
    let mut command = Command::new(program);
    command.args(["query", "--no-query.partial-response", "--query.timeout=5m"]);
    command.arg(format!("--http-address={http}"));
    command.arg(format!("--grpc-address={}", loopback(free_port())));
    command.args(stores.iter().map(|store| format!("--endpoint={store}")));
    let mut process = Process::start(&mut command, &dir.join("thanos.log"))?;
    process.wait_for(http.port(), "/-/ready")?;
    // The querier is ready before it has connected to its stores.
    std::thread::sleep(Duration::from_secs(10));
    Ok((process, Client::new(&http.to_string())))
}

fn path(query: &str, is_range: bool) -> String {
    let end_ms = (START_SECONDS + (SAMPLES_PER_SERIES - 1) * INTERVAL_SECONDS) * 1000;
    if is_range {
        range_path(query, end_ms - 300_000, end_ms, 15)
    } else {
        instant_path(query, end_ms)
    }
}
