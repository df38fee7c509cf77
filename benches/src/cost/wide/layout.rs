//! Loads a dataset once per server, and saves a snapshot of the data directory for each layout.
//!
//! Measurements run on a copy of a snapshot, so every run starts from the same files.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;

use super::dataset::Dataset;
use crate::cost::bench::{Bench, log_progress};
use crate::cost::nodes::Nodes;
use crate::cost::process::{empty_dir, output};
use crate::cost::server::Server;
use crate::cost::setup::{Kind, Setup};

const PARTITIONS: u32 = 4;
/// Number of scrapes in two hours.
const WINDOW_SCRAPES: u64 = 240;
/// Number of scrapes between two seals.
const SEAL_SCRAPES: u64 = 20;
/// Timeout for sealing all partitions.
const SEAL_TIMEOUT: Duration = Duration::from_secs(300);

/// The location of the samples, and the processes that serve them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Layout {
    /// No sample is shipped. The second hour is sealed every ten minutes, and the last ten minutes
    /// are open.
    Head,
    /// Varve has shipped all samples, and VictoriaMetrics has merged them.
    Blocks,
    /// Like `blocks` with one more scrape, so that the series are in a head and in a block.
    Both,
    /// Like `both`, with the ingester, store-gateway and querier in separate processes.
    Roles,
    /// Like `head`, with the processes of `roles`.
    RolesHead,
}

impl Layout {
    /// Returns whether a server can have this layout.
    pub(super) fn supports(self, kind: Kind) -> bool {
        kind.is_varve() || !self.has_separate_roles()
    }

    /// Returns the number of stored scrapes.
    pub(super) fn scrapes(self) -> u64 {
        WINDOW_SCRAPES + u64::from(matches!(self, Self::Both | Self::Roles))
    }

    /// Starts the processes of a loaded server. The last process accepts queries.
    pub(super) fn start(self, bench: &Bench, data: &Dataset, kind: Kind) -> io::Result<Nodes> {
        let mut nodes = Nodes::new(&setup(bench, data, kind))?;
        let setup = nodes.template.clone();
        copy_data(&self.snapshot_dir(&setup), &setup.dir)?;
        if self.has_separate_roles() {
            nodes.all.push(Server::open(setup.with_roles("ingester"))?);
            nodes.add(|setup| Ok(setup.with_roles("store-gateway")))?;
            nodes.add(|setup| Ok(setup.with_roles("querier")))?;
            nodes.wait_for_convergence(1)?;
        } else {
            nodes.all.push(Server::open(setup)?);
        }
        nodes.all[0].wait_idle(Duration::from_secs(60));
        Ok(nodes)
    }

    fn has_separate_roles(self) -> bool {
        matches!(self, Self::Roles | Self::RolesHead)
    }

    fn snapshot_dir(self, setup: &Setup) -> PathBuf {
        setup.dir.with_extension(match self {
            Self::Head | Self::RolesHead => "head",
            Self::Blocks => "blocks",
            Self::Both | Self::Roles => "both",
        })
    }

    /// Stops a server and saves its data as the snapshot of this layout.
    fn save(self, server: Server) -> io::Result<()> {
        let setup = server.setup.clone();
        server.stop()?;
        copy_data(&setup.dir, &self.snapshot_dir(&setup))
    }
}

/// Creates the snapshots of all layouts, unless an earlier run already did.
pub(super) fn load(bench: &Bench, data: &Dataset, kind: Kind) -> io::Result<()> {
    let setup = setup(bench, data, kind);
    let marker = setup.dir.with_extension("loaded");
    if marker.exists() {
        return Ok(());
    }
    let (started, mut generator) = (Instant::now(), data.generator());
    let mut server = Server::start(setup.clone())?;
    for first in (0..WINDOW_SCRAPES).step_by(SEAL_SCRAPES as usize) {
        if first >= WINDOW_SCRAPES / 2 {
            server = seal(server)?;
        }
        generator.write(&server, first..first + SEAL_SCRAPES)?;
    }
    Layout::Head.save(server)?;

    let server = Server::open(setup.clone())?;
    server.flush()?;
    Layout::Blocks.save(seal(server)?)?;

    let server = Server::open(setup)?;
    generator.write(&server, WINDOW_SCRAPES..Layout::Both.scrapes())?;
    Layout::Both.save(server)?;
    log_progress(&format!("loaded {} in {:.0?}", kind.name(), started.elapsed()));
    std::fs::write(marker, "")
}

fn setup(bench: &Bench, data: &Dataset, kind: Kind) -> Setup {
    let setup = Setup { caches: false, ..bench.default_setup(kind, &data.name) };
    setup.without_storage_timers().with_limits(json!({"partitions": PARTITIONS}))
}

/// Makes Varve seal all partitions and release shipped samples.
///
/// No API triggers a seal, so the server runs briefly with a short seal interval.
fn seal(server: Server) -> io::Result<Server> {
    let setup = server.setup.clone();
    if !setup.kind.is_varve() {
        return Ok(server);
    }
    server.stop()?;
    let timers = json!({"ingester": {"seal_interval": "2s", "shipped_retention": "1ms"}});
    let (server, started) = (Server::open(setup.clone().with(timers))?, Instant::now());
    while server.metric("varve_head_seals_total")? < f64::from(PARTITIONS) {
        if started.elapsed() > SEAL_TIMEOUT {
            return Err(io::Error::other(format!("failed to seal within {SEAL_TIMEOUT:?}")));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    server.stop()?;
    Server::open(setup)
}

/// Replaces the contents of `into` with a copy of the data directory in `from`.
fn copy_data(from: &Path, into: &Path) -> io::Result<()> {
    empty_dir(into)?;
    output(Command::new("cp").arg("-a").arg(from.join("data")).arg(into)).map(drop)
}
