//! Runs Thanos on a dataset: its compactor, and its store gateway with a querier.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use varve_testkit::free_port;
use varve_tsdb::block::{BlockMeta, Downsample, META_JSON, ThanosMeta};

use super::dataset::{Blocks, Dataset};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::bucket_server::BUCKET;
use crate::cost::process::{Process, empty_dir, wait_until_ready};
use crate::load::http::Connection;

/// Maximum time for a querier to connect to its store gateway.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Replaces `dir` with a directory whose subdirectory `bucket` has the blocks. Returns the command
/// that compacts and downsamples them.
pub(super) fn prepare_compaction(
    program: &Path,
    blocks: &Blocks,
    dir: &Path,
) -> io::Result<Command> {
    empty_dir(dir)?;
    let bucket = dir.join("bucket");
    blocks.link(&bucket)?;
    for meta in &blocks.metas {
        replace_meta(&bucket.join(&meta.ulid).join(META_JSON), meta, "a")?;
    }
    let mut command = Command::new(program);
    command.arg("compact").arg(format!("--data-dir={}", dir.join("data").display()));
    let bucket_path = bucket.display();
    command.arg(format!(
        "--objstore.config={{type: FILESYSTEM, config: {{directory: '{bucket_path}'}}}}"
    ));
    // The blocks are complete, so Thanos does not need to wait for uploads to finish.
    command.args(["--consistency-delay=0s", "--delete-delay=0s", "--http-address=127.0.0.1:0"]);
    Ok(command)
}

/// Replaces the file at `path` with `meta` and the fields that the sidecar of `replica` adds.
pub(super) fn replace_meta(path: &Path, meta: &BlockMeta, replica: &str) -> io::Result<()> {
    let thanos = ThanosMeta {
        version: Some(1),
        labels: Some(BTreeMap::from([("replica".to_owned(), replica.to_owned())])),
        downsample: Downsample::default(),
        source: "sidecar".to_owned(),
        files: None,
    };
    // The file is a hard link that other servers share.
    std::fs::remove_file(path)?;
    std::fs::write(path, serde_json::to_vec(&BlockMeta { thanos: Some(thanos), ..meta.clone() })?)
}

/// Returns a bucket directory with the compacted and downsampled dataset. Reuses the data of an
/// earlier run if it exists.
pub(super) fn compacted_bucket(
    bench: &Bench,
    program: &Path,
    data: &Dataset,
) -> io::Result<PathBuf> {
    let dir = bench.temp.join(format!("{}-compacted-thanos", data.name()));
    let marker = dir.with_extension("compacted");
    if !marker.exists() {
        let mut command = prepare_compaction(program, &data.blocks(bench)?, &dir)?;
        let started = Instant::now();
        Process::try_start("thanos", &dir, &mut command)?.wait()?;
        let seconds = started.elapsed().as_secs_f64();
        log_progress(&format!("{}: Thanos compacted in {seconds:.0} s", data.describe()));
        std::fs::write(marker, "")?;
    }
    Ok(dir.join("bucket"))
}

/// Starts a store gateway on the S3 server at `bucket_port`, and waits until it is ready. Returns
/// the process and its gRPC port.
pub(super) fn start_store(
    program: &Path,
    dir: &Path,
    bucket_port: u16,
) -> io::Result<(Process, u16)> {
    let (http, grpc) = (free_port(), free_port());
    let mut command = Command::new(program);
    command.arg("store").arg(format!("--data-dir={}", dir.join("data").display()));
    command.arg(format!(
        "--objstore.config={{type: S3, config: {{bucket: {BUCKET}, region: us-east-1, \
         endpoint: '127.0.0.1:{bucket_port}', insecure: true, access_key: a, secret_key: b}}}}"
    ));
    command.arg(format!("--http-address=127.0.0.1:{http}"));
    command.arg(format!("--grpc-address=127.0.0.1:{grpc}"));
    let mut process = Process::try_start("store", dir, &mut command)?;
    wait_until_ready(&mut process, http, "/-/ready")?;
    Ok((process, grpc))
}

/// Starts a querier, and waits until it has connected to the store gateway at `store_port`. Returns
/// the process and its HTTP address.
pub(super) fn start_querier(
    program: &Path,
    dir: &Path,
    store_port: u16,
) -> io::Result<(Process, String)> {
    let (http, grpc) = (free_port(), free_port());
    let address = format!("127.0.0.1:{http}");
    let mut command = Command::new(program);
    command.args(["query", "--no-query.partial-response", "--query.replica-label=replica"]);
    command.arg(format!("--endpoint=127.0.0.1:{store_port}"));
    command.arg(format!("--http-address={address}"));
    command.arg(format!("--grpc-address=127.0.0.1:{grpc}"));
    let mut process = Process::try_start("query", dir, &mut command)?;
    wait_until_ready(&mut process, http, "/-/ready")?;
    let (mut connection, started) = (Connection::new(&address, DISCOVERY_TIMEOUT), Instant::now());
    while !connection.send("GET", "/api/v1/stores", "", b"")?.body.contains("replica") {
        if started.elapsed() > DISCOVERY_TIMEOUT {
            return Err(io::Error::other("the Thanos querier did not find its store gateway"));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok((process, address))
}
