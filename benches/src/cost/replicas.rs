//! Measures the cost of ingesting samples with a replication factor of three, compared with Thanos
//! Receive and Cortex.

use std::io;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use varve_testkit::free_port;

use super::bench::Bench;
use super::figures::{self, Figures};
use super::nodes::Nodes;
use super::process::{Process, empty_dir, memory, wait_until_ready};
use super::setup::Kind;

/// Time for ready nodes to discover each other before the load starts.
const DISCOVERY_DELAY: Duration = Duration::from_secs(8);

/// Parameters of the replication benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of series.
    #[arg(long, default_value_t = 100_000)]
    pub series: u32,
    /// Number of samples per series.
    #[arg(long, default_value_t = 120)]
    pub scrapes: u32,
    /// Send one scrape every 15 s, and leave all of Varve's settings at their defaults.
    #[arg(long)]
    pub real_time: bool,
}

/// Returns the command for one node of a peer, given its binary, its ports and all nodes' ports.
type PeerCommand = fn(&Path, &Ports, &[Ports]) -> io::Result<Command>;

/// The listen ports of a node. Thanos uses `extra` for remote write, and Cortex uses it for gossip.
struct Ports {
    http: u16,
    grpc: u16,
    extra: u16,
}

/// Runs the benchmark and writes the report.
///
/// # Errors
/// Fails if a server fails or refuses samples.
pub fn run(bench: &Bench, params: Params) -> io::Result<()> {
    let mut report = bench.report("cost-replicas", "Cost of three replicas");
    let (pace, seal_seconds) = match params.real_time {
        true => ("in real time, at a 15 s interval", 600),
        false => ("as fast as it accepts them", bench.seal_seconds),
    };
    report.notes = vec![format!(
        "The load is {} scrapes of {} Kubernetes-like series, sent to the first node {pace}. \
         Every node has a replica of every series. CPU time and memory (RSS at \
         the end) are totals over all nodes and exclude the client. No node has built a block \
         yet. Traffic between nodes is all loopback traffic minus the client's request bodies. \
         Varve acknowledges after fdatasync on a majority and seals every {seal_seconds} s. The peers \
         acknowledge before they sync.",
        params.scrapes, params.series
    )];
    let mut columns = Vec::new();
    for kind in &bench.servers {
        columns.push((kind.name(), measure_varve(bench, params, *kind, 3)?));
    }
    columns.push(("Varve, one node", measure_varve(bench, params, Kind::Varve, 1)?));
    if let Some(program) = &bench.thanos {
        let (nodes, all) = start_peer(bench, program, thanos, "/-/ready")?;
        let url = format!("http://127.0.0.1:{}/api/v1/receive", all[0].extra);
        columns.push(("Thanos", measure(bench, params, &Vec::from_iter(&nodes), &url)?));
    }
    if let Some(program) = &bench.cortex {
        let (nodes, all) = start_peer(bench, program, cortex, "/ready")?;
        let url = format!("http://127.0.0.1:{}/api/v1/push", all[0].http);
        columns.push(("Cortex", measure(bench, params, &Vec::from_iter(&nodes), &url)?));
    }
    figures::write(bench, report, &columns)
}

fn measure_varve(bench: &Bench, params: Params, kind: Kind, count: usize) -> io::Result<Figures> {
    let setup = if params.real_time { Bench::default_setup } else { Bench::setup };
    let nodes = Nodes::start(&setup(bench, kind, "replicas"), count)?;
    let processes: Vec<&Process> = nodes.all.iter().map(|node| &node.process).collect();
    measure(bench, params, &processes, &nodes.all[0].write_url())
}

/// Starts three nodes of a peer, and waits until `ready_path` returns 200 on each.
fn start_peer(
    bench: &Bench,
    program: &Path,
    command: PeerCommand,
    ready_path: &str,
) -> io::Result<(Vec<Process>, [Ports; 3])> {
    let root = bench.temp.join("replicas");
    empty_dir(&root)?;
    let all = [(); 3].map(|()| Ports { http: free_port(), grpc: free_port(), extra: free_port() });
    let mut processes = Vec::new();
    for node_ports in &all {
        let dir = root.join(node_ports.http.to_string());
        std::fs::create_dir(&dir)?;
        let mut command = command(program, node_ports, &all)?;
        let mut process = Process::try_start("node", &dir, command.current_dir(&dir))?;
        wait_until_ready(&mut process, node_ports.http, ready_path)?;
        processes.push(process);
    }
    sleep(DISCOVERY_DELAY);
    Ok((processes, all))
}

