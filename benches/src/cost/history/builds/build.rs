//! A build of Varve, and the buckets that it has prepared.

use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cost::bench::Bench;
use crate::cost::history::dataset::{Dataset, link};
use crate::cost::history::populate::{self, populate_and_compact};
use crate::cost::server::{Kind, Server, Setup};

/// The directory of the default tenant in a server's directory.
const TENANT_DIR: &str = "data/bucket/anonymous";

/// A Varve binary under comparison.
pub(super) struct Build {
    /// The name in reports.
    pub(super) name: &'static str,
    /// A hash of the binary. Prepared data is reused only for the same binary.
    pub(super) digest: String,
    program: PathBuf,
}

impl Build {
    /// Reads the binary to compute its digest.
    pub(super) fn new(name: &'static str, program: &Path) -> io::Result<Self> {
        let describe = |e| io::Error::other(format!("failed to read {}: {e}", program.display()));
        let mut hasher = DefaultHasher::new();
        hasher.write(&std::fs::read(program).map_err(describe)?);
        Ok(Self { name, digest: format!("{:016x}", hasher.finish()), program: program.to_owned() })
    }

    /// Returns the setup of a server with a new, empty directory.
    pub(super) fn empty_setup(&self, bench: &Bench) -> io::Result<Setup> {
        let setup = self.setup(bench, &self.name.to_lowercase());
        empty_dir(&setup.dir)?;
        Ok(setup)
    }

    /// Returns the tenant's directory in a bucket in which this build has imported and compacted
    /// the dataset. `rollups` enables rollups for a build that has none by default.
    pub(super) fn prepare(
        &self,
        bench: &Bench,
        data: &Dataset,
        rollups: bool,
    ) -> io::Result<PathBuf> {
        let name =
            format!("{}-{}{}", data.name(), self.digest, if rollups { "-rollups" } else { "" });
        let setup = Setup { rollups, ..self.setup(bench, &name) };
        Ok(populate_and_compact(bench, data, setup)?.dir.join(TENANT_DIR))
    }

    /// Starts a server on a copy of a prepared tenant directory.
    pub(super) fn serve(&self, bench: &Bench, prepared: &Path) -> io::Result<Server> {
        let setup = self.empty_setup(bench)?;
        link(prepared, &setup.dir.join(TENANT_DIR))?;
        Server::open(setup)
    }

    /// Like [`Self::serve`], but also waits for the work that follows a start.
    pub(super) fn serve_idle(&self, bench: &Bench, prepared: &Path) -> io::Result<Server> {
        self.serve(bench, prepared).inspect(|server| server.wait_idle(Duration::from_secs(60)))
    }

    fn setup(&self, bench: &Bench, name: &str) -> Setup {
        Setup { program: self.program.clone(), ..populate::setup(bench, Kind::Varve, name) }
    }
}

/// Creates `dir`, or removes its contents.
pub(super) fn empty_dir(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        std::fs::remove_dir_all(dir)?;
    }
    std::fs::create_dir_all(dir)
}
