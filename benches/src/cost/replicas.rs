//! Measures the cost of ingesting samples with a replication factor of three, compared with Thanos
//! Receive and Cortex.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use varve_testkit::free_port;

use super::bench::{Bench, log_progress};
use super::machine;
use super::process::{Process, memory};

/// Time for ready nodes to discover each other before the load starts.
const DISCOVERY_DELAY: Duration = Duration::from_secs(8);

/// Parameters of the replication benchmark.
#[derive(Clone, Debug)]
pub struct Params {
    /// Number of series.
    pub series: u32,
    /// Number of samples per series.
    pub scrapes: u32,
    /// Path of the Thanos binary.
    pub thanos: PathBuf,
    /// Path of the Cortex binary.
    pub cortex: PathBuf,
}

#[derive(Clone, Copy, Debug)]
enum Product {
    Varve,
    Thanos,
    Cortex,
}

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
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let mut report = bench.report("cost-replicas", "Cost of three replicas");
    let versions = [("Thanos", &params.thanos), ("Cortex", &params.cortex)];
    let versions =
        versions.map(|(name, command_for)| format!("{name}: {}", machine::version(command_for)));
    report.environment.extend(versions);
    report.notes = vec![format!(
        "The load is {} scrapes of {} Kubernetes-like series, sent to the first node as fast as \
         it accepts them. Every node has a replica of every series. CPU time and memory (RSS at \
         the end) are totals over all nodes and exclude the client. No node has built a block \
         yet. Traffic between nodes is all loopback traffic minus the client's request bodies. \
         Varve acknowledges after fdatasync on a majority and seals every {} s. The peers \
         acknowledge before they sync.",
        params.scrapes, params.series, bench.seal_seconds
    )];
    let header = [
        "Product",
        "Nodes",
        "CPU (s/M samples)",
        "Memory (B/series)",
        "Traffic between nodes (B/sample)",
    ];
    report.header = header.map(str::to_owned).to_vec();
    for (product, nodes) in
        [(Product::Varve, 1), (Product::Varve, 3), (Product::Thanos, 3), (Product::Cortex, 3)]
    {
        let row = measure(bench, params, product, nodes)?;
        log_progress(&row.join(" | "));
        report.rows.push(row);
    }
    report.write(&bench.results)
}

fn measure(
    bench: &Bench,
    params: &Params,
    product: Product,
    nodes: usize,
) -> io::Result<Vec<String>> {
    let root = bench.temp.join("replicas");
    let _ = std::fs::remove_dir_all(&root);
    let ports = |_| Ports { http: free_port(), grpc: free_port(), extra: free_port() };
    let all: Vec<Ports> = (0..nodes).map(ports).collect();
    let mut processes = Vec::new();
    for node_ports in &all {
        let dir = root.join(node_ports.http.to_string());
        std::fs::create_dir_all(&dir)?;
        let (mut command, ready) = match product {
            Product::Varve => (varve(bench, &dir, node_ports)?, "/-/ready"),
            Product::Thanos => (thanos(params, node_ports, &all)?, "/-/ready"),
            Product::Cortex => (cortex(params, node_ports, &all)?, "/ready"),
        };
        let mut process = Process::start(command.current_dir(&dir), &dir.join("log"))?;
        process.wait_for(node_ports.http, ready)?;
        processes.push(process);
    }
    sleep(DISCOVERY_DELAY);
    let url = match product {
        Product::Thanos => format!("http://127.0.0.1:{}/api/v1/receive", all[0].extra),
        _ => format!("http://127.0.0.1:{}/api/v1/push", all[0].http),
    };
    let cpu = || processes.iter().map(Process::cpu).sum::<Duration>().as_secs_f64();
    let (cpu_before, bytes_before) = (cpu(), loopback_bytes()?);
    let flags = [format!("--series={}", params.series), format!("--scrapes={}", params.scrapes)];
    let load = Bench::wait_for_load(bench.start_load(&url, &flags)?)?;
    // Let the third replica catch up.
    sleep(Duration::from_secs(1));
    let samples = load.number("acknowledged");
    let resident: u64 = processes.iter().filter_map(|node| memory(node.pid(), "VmRSS")).sum();
    let row = vec![
        format!("{product:?}"),
        nodes.to_string(),
        format!("{:.2}", (cpu() - cpu_before) / samples * 1e6),
        (resident / u64::from(params.series)).to_string(),
        format!("{:.1}", (loopback_bytes()? - bytes_before - load.number("bytes")) / samples),
    ];
    drop(processes);
    std::fs::remove_dir_all(&root).map(|()| row)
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

fn varve(bench: &Bench, dir: &Path, node_ports: &Ports) -> io::Result<Command> {
    let config = format!("ingester: {{seal_interval: {}s, cut_delay: 720h}}", bench.seal_seconds);
    std::fs::write(dir.join("varve.yaml"), config)?;
    let mut command = command_for(&bench.varve)?;
    command
        .args(["run", "--config-file=varve.yaml", "--bucket-url"])
        .arg(dir.with_file_name("bucket"));
    command.arg(format!("--http-listen=127.0.0.1:{}", node_ports.http));
    command.arg(format!("--grpc-listen=127.0.0.1:{}", node_ports.grpc));
    Ok(command)
}

fn thanos(params: &Params, node_ports: &Ports, all: &[Ports]) -> io::Result<Command> {
    let endpoints: Vec<String> =
        all.iter().map(|node| format!("127.0.0.1:{}", node.grpc)).collect();
    let mut command = command_for(&params.thanos)?;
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
        format!("--receive.hashrings={}", serde_json::json!([{"endpoints": endpoints}])),
    ]);
    Ok(command)
}

fn cortex(params: &Params, node_ports: &Ports, all: &[Ports]) -> io::Result<Command> {
    let mut command = command_for(&params.cortex)?;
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
