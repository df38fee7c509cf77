//! Measures write latency over slow links, after crashes, while partitions move, and while a disk
//! is stalled.

use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use varve_testkit::Proxy;

use crate::clock::now_ms;
use crate::cost::bench::{maximum, median};
use crate::cost::client::{self, Client, concurrently};
use crate::cost::figures::Figures;
use crate::cost::nodes::Nodes;
use crate::cost::process::{empty_dir, output};
use crate::cost::server::loopback;
use crate::cost::setup::Setup;
use crate::load::series_set::SeriesSet;

/// Number of concurrent writers. If each has its own tenant, every ingester leads some partitions.
const WRITERS: usize = 12;
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum median pause after a kill, in seconds.
const KILL_PAUSE_TARGET: f64 = 1.5;
/// Maximum median pause while a node joins, in seconds.
const JOIN_PAUSE_TARGET: f64 = 0.2;

pub(super) fn latency(setup: &Setup, seconds: u64, figures: &mut Figures) -> io::Result<()> {
    // Writers share tenants, so that their requests overlap in one replication group.
    const TENANTS: usize = 3;
    let mut nodes = Nodes::new(setup)?;
    for _ in 0..3 {
        nodes.add(|setup| {
            let proxy = Proxy::start(loopback(setup.grpc_port))?;
            proxy.set_delay(Duration::from_millis(25));
            Ok(setup.with(json!({"server": {"advertise_address": proxy.address()}})))
        })?;
    }
    let latencies = latencies_during(&warm_up(&nodes, TENANTS)?, TENANTS, || wait(seconds))?;
    let name = "Median write latency with a 50 ms round trip between nodes (ms)";
    figures.add(name, median(latencies) * 1e3);
    Ok(())
}

pub(super) fn kill(setup: &Setup, figures: &mut Figures) -> io::Result<()> {
    let (mut nodes, address) = start_with_entry(setup)?;
    let pauses = [1, 2, 3].map(|victim| {
        pause_during(&address, || {
            nodes.all[victim].process.kill();
            wait(3)?;
            nodes.all[victim].restart()?;
            // Leadership returns to the preferred replicas after ten seconds.
            wait(13)
        })
    });
    add_pauses(figures, "after a kill", pauses, KILL_PAUSE_TARGET)
}

pub(super) fn join(setup: &Setup, figures: &mut Figures) -> io::Result<()> {
    let (mut nodes, address) = start_with_entry(setup)?;
    let pauses = [4, 5, 6].map(|ingesters| {
        pause_during(&address, || {
            nodes.add(|setup| Ok(setup.with_roles("ingester")))?;
            nodes.wait_for_convergence(ingesters)
        })
    });
    add_pauses(figures, "while a node joins", pauses, JOIN_PAUSE_TARGET)
}

pub(super) fn stall(setup: &Setup, figures: &mut Figures) -> io::Result<()> {
    let disk = LoopMount::new(setup.dir.with_extension("disk"))?;
    let mut nodes = Nodes::start(setup, 2)?;
    nodes.add(|setup| Ok(Setup { dir: disk.0.join("mount/node"), ..setup }))?;
    let pause = pause_during(&warm_up(&nodes, WRITERS)?, || {
        disk.run("fsfreeze --freeze mount; sleep 10; fsfreeze --unfreeze mount; sleep 3")
    })?;
    figures.add("Write pause during a disk stall of 10 s (s)", pause);
    Ok(())
}

/// Starts a node that receives all writes, and three ingesters. Returns them with the first node's
/// address.
fn start_with_entry(setup: &Setup) -> io::Result<(Nodes, String)> {
    let mut nodes = Nodes::new(setup)?;
    for roles in ["ingester", "ingester", "ingester", "distributor,querier,store-gateway"] {
        nodes.add(|setup| Ok(setup.with_roles(roles)))?;
    }
    nodes.all.rotate_right(1);
    let address = warm_up(&nodes, WRITERS)?;
    Ok((nodes, address))
}

/// Waits for three ingesters and opens the tenants' partitions. Returns the first node's address.
fn warm_up(nodes: &Nodes, tenants: usize) -> io::Result<String> {
    nodes.wait_for_convergence(3)?;
    let address = nodes.all[0].address().to_owned();
    latencies_during(&address, tenants, || wait(3)).map(|_| address)
}

fn add_pauses(
    figures: &mut Figures,
    when: &str,
    pauses: [io::Result<f64>; 3],
    target: f64,
) -> io::Result<()> {
    let pauses = pauses.into_iter().collect::<io::Result<Vec<f64>>>()?;
    figures.add(format!("Longest write pause {when} (s)"), maximum(&pauses));
    figures.add_with_target(&format!("Median write pause {when} (s)"), median(pauses), target);
    Ok(())
}

fn pause_during(address: &str, event: impl FnOnce() -> io::Result<()>) -> io::Result<f64> {
    latencies_during(address, WRITERS, event).map(|latencies| maximum(&latencies))
}

/// Writes while `event` runs, and returns the latency of each write in seconds.
fn latencies_during(
    address: &str,
    tenants: usize,
    event: impl FnOnce() -> io::Result<()>,
) -> io::Result<Vec<f64>> {
    let stop = AtomicBool::new(false);
    let write = |writer: usize| {
        let mut client = Client::new(address).tenant(&format!("tenant-{}", writer % tenants));
        let (series, mut latencies) = (SeriesSet::pods(50, &format!("writer{writer}")), Vec::new());
        while !stop.load(Ordering::Relaxed) {
            latencies.push(client.write(&series.scrape(now_ms()))?);
            sleep(WRITE_INTERVAL);
        }
        Ok(latencies)
    };
    std::thread::scope(|scope| {
        let writers = scope.spawn(|| concurrently(WRITERS, write));
        let outcome = event();
        stop.store(true, Ordering::Relaxed);
        outcome.and(client::join(writers)).map(|latencies| latencies.concat())
    })
}

/// Sleeps as an event that cannot fail.
fn wait(seconds: u64) -> io::Result<()> {
    sleep(Duration::from_secs(seconds));
    Ok(())
}

/// A directory with a file system image, which is mounted at `mount` until the value is dropped.
struct LoopMount(PathBuf);

impl LoopMount {
    fn new(dir: PathBuf) -> io::Result<Self> {
        empty_dir(&dir)?;
        let disk = Self(dir);
        disk.run(
            "truncate -s 4G image; mkfs.ext4 -q image; mkdir mount; mount -o loop image mount",
        )?;
        Ok(disk)
    }

    fn run(&self, script: &str) -> io::Result<()> {
        output(Command::new("sh").args(["-ec", script]).current_dir(&self.0)).map(drop)
    }
}

impl Drop for LoopMount {
    fn drop(&mut self) {
        let _ = self.run("umount mount");
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
