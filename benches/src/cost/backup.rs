//! Compares `varve backup` with `rclone copy` between two buckets with latency.

use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::json;
use varve_model::WINDOW_MS;

use super::bench::Bench;
use super::block_copies::{Block, rebuild_catalogs};
use super::bucket_server::{BUCKET, BucketServer};
use super::figures::{self, Figures};
use super::process::{RssSampler, empty_dir, output};
use super::server::Server;
use super::setup::{Kind, Setup};
use crate::clock::now_ms;
use crate::load::series_set::SeriesSet;

const LATENCY: Duration = Duration::from_millis(20);
/// The flags with which rclone needs the fewest requests, and as much concurrency as Varve.
const TUNING: [&str; 5] =
    ["--fast-list", "--size-only", "--s3-no-head", "--transfers=64", "--checkers=64"];
/// The sizes of the blocks whose backups are compared for memory, in MiB.
const BLOCK_SIZES: [u64; 3] = [128, 512, 2048];

/// Parameters of the backup benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// Number of blocks.
    #[arg(long, default_value_t = 2000)]
    pub blocks: u32,
    /// Path of the rclone binary.
    #[arg(long, default_value = "rclone")]
    pub rclone: PathBuf,
}

/// Measures Varve and rclone, and writes the report.
///
/// # Errors
/// Fails if a process or a request fails.
pub fn run(bench: &Bench, Params { blocks, rclone }: &Params) -> io::Result<()> {
    let [small, large] = ["one-block", "backup"].map(|name| bench.default_setup(Kind::Varve, name));
    let server = Server::start(small.clone())?;
    server.client().write(&SeriesSet::pods(1000, "pod").scrape(now_ms()))?;
    server.flush()?;
    server.stop()?;
    let mut block = Block::find(&small.bucket_dir(), WINDOW_MS)?;
    fill(&large, &block, *blocks)?;
    let source = BucketServer::start(&large.bucket_dir(), "")?;
    let empty = large.dir.join("empty");
    empty_dir(&empty)?;
    let destination = BucketServer::start(&empty, "")?;

    let mut varve =
        measure([&source, &destination], &mut varve_command(&large, &source, &destination)?)?;
    let mut copy = Command::new(rclone);
    copy.arg("copy").args([remote(&source), remote(&destination) + "/copy"]);
    let by_default = measure([&source, &destination], &mut copy)?;
    let tuned = measure([&source, &destination], copy.args(TUNING))?;

    for mebibytes in BLOCK_SIZES {
        block.pad(mebibytes)?;
        fill(&large, &block, 4)?;
        varve
            .add(format!("Peak RSS, four blocks of {mebibytes} MiB (MB)"), peak_megabytes(&large)?);
    }
    [small.dir, large.dir].into_iter().try_for_each(std::fs::remove_dir_all)?;
    let mut report = bench.report("backup", "Cost of backups");
    report.notes.push(format!(
        "The bucket has {blocks} blocks of 1,000 series. Each request to either bucket takes {LATENCY:?}. \
         The tuned rclone has the flags `{}`. Memory is measured between two directories.",
        TUNING.join(" ")
    ));
    figures::write(
        bench,
        report,
        &[("Varve", varve), ("rclone", by_default), ("tuned rclone", tuned)],
    )
}

/// Replaces the bucket of `setup` with `count` copies of `block`.
fn fill(setup: &Setup, block: &Block, count: u32) -> io::Result<()> {
    empty_dir(&setup.dir)?;
    block.copy(&setup.bucket_dir(), "anonymous", count, 1)?;
    rebuild_catalogs(setup, 1, count)
}

fn varve_command(
    setup: &Setup,
    source: &BucketServer,
    destination: &BucketServer,
) -> io::Result<Command> {
    let endpoint = format!("127.0.0.1:{}", destination.port());
    let s3 = json!({"bucket": BUCKET, "endpoint": endpoint, "insecure": true, "access_key": "a", "secret_key": "b"});
    let files = [
        ("config-file", source.varve_config()),
        ("backup-objstore-config-file", json!({"type": "S3", "config": s3, "prefix": "copy"})),
    ];
    let mut command = Command::new(&setup.program);
    command.arg("backup");
    for (flag, content) in files {
        std::fs::write(setup.dir.join(flag), content.to_string())?;
        command.arg(format!("--{flag}")).arg(setup.dir.join(flag));
    }
    Ok(command)
}

/// Returns rclone's name for the bucket of `server`.
fn remote(server: &BucketServer) -> String {
    let options = "provider=Other,list_version=2,no_check_bucket=true";
    format!(":s3,{options},endpoint='http://127.0.0.1:{}':{BUCKET}", server.port())
}

/// Runs `command` with an empty destination, and then once more.
fn measure(servers: [&BucketServer; 2], command: &mut Command) -> io::Result<Figures> {
    for server in servers {
        server.reset();
        server.set_all_latencies(LATENCY);
    }
    let mut figures = Figures::default();
    for run in ["First", "Repeated"] {
        let started = Instant::now();
        output(command)?;
        figures.add(format!("{run} backup, time (s)"), started.elapsed().as_secs_f64());
        let requests: usize = servers.iter().map(|server| server.take_requests()).sum();
        figures.add(format!("{run} backup, requests"), requests as f64);
    }
    Ok(figures)
}

/// Returns the peak memory of a backup of the bucket of `setup` to a directory.
fn peak_megabytes(setup: &Setup) -> io::Result<f64> {
    let mut command = Command::new(&setup.program);
    command.arg("backup").arg(setup.dir.join("copy")).arg("--bucket-url").arg(setup.bucket_dir());
    let mut child = command.stdout(Stdio::null()).spawn()?;
    let sampler = RssSampler::start(child.id());
    match child.wait()?.success() {
        true => Ok(sampler.peak() as f64 / 1e6),
        false => Err(io::Error::other("the backup has failed")),
    }
}
