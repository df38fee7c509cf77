#!/usr/bin/env bash
# prometheus-reqwest-remote-write 0.5.0 (Rust crate), with metrics from prometheus 0.14.0.
#
# Expected: A registry's metrics are sent as a scrape would return them, with the custom labels
# added.
#
# Observed: Histogram buckets use the histogram's name without `_bucket`. If a counter already has a
# label with the name of a custom label, the series has that label twice, which remote write
# forbids. For a histogram, the custom label replaces the original.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir src
cat > Cargo.toml <<'TOML'
[package]
name = "finding"
version = "0.0.0"
edition = "2021"

[dependencies]
prometheus = { version = "=0.14.0", default-features = false }
prometheus-reqwest-remote-write = "=0.5.0"

[profile.dev]
debug = false
TOML
cat > src/main.rs <<'RUST'
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Opts, Registry};
use prometheus_reqwest_remote_write::WriteRequest;

fn main() {
    let registry = Registry::new();
    let jobs = IntCounterVec::new(Opts::new("jobs_total", "Jobs."), &["zone"]).unwrap();
    let options = HistogramOpts::new("seconds", "Time.").buckets(vec![1.0]);
    let seconds = HistogramVec::new(options, &["zone"]).unwrap();
    registry.register(Box::new(jobs.clone())).unwrap();
    registry.register(Box::new(seconds.clone())).unwrap();
    jobs.with_label_values(&["own"]).inc();
    seconds.with_label_values(&["own"]).observe(0.5);
    let custom = vec![("zone".to_owned(), "custom".to_owned())];
    let request = WriteRequest::from_metric_families(registry.gather(), Some(custom)).unwrap();
    for series in request.timeseries {
        let labels: Vec<String> = series.labels.iter().map(|l| format!("{}={}", l.name, l.value)).collect();
        println!("{} {}", labels.join(" "), series.samples[0].value);
    }
}
RUST
cargo run --quiet | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
__name__=jobs_total zone=own zone=custom 1
__name__=seconds le=1 zone=custom 1
__name__=seconds le=+Inf zone=custom 1
__name__=seconds_count zone=custom 1
__name__=seconds_sum zone=custom 0.5
SEEN
