//! Compares the cost of compaction and rollups with the Thanos compactor, on the same two-hour
//! blocks.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use varve_testkit::process::cpu_time;
use varve_tsdb::block::{BlockMeta, META_JSON};

use super::dataset::{Blocks, Dataset};
use super::populate::{populate, setup};
use super::report::Section;
use super::{Params, thanos};
use crate::cost::bench::Bench;
use crate::cost::figures::Figures;
use crate::cost::process::{Process, memory};
use crate::cost::server::Server;
use crate::cost::setup::{Kind, Setup};

/// Interval between samples of a process' memory and CPU time.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// The resources that a process used, from its start to the end of its work.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ResourceUsage {
    pub(super) wall: Duration,
    pub(super) cpu: Duration,
    /// Peak resident memory in bytes, including mapped files. `anonymous` excludes them.
    pub(super) peak: u64,
    anonymous: u64,
}

impl ResourceUsage {
    fn figures(&self) -> Figures {
        let mut figures = Figures::default();
        figures.add("Duration (s)", self.wall.as_secs_f64());
        figures.add("CPU (s)", self.cpu.as_secs_f64());
        figures.add("Peak memory (MB)", self.peak as f64 / 1e6);
        figures.add("Peak memory without mapped files (MB)", self.anonymous as f64 / 1e6);
        figures
    }
}

pub(super) fn run(bench: &Bench, params: &Params) -> io::Result<Vec<Section>> {
    let data = params.shipped();
    let blocks = data.blocks(bench)?;
    let mut columns = Vec::new();
    for kind in &bench.servers {
        let setup = rollup_setup(bench, &data, *kind);
        columns.push((kind.name(), compact(bench, &data, &setup)?.figures()));
    }
    let mut note = format!(
        "The input is {:.0} M samples in {} two-hour blocks. Varve compacts them and builds \
         rollups at both resolutions. Each process runs only its compactor, with default \
         settings, on a local directory.",
        blocks.samples() as f64 / 1e6,
        blocks.metas.len()
    );
    if let Some(program) = &bench.thanos {
        let (usage, output) = run_thanos(bench, program, &data, &blocks)?;
        columns.push(("Thanos", usage.figures()));
        note += &format!(" Thanos produced {output}.");
    }
    Ok(vec![Section::comparison(format!("Compactors: {}", data.describe()), note, &columns)])
}

/// Returns the setup of a Varve server whose bucket has this dataset, already compacted and
/// downsampled. Reuses the data of an earlier run if it exists.
pub(super) fn compacted_setup(bench: &Bench, data: &Dataset, kind: Kind) -> io::Result<Setup> {
    let setup = rollup_setup(bench, data, kind);
    if !setup.dir.with_extension("rolled").exists() {
        compact(bench, data, &setup)?;
    }
    Ok(setup)
}

/// Returns a setup with rollups for each day. Five-minute rollups require a scrape interval of
/// 30 s or less.
fn rollup_setup(bench: &Bench, data: &Dataset, kind: Kind) -> Setup {
    let limits = if data.interval <= 30 {
        json!({"rollups_after": "1d", "rollups_5m_min_samples": 8})
    } else {
        json!({"rollups_5m_min_samples": 0})
    };
    setup(bench, kind, &format!("{}-rolled", data.name())).with_limits(limits)
}

/// Removes the marker files that record that the data directory is already populated and compacted.
/// The next run then rebuilds the directory.
fn invalidate(setup: &Setup) -> io::Result<()> {
    for marker in ["filled", "rolled"].map(|marker| setup.dir.with_extension(marker)) {
        if marker.exists() {
            std::fs::remove_file(marker)?;
        }
    }
    Ok(())
}

fn compact(bench: &Bench, data: &Dataset, setup: &Setup) -> io::Result<ResourceUsage> {
    invalidate(setup)?;
    let compactor = populate(bench, data, setup.clone())?.with_roles("compactor");
    let started = Instant::now();
    let server = Server::open(compactor)?;
    let work = || server.post("/api/v1/admin/compact").map(|_| ());
    let usage = measure_usage(server.process.pid(), started, work)?;
    server.stop()?;
    std::fs::write(setup.dir.with_extension("rolled"), "")?;
    Ok(usage)
}

/// Runs the Thanos compactor once. Returns its resource usage and a description of its output.
fn run_thanos(
    bench: &Bench,
    program: &Path,
    data: &Dataset,
    blocks: &Blocks,
) -> io::Result<(ResourceUsage, String)> {
    let dir = bench.temp.join(format!("{}-thanos", data.name()));
    let mut command = thanos::prepare_compaction(program, blocks, &dir)?;
    let started = Instant::now();
    let mut process = Process::try_start("thanos", &dir, &mut command)?;
    let usage = measure_usage(process.pid(), started, || process.wait())?;
    let output = describe_blocks(&dir.join("bucket"))?;
    std::fs::remove_dir_all(&dir)?;
    Ok((usage, output))
}

/// Describes the number of blocks at each resolution.
fn describe_blocks(bucket: &Path) -> io::Result<String> {
    let mut all = BTreeMap::<i64, usize>::new();
    for entry in std::fs::read_dir(bucket)? {
        // A block that is being deleted may already have lost this file.
        let Ok(json) = std::fs::read(entry?.path().join(META_JSON)) else { continue };
        let meta = BlockMeta::from_json(&json).map_err(io::Error::other)?;
        *all.entry(meta.resolution()).or_default() += 1;
    }
    let describe_count = |(resolution, blocks): (&i64, &usize)| match resolution / 60_000 {
        0 => format!("{blocks} raw blocks"),
        minutes => format!("{blocks} blocks at {minutes} min resolution"),
    };
    Ok(all.iter().map(describe_count).collect::<Vec<_>>().join(", "))
}

/// Samples the resource usage of process `pid` while `work` runs.
pub(super) fn measure_usage(
    pid: u32,
    started: Instant,
    work: impl FnOnce() -> io::Result<()>,
) -> io::Result<ResourceUsage> {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let sampler = scope.spawn(|| {
            let mut maximum = ResourceUsage::default();
            loop {
                let last = done.load(Ordering::Relaxed);
                maximum.peak = maximum.peak.max(memory(pid, "VmHWM").unwrap_or(0));
                maximum.anonymous = maximum.anonymous.max(memory(pid, "RssAnon").unwrap_or(0));
                maximum.cpu = maximum.cpu.max(cpu_time(pid).unwrap_or_default());
                if last {
                    return maximum;
                }
                std::thread::sleep(SAMPLE_INTERVAL);
            }
        });
        let result = work();
        let wall = started.elapsed();
        done.store(true, Ordering::Relaxed);
        let maximum =
            sampler.join().map_err(|_| io::Error::other("resource sampling thread panicked"))?;
        result.map(|()| ResourceUsage { wall, ..maximum })
    })
}
