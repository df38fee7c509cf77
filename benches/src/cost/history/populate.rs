//! Loads a dataset into a server, unless an earlier run already did.
//!
//! Varve imports the blocks, Prometheus uses them directly, and VictoriaMetrics receives their
//! samples through remote write.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use varve_model::TimeRange;
use varve_tsdb::block::{BlockReader, LocalFiles};

use super::dataset::{Blocks, Dataset};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::client::{Client, concurrently};
use crate::cost::process::{Process, empty_dir};
use crate::cost::server::Server;
use crate::cost::setup::{Kind, Setup};
use crate::load::protobuf;

/// Number of remote write connections to VictoriaMetrics.
const SENDERS: usize = 2;
/// Uncompressed size at which a write request is sent.
const REQUEST_BYTES: usize = 4 << 20;

/// Returns a setup in which the server retains and serves data of any age, without results caches.
pub(super) fn setup(bench: &Bench, kind: Kind, name: &str) -> Setup {
    let flags: &[&str] = match kind {
        Kind::Varve | Kind::Baseline => &[],
        Kind::Victoria => &["-retentionPeriod=100y"],
        // Disable compaction, so that each day remains one block. Prometheus would otherwise
        // merge the blocks, because the retention is long.
        Kind::Prometheus => &[
            "--storage.tsdb.retention.time=100y",
            "--storage.tsdb.min-block-duration=2h",
            "--storage.tsdb.max-block-duration=2h",
        ],
    };
    let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    Setup { caches: false, flags, ..bench.setup(kind, name) }
}

/// Populates the server's data directory with the dataset, unless an earlier run already did.
///
/// # Errors
/// Fails if the blocks cannot be generated or the server rejects them.
pub(super) fn populate(bench: &Bench, data: &Dataset, setup: Setup) -> io::Result<Setup> {
    let marker = setup.dir.with_extension("filled");
    if marker.exists() {
        return Ok(setup);
    }
    let blocks = data.blocks(bench)?;
    empty_dir(&setup.dir)?;
    let started = Instant::now();
    match setup.kind {
        Kind::Varve | Kind::Baseline => {
            let mut import = import_command(&blocks.dir, &setup);
            Process::try_start("import", &setup.dir, &mut import)?.wait()?;
        }
        Kind::Prometheus => blocks.link(&setup.dir.join("data"))?,
        Kind::Victoria => {
            let server = Server::start(setup.clone())?;
            send(&blocks, server.address())?;
            server.flush()?;
            server.stop()?;
        }
    }
    let (name, seconds) = (setup.kind.name(), started.elapsed().as_secs_f64());
    log_progress(&format!("{}: populated {name} in {seconds:.0} s", data.describe()));
    std::fs::write(marker, "")?;
    Ok(setup)
}

/// Returns the setup of a Varve server whose bucket has the dataset, after all compaction that its
/// settings require. Reuses the data of an earlier run if it exists.
fn populate_and_compact(bench: &Bench, data: &Dataset, setup: Setup) -> io::Result<Setup> {
    let setup = populate(bench, data, setup)?;
    let marker = setup.dir.with_extension("compacted");
    if marker.exists() {
        return Ok(setup);
    }
    let started = Instant::now();
    compact(&setup)?;
    let seconds = started.elapsed().as_secs_f64();
    log_progress(&format!("{}: Varve compacted in {seconds:.0} s", data.describe()));
    std::fs::write(marker, "").map(|()| setup)
}

/// Runs a compactor on the data of a stopped Varve server until no work remains.
pub(in crate::cost) fn compact(setup: &Setup) -> io::Result<()> {
    let server = Server::open(setup.clone().with_roles("compactor"))?;
    server.compact()?;
    server.stop()
}

/// Returns the setup of a server that is ready to serve the dataset. Varve has compacted it.
pub(super) fn prepared(bench: &Bench, data: &Dataset, kind: Kind) -> io::Result<Setup> {
    let setup = setup(bench, kind, &format!("{}-filled", data.name()));
    if kind.is_varve() {
        populate_and_compact(bench, data, setup)
    } else {
        populate(bench, data, setup)
    }
}

/// Returns the command that imports the blocks in `source` into a Varve server's bucket.
pub(in crate::cost) fn import_command(source: &Path, setup: &Setup) -> Command {
    let data = setup.dir.join("data");
    let mut command = Command::new(&setup.program);
    command.args(["tools", "import"]).arg(source);
    command.arg("--bucket-url").arg(format!("file://{}", data.join("bucket").display()));
    command.arg("--data-dir").arg(&data);
    command
}

/// Sends all blocks through remote write, one series at a time.
fn send(blocks: &Blocks, address: &str) -> io::Result<()> {
    let sender = |first: usize| {
        let mut client = Client::new(address);
        let mut assigned = blocks.metas.iter().skip(first).step_by(SENDERS);
        assigned.try_for_each(|meta| send_block(&blocks.dir.join(&meta.ulid), &mut client))
    };
    concurrently(SENDERS, sender).map(drop)
}

fn send_block(dir: &Path, client: &mut Client) -> io::Result<()> {
    let files = LocalFiles::new(dir);
    let reader = BlockReader::open(&files).map_err(io::Error::other)?;
    let (mut labels, mut plain) = (Vec::new(), Vec::new());
    for series in reader.series().map_err(io::Error::other)? {
        let series = series.map_err(io::Error::other)?;
        let (floats, _) = series.decode(TimeRange::ALL).map_err(io::Error::other)?;
        labels.clear();
        protobuf::labels(series.labels.iter().collect(), &mut labels);
        protobuf::column(&labels, &floats.times, &floats.values, &mut plain);
        if plain.len() >= REQUEST_BYTES {
            client.write(&plain)?;
            plain.clear();
        }
    }
    client.write(&plain).map(drop)
}
