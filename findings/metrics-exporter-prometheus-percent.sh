#!/usr/bin/env bash
# metrics-exporter-prometheus 0.19.0 (Rust crate), with metrics 0.25.
#
# Expected: A gauge with the unit percent and the value 50 is exported as cpu_percent 50 or
# cpu_ratio 0.5 when recommended naming appends units. By Prometheus convention, ratios range from 0
# to 1.
#
# Observed: The gauge is exported as cpu_ratio 50. The name is converted, but the value is not.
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
metrics = "0.25"
metrics-exporter-prometheus = { version = "=0.19.0", default-features = false }
TOML
cat > src/main.rs <<'RUST'
use metrics::{describe_gauge, gauge, Unit};
use metrics_exporter_prometheus::PrometheusBuilder;

fn main() {
    let recorder = PrometheusBuilder::new().with_recommended_naming(true).build_recorder();
    metrics::with_local_recorder(&recorder, || {
        describe_gauge!("cpu", Unit::Percent, "Processor time in use.");
        gauge!("cpu").set(50.0);
    });
    println!("{}", recorder.handle().render().trim());
}
RUST
cargo run --quiet | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
# HELP cpu_ratio Processor time in use.
# TYPE cpu_ratio gauge
cpu_ratio 50
SEEN
