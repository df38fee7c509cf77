//! Runs Thanos components as child processes, and writes blocks for them.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use varve_model::Series;
use varve_testkit::dependency;
use varve_tsdb::StartTimestamps;
use varve_tsdb::block::{BlockMeta, BlockWriter, ThanosMeta};

use crate::http;
use crate::process::{Process, free_port, wait_for};

/// Returns the content of an `objstore.yml` for a local directory.
pub fn objstore(bucket: &Path) -> String {
    serde_json::json!({"type": "FILESYSTEM", "config": {"directory": bucket}}).to_string()
}

/// Writes a raw block with `external` labels, as a sidecar uploads it. `series` must be sorted by
/// labels.
pub fn write_block(bucket: &Path, external: &[(&str, &str)], ms: &Range<i64>, series: &[Series]) {
    let ulid =
        format!("01HF{:022}", BuildHasherDefault::<DefaultHasher>::new().hash_one((external, ms)));
    std::fs::create_dir_all(bucket.join(&ulid)).expect("create a directory");
    let mut writer = BlockWriter::create(&bucket.join(&ulid)).expect("create a block");
    for Series { labels, floats, histograms } in series {
        let chunks = varve_tsdb::chunks(floats, histograms, StartTimestamps::Dropped);
        let chunks: Vec<_> = chunks.collect::<Result<_, _>>().expect("encode the samples");
        writer.push(labels, &chunks).expect("write a series");
    }
    let labels = external.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let thanos = Some(ThanosMeta { labels: Some(labels.collect()), ..ThanosMeta::default() });
    let meta =
        BlockMeta { ulid, min_time: ms.start, max_time: ms.end, thanos, ..Default::default() };
    writer.finish(meta).expect("finish the block");
}

/// A running Thanos component.
pub struct Thanos {
    process: Process,
    http: u16,
    grpc: u16,
}

impl Thanos {
    /// Starts `thanos <component>` and waits until it is ready. Returns `None` if Thanos is not
    /// installed.
    pub fn start(name: &str, dir: &Path, component: &str, args: &[&str]) -> Option<Self> {
        let (http, grpc) = (free_port(), free_port());
        let mut command = dependency::THANOS.require()?.command();
        command.arg(component).args(args);
        command.arg(format!("--http-address=127.0.0.1:{http}"));
        command.arg(format!("--grpc-address=127.0.0.1:{grpc}"));
        let mut process = Process::start(name, dir, &mut command);
        wait_for(&format!("{name} is ready"), Duration::from_secs(60), || {
            process.assert_running();
            let response = http::get(&format!("http://127.0.0.1:{http}/-/ready"), &[]);
            (response.status == 200).then_some(())
        });
        Some(Self { process, http, grpc })
    }

    /// Starts a receiver that reads the tenant from `X-Scope-OrgID`. Also returns its write URL.
    pub fn receive(name: &str, dir: &Path, args: &[&str]) -> Option<(Self, String)> {
        let (address, data) = (format!("127.0.0.1:{}", free_port()), dir.join(name));
        let own = [
            &format!("--remote-write.address={address}"),
            &format!("--tsdb.path={}", data.display()),
            "--receive.capnproto-address=127.0.0.1:0",
            "--receive.tenant-header=X-Scope-OrgID",
        ];
        let receiver = Self::start(name, dir, "receive", &[&own, args].concat())?;
        Some((receiver, format!("http://{address}/api/v1/receive")))
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(mut self) {
        self.process.terminate(Duration::from_secs(60));
    }

    /// Sends a signal, such as `STOP`, to the process.
    pub fn signal(&mut self, name: &str) {
        self.process.signal(name);
    }

    /// Returns the base URL of the HTTP API.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.http)
    }

    /// Returns the gRPC address that other components connect to.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.grpc)
    }
}