fn measure(bench: &Bench, params: Params, nodes: &[&Process], url: &str) -> io::Result<Figures> {
    let cpu = || nodes.iter().map(|node| node.cpu().as_secs_f64()).sum::<f64>();
    let (cpu_before, bytes_before) = (cpu(), loopback_bytes()?);
    let flags = [
        format!("--series={}", params.series),
        format!("--scrapes={}", params.scrapes),
        format!("--speed={}", if params.real_time { "1" } else { "fast" }),
    ];
    let load = Bench::wait_for_load(bench.start_load(url, &flags)?)?;
    // Let the third replica catch up.
    sleep(Duration::from_secs(1));
    let samples = load.number("acknowledged");
    let resident: u64 = nodes.iter().filter_map(|node| memory(node.pid(), "VmRSS")).sum();
    let traffic = loopback_bytes()? - bytes_before - load.number("bytes");
    let mut figures = Figures::default();
    figures.add("CPU per million samples (s)", (cpu() - cpu_before) / samples * 1e6);
    figures.add("Memory per series (B)", resident as f64 / f64::from(params.series));
    figures.add("Traffic between nodes per sample (B)", traffic / samples);
    figures.add("Write p99 (s)", load.number("request_seconds_p99"));
    Ok(figures)
}

fn loopback_bytes() -> io::Result<f64> {
    let text = std::fs::read_to_string("/sys/class/net/lo/statistics/tx_bytes")?;
    text.trim().parse().map_err(io::Error::other)
}

/// Returns a command that runs the binary at `path`. A relative path is made absolute, so that it
/// remains valid if the command's working directory is changed.
fn command_for(path: &Path) -> io::Result<Command> {
    Ok(Command::new(if path.exists() { std::path::absolute(path)? } else { path.to_owned() }))
}

fn thanos(program: &Path, node_ports: &Ports, all: &[Ports]) -> io::Result<Command> {
    let endpoints: Vec<String> =
        all.iter().map(|node| format!("127.0.0.1:{}", node.grpc)).collect();
    let mut command = command_for(program)?;
    command.args([
        "receive",
        "--receive.replication-factor=3",
        "--receive.capnproto-address=127.0.0.1:0",
    ]);
    command.args([
        format!("--label=replica=\"{}\"", node_ports.http),
        format!("--http-address=127.0.0.1:{}", node_ports.http),
        format!("--grpc-address=127.0.0.1:{}", node_ports.grpc),
        format!("--remote-write.address=127.0.0.1:{}", node_ports.extra),
        format!("--receive.local-endpoint=127.0.0.1:{}", node_ports.grpc),
        format!("--receive.hashrings={}", json!([{"endpoints": endpoints}])),
    ]);
    Ok(command)
}

fn cortex(program: &Path, node_ports: &Ports, all: &[Ports]) -> io::Result<Command> {
    let mut command = command_for(program)?;
    command.args([
        "-target=distributor,ingester",
        "-auth.enabled=false",
        "-server.http-listen-address=127.0.0.1",
        "-server.grpc-listen-address=127.0.0.1",
        "-ring.store=memberlist",
        "-memberlist.bind-addr=127.0.0.1",
        "-memberlist.abort-if-join-fails=false",
        "-ingester.lifecycler.addr=127.0.0.1",
        "-ingester.min-ready-duration=0s",
        "-distributor.replication-factor=3",
        "-distributor.shard-by-all-labels=true",
        "-distributor.ingestion-rate-limit=1e9",
        "-distributor.ingestion-burst-size=1000000000",
        "-blocks-storage.backend=filesystem",
        "-blocks-storage.filesystem.dir=../bucket",
    ]);
    command.args([
        format!("-server.http-listen-port={}", node_ports.http),
        format!("-server.grpc-listen-port={}", node_ports.grpc),
        format!("-ingester.lifecycler.ID={}", node_ports.http),
        format!("-memberlist.bind-port={}", node_ports.extra),
        format!("-memberlist.join=127.0.0.1:{}", all[0].extra),
    ]);
    Ok(command)
}
