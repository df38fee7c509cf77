//! Compares the cost of compaction and rollups with the Thanos compactor, on the same two-hour
//! blocks.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use varve_tsdb::block::{BlockMeta, META_JSON};

use super::dataset::{Blocks, Dataset};
use super::populate::{populate, setup};
use super::report::{Section, cells};
use super::{Params, thanos};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::process::{Process, memory};
use crate::cost::server::{Kind, Server, Setup};
use crate::cpu;

/// Interval between samples of a process' memory and CPU time.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// The resources that a process used, from its start to the end of its work.
#[derive(Clone, Copy, Debug, Default)]
struct ResourceUsage {
    wall: Duration,
    cpu: Duration,
    /// Peak resident memory in bytes, including mapped files. `anonymous` excludes them.
    peak: u64,
    anonymous: u64,
}

impl ResourceUsage {
    fn describe(&self) -> String {
        let [wall, cpu] = [self.wall, self.cpu].map(|time| time.as_secs_f64());
        format!("{wall:.0} s, {cpu:.1} CPU s, peak {:.0} MB", self.peak as f64 / 1e6)
    }
}

pub(super) fn run(bench: &Bench, params: &Params) -> io::Result<Vec<Section>> {
    let data = params.shipped();
    let blocks = data.blocks(bench)?;
    invalidate(&setup(bench, Kind::Varve, &compacted_name(&data)))?;
    let (_, ours) = compact(bench, &data)?;
    let (theirs, output) = run_thanos(bench, &params.thanos, &data, &blocks)?;
    let row = |name: &str, usage: &ResourceUsage| {
        let megabytes = |bytes: u64| format!("{:.0}", bytes as f64 / 1e6);
        vec![
            name.to_owned(),
            format!("{:.1}", usage.wall.as_secs_f64()),
            format!("{:.1}", usage.cpu.as_secs_f64()),
            megabytes(usage.peak),
            megabytes(usage.anonymous),
        ]
    };
    let notes = vec![
        format!(
            "The input is {:.0} M samples in {} two-hour blocks. Varve compacts them \
             and builds rollups at both resolutions. Thanos compacts them into blocks of up to \
             two weeks and downsamples to both resolutions. Each process runs only its \
             compactor, with default settings, on a local directory.",
            blocks.samples() as f64 / 1e6,
            blocks.metas.len()
        ),
        format!(
            "Varve uses **{:.2}×** the CPU time and **{:.2}×** the peak memory of Thanos ({:.2}× \
             without mapped files).",
            ours.cpu.as_secs_f64() / theirs.cpu.as_secs_f64(),
            ours.peak as f64 / theirs.peak as f64,
            ours.anonymous as f64 / theirs.anonymous as f64
        ),
        format!("Thanos produced {output}."),
    ];
    notes.iter().for_each(|note| log_progress(note));
    let header = cells([
        "Compactor",
        "Duration (s)",
        "CPU (s)",
        "Peak memory (MB)",
        "Without mapped files (MB)",
    ]);
    let rows = vec![row("Varve", &ours), row("Thanos", &theirs)];
    Ok(vec![Section { title: format!("Compactors: {}", data.describe()), notes, header, rows }])
}

/// Returns the setup of a Varve server whose bucket has this dataset, already compacted and
/// downsampled. Reuses the data of an earlier run if it exists.
pub(super) fn compacted_setup(bench: &Bench, data: &Dataset) -> io::Result<Setup> {
    let setup = setup(bench, Kind::Varve, &compacted_name(data));
    if setup.dir.with_extension("rolled").exists() {
        return Ok(Setup { rollups: true, ..setup });
    }
    invalidate(&setup)?;
    compact(bench, data).map(|(setup, _)| setup)
}

fn compacted_name(data: &Dataset) -> String {
    format!("{}-rolled", data.name())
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

fn compact(bench: &Bench, data: &Dataset) -> io::Result<(Setup, ResourceUsage)> {
    let setup = populate(bench, data, setup(bench, Kind::Varve, &compacted_name(data)))?;
    let setup = Setup { rollups: true, ..setup };
    let started = Instant::now();
    let flags = ["--roles", "compactor"].map(str::to_owned).to_vec();
    let server = Server::open(Setup { flags, ..setup.clone() })?;
    let work = || server.post("/api/v1/admin/compact").map(|_| ());
    let usage = measure_usage(server.process.pid(), started, work)?;
    server.stop()?;
    log_progress(&format!("{}: Varve compacted in {}", data.describe(), usage.describe()));
    std::fs::write(setup.dir.with_extension("rolled"), "")?;
    Ok((setup, usage))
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
    let mut process = Process::start(&mut command, &dir.join("thanos.log"))?;
    let usage = measure_usage(process.pid(), started, || process.wait())?;
    log_progress(&format!("{}: Thanos compacted in {}", data.describe(), usage.describe()));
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
fn measure_usage(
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
                maximum.cpu = maximum.cpu.max(cpu::process(pid).unwrap_or_default());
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
