//! Tests label and series requests over 10,000 blocks. Checks the results and the peak memory.
//!
//! Varve writes only one block. The test creates the other blocks by hard-linking that block's
//! files and assigning other time ranges, and then rebuilds the catalog.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_tests::process::require_peak_memory;
use varve_tests::remote_write::{body, send, series};
use varve_tests::streaming::StreamingResponse;
use varve_tests::varve::Varve;

use crate::{BINARY, exclusive_machine};

const BLOCKS: u128 = 10_000;
const WINDOW: i64 = 7_200_000;
/// Number of blocks per window.
const PARTITIONS: u128 = 4;
/// Number of series per block. With this many series, a block stores its label names and values in
/// a separate file (the vocabulary file).
const SERIES: usize = 2000;

/// Encodes a ULID in Crockford's base 32.
fn ulid(ms: i64, random: u128) -> String {
    let all = (ms as u128) << 80 | random;
    let digit =
        |i: u32| char::from(b"0123456789ABCDEFGHJKMNPQRSTVWXYZ"[(all >> (5 * i)) as usize & 31]);
    (0..26).rev().map(digit).collect()
}

/// Writes and ships one block of [`SERIES`] series.
fn ship_one_block(dir: &Path, bucket: &Path, time: i64) {
    let mut varve = Varve::new(BINARY, "writer", dir).bucket(&bucket.to_string_lossy()).started();
    let all = (0..SERIES).map(|i| {
        let labels = [
            ("__name__", format!("metric_{:02}_total", i % 50)),
            ("cluster", "c1".to_owned()),
            ("namespace", format!("ns-{}", i % 7)),
            ("job", format!("job-{}", i % 5)),
            ("pod", format!("pod-{:05}", i / 10)),
        ];
        let labels: Vec<(&str, &str)> = labels.iter().map(|(n, v)| (*n, v.as_str())).collect();
        series(&labels, &[(time, i as f64)])
    });
    let sent = send(&varve.write_url(), "anonymous", body(all.collect()));
    assert_eq!(sent.status, 204, "{}", sent.body);
    assert_eq!(varve.ship().len(), 1);
    varve.terminate();
}

/// Creates [`BLOCKS`] copies of the block in the bucket, and rebuilds the catalog.
fn copy_block(bucket: &Path, now: i64) {
    let blocks = bucket.join("anonymous/blocks");
    let first = std::fs::read_dir(&blocks)
        .expect("list")
        .next()
        .expect("the bucket has a block")
        .expect("entry");
    let json = std::fs::read(first.path().join("block.json")).expect("read block.json");
    let mut meta: Value = serde_json::from_slice(&json).expect("parse block.json");
    let files: Vec<String> =
        meta["files"].as_object().expect("files is an object").keys().cloned().collect();
    for k in 0..BLOCKS {
        let end = now.div_euclid(WINDOW) * WINDOW - (k / PARTITIONS) as i64 * WINDOW;
        let id = ulid(now, k + 1);
        meta["id"] = id.clone().into();
        meta["partition"] = (1 + (k % PARTITIONS) as u64).into();
        meta["range"] = serde_json::json!({"start": end - WINDOW, "end": end});
        meta["min_time"] = (end - 1000).into();
        meta["max_time"] = (end - 1000).into();
        let to = blocks.join(&id);
        std::fs::create_dir(&to).expect("create a directory");
        for file in &files {
            std::fs::hard_link(first.path().join(file), to.join(file)).expect("link");
        }
        std::fs::write(to.join("block.json"), meta.to_string()).expect("write block.json");
    }
    let rebuilt = Command::new(BINARY)
        .args(["tools", "bucket", "rebuild-catalog", "--bucket-url"])
        .arg(bucket)
        .output()
        .expect("run varve");
    let output = String::from_utf8_lossy(&rebuilt.stdout);
    assert!(output.contains("lists 10001 blocks"), "{output}");
}

#[test]
#[ignore = "long tier"]
fn label_requests_over_ten_thousand_blocks_use_bounded_memory() {
    if !require_peak_memory() {
        return;
    }
    let _guard = exclusive_machine();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let bucket = dir.path().join("bucket");
    let now = SystemClock.now_ms();
    ship_one_block(dir.path(), &bucket, now - 3000);
    copy_block(&bucket, now);

    // Reading all blocks can be slow on a busy machine.
    let config = "querier: {timeout: 10m, reads: {call_timeout: 10m}}\n";
    let mut varve = Varve::new(BINARY, "reader", dir.path())
        .bucket(&bucket.to_string_lossy())
        .config(config)
        .started();
    let idle = varve.process().memory();
    let base = varve.url("/api/v1/");
    let url = |route: &str| format!("{base}{route}");
    let month = ((now / 1000) - 30 * 86_400).to_string();
    let month = [("start", month.as_str())];
    let job = ("match[]", "{job=\"job-1\"}");
    let metric = ("match[]", "metric_01_total");
    // Each case has a route, its parameters and the expected number of results.
    type Parameters<'a> = &'a [(&'a str, &'a str)];
    let cases: [(&str, Parameters<'_>, usize); 9] = [
        ("labels", &[], 5),
        ("labels", &month, 5),
        ("label/pod/values", &[], 200),
        ("label/pod/values", &[("limit", "10")], 10),
        ("label/namespace/values", &month, 7),
        ("label/namespace/values", &[job], 7),
        ("labels", &[job, month[0]], 5),
        ("series", &[metric, ("limit", "10")], 10),
        ("series", &[metric], 40),
    ];
    for (route, params, want) in cases {
        let mut response = StreamingResponse::get(&url(route), params, &[]);
        let body = response.read_to_end().expect("read the response");
        let json: Value = serde_json::from_slice(&body).expect("parse the response");
        let results = json["data"].as_array().map_or(0, Vec::len);
        assert_eq!((response.status(), results), (200, want), "{route} {params:?}: {json}");
    }
    let peak = varve.process().peak_memory();
    let (idle, peak) = (idle >> 20, peak >> 20);
    eprintln!("{idle} MiB when idle, {peak} MiB at peak");
    assert!(peak < idle + 400, "{peak} MiB at peak, {idle} MiB when idle");
}
