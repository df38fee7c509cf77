//! Runs Thanos components as child processes, and writes blocks for them.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use varve_model::varint::put_varint;
use varve_model::{FloatSamples, HistogramSamples, Series};
use varve_testkit::dependency;
use varve_tsdb::block::{BlockMeta, BlockWriter};
use varve_tsdb::{Chunk, Encoding, StartTimestamps};

use crate::http;
use crate::process::{Process, free_port, wait_for};

/// Returns the content of an `objstore.yml` for a local directory.
pub fn objstore(bucket: &Path) -> String {
    serde_json::json!({"type": "FILESYSTEM", "config": {"directory": bucket}}).to_string()
}

/// Writes a raw block with `external` labels, as a sidecar uploads it. `series` must be sorted by
/// labels.
pub fn write_block(bucket: &Path, external: &[(&str, &str)], ms: &Range<i64>, series: &[Series]) {
    write_chunks(bucket, external, (ms, 0), series, |one| raw_chunks(&one.floats, &one.histograms));
}

/// Writes a block in which Thanos' downsampling summarizes the floats of `series` in windows of
/// `window_ms`. `series` must be sorted by labels, and each of them must have at most 118 windows.
/// Returns the directory of the block.
pub fn write_downsampled_block(
    bucket: &Path,
    external: &[(&str, &str)],
    window_ms: i64,
    series: &[Series],
) -> PathBuf {
    let window_end = |time: i64| (time / window_ms + 1) * window_ms - 1;
    let times = || series.iter().flat_map(|one| one.floats.times.iter().copied());
    let ms = times().min().unwrap_or(0)..times().max().map_or(0, window_end) + 1;
    write_chunks(bucket, external, (&ms, window_ms), series, |one| {
        let samples: Vec<(i64, f64)> =
            one.floats.times.iter().copied().zip(one.floats.values.iter().copied()).collect();
        let mut aggregates = [(); 5].map(|()| FloatSamples::default());
        let ((min_time, mut last), mut counter, mut max_time) = (samples[0], samples[0].1, 0);
        // The counter aggregate starts with the first raw sample and ends with the last raw value.
        aggregates[4].push(min_time, last, 0);
        for window in samples.chunk_by(|a, b| window_end(a.0) == window_end(b.0)) {
            let values = || window.iter().map(|(_, value)| *value);
            for value in values() {
                (counter, last) =
                    (counter + if value < last { value } else { value - last }, value);
            }
            let (min, max) = (values().fold(f64::MAX, f64::min), values().fold(f64::MIN, f64::max));
            max_time = window_end(window[0].0);
            for (aggregate, value) in
                aggregates.iter_mut().zip([window.len() as f64, values().sum(), min, max, counter])
            {
                aggregate.push(max_time, value, 0);
            }
        }
        aggregates[4].push(max_time + 1, last, 0);
        let mut data = Vec::new();
        for chunk in
            aggregates.iter().flat_map(|floats| raw_chunks(floats, &HistogramSamples::default()))
        {
            put_varint(&mut data, chunk.data.len() as u64);
            data.push(chunk.encoding as u8);
            data.extend(chunk.data);
        }
        vec![Chunk { encoding: Encoding::Aggregates, min_time, max_time, data }]
    })
}

fn raw_chunks(floats: &FloatSamples, histograms: &HistogramSamples) -> Vec<Chunk> {
    let chunks = varve_tsdb::chunks(floats, histograms, StartTimestamps::Dropped);
    chunks.collect::<Result<_, _>>().expect("encode the samples")
}

/// Writes a block with the given time range and resolution.
fn write_chunks(
    bucket: &Path,
    external: &[(&str, &str)],
    (ms, resolution): (&Range<i64>, i64),
    series: &[Series],
    encode: impl Fn(&Series) -> Vec<Chunk>,
) -> PathBuf {
    let ulid =
        format!("01HF{:022}", BuildHasherDefault::<DefaultHasher>::new().hash_one((external, ms)));
    let dir = bucket.join(&ulid);
    std::fs::create_dir_all(&dir).expect("create a directory");
    let mut writer = BlockWriter::create(&dir).expect("create a block");
    for one in series {
        writer.push(&one.labels, &encode(one)).expect("write a series");
    }
    let labels: BTreeMap<_, _> = external.iter().copied().collect();
    let thanos = serde_json::json!({"labels": labels, "downsample": {"resolution": resolution}});
    let thanos = serde_json::from_value(thanos).expect("valid metadata");
    let meta =
        BlockMeta { ulid, min_time: ms.start, max_time: ms.end, thanos, ..Default::default() };
    writer.finish(meta).expect("finish the block");
    dir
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
