//! Measures imports of raw blocks, compared with `vmctl`.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use ulid::Ulid;
use varve_tsdb::block::{BlockMeta, META_JSON};

use super::compactors::measure_usage;
use super::dataset::{Blocks, Dataset};
use super::populate::{import_command, setup};
use super::report::Section;
use super::{Params, thanos};
use crate::cost::bench::Bench;
use crate::cost::figures::{self, Figures};
use crate::cost::process::{Process, empty_dir, link};
use crate::cost::server::Server;
use crate::cost::setup::Kind;

/// The number of daily blocks per server and the replica names, for each measurement.
const SOURCES: [(usize, &[&str]); 4] = [(4, &["a"]), (16, &["a"]), (64, &["a"]), (4, &["a", "b"])];

pub(super) fn run(bench: &Bench, params: &Params) -> io::Result<Vec<Section>> {
    let data = Dataset { days: 64, daily_churn: true, ..params.month(params.import_series) };
    let (blocks, source) = (data.blocks(bench)?, bench.temp.join("import-source"));
    let section = |(days, replicas): (usize, &[&str])| {
        let samples = upload(&blocks, days, replicas, &source)?;
        // vmctl does not deduplicate.
        let servers = bench.only(|k| k.is_varve() || (k == Kind::Victoria && replicas.len() == 1));
        let results = figures::measure_rounds(&servers, |kind| measure(bench, kind, &source))?;
        let title = format!("Import: {} × {days} daily blocks", replicas.len());
        let note = format!(
            "The blocks are local, and have {:.0} M samples of {} active series whose pods are \
             replaced daily. The figures of VictoriaMetrics are the sums of `vmctl` and the server.",
            samples as f64 / 1e6,
            data.series
        );
        Ok(Section::comparison(title, note, &figures::columns(&results)))
    };
    SOURCES.into_iter().map(section).collect()
}

/// Fills `bucket` with a copy of the first `days` blocks for each replica. Returns the sample count.
fn upload(blocks: &Blocks, days: usize, replicas: &[&str], bucket: &Path) -> io::Result<u64> {
    empty_dir(bucket)?;
    let mut samples = 0;
    for (number, replica) in replicas.iter().enumerate() {
        for meta in &blocks.metas[..days] {
            let ulid = Ulid::from_parts(meta.min_time as u64, number as u128).to_string();
            let dir = bucket.join(&ulid);
            link(&blocks.dir.join(&meta.ulid), &dir)?;
            let meta = BlockMeta { ulid, ..meta.clone() };
            thanos::replace_meta(&dir.join(META_JSON), &meta, replica)?;
            samples += meta.stats.num_samples;
        }
    }
    Ok(samples)
}

fn measure(bench: &Bench, kind: Kind, source: &Path) -> io::Result<Figures> {
    let setup = setup(bench, kind, "import");
    empty_dir(&setup.dir)?;
    let server = (kind == Kind::Victoria).then(|| Server::start(setup.clone())).transpose()?;
    let mut command = match &server {
        Some(server) => {
            let mut vmctl = Command::new(bench.victoria.with_file_name("vmctl"));
            vmctl
                .args(["prometheus", "-s", "--disable-progress-bar", "--prom-snapshot"])
                .arg(source);
            vmctl.arg(format!("--vm-addr=http://{}", server.address()));
            vmctl.arg(format!("--prom-concurrency={}", std::thread::available_parallelism()?));
            vmctl
        }
        None => {
            let mut import = import_command(source, &setup);
            import.args(["--replica-label", "replica"]);
            import
        }
    };
    let started = Instant::now();
    let mut process = Process::try_start("import", &setup.dir, &mut command)?;
    let usage = measure_usage(process.pid(), started, || process.wait())?;
    let of_server = server.map(|server| (server.process.cpu(), server.process.peak_megabytes()));
    let (server_cpu, server_peak) = of_server.unwrap_or((Duration::ZERO, 0.0));
    std::fs::remove_dir_all(&setup.dir)?;
    let mut figures = Figures::default();
    figures.add("Time (s)", usage.wall.as_secs_f64());
    figures.add("CPU time (s)", (usage.cpu + server_cpu).as_secs_f64());
    figures.add("Peak memory (MB)", usage.peak as f64 / 1e6 + server_peak);
    Ok(figures)
}
