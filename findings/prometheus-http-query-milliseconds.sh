#!/usr/bin/env bash
# prometheus-http-query 0.9.0 (Rust crate), a client for the Prometheus HTTP API.
#
# Expected: The scrape timeout "500ms" in the list of targets is parsed as half a second.
#
# Observed: Milliseconds are parsed as hours, so "500ms" becomes 1,800,000 seconds.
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
prometheus-http-query = { version = "=0.9.0", default-features = false }
serde_json = "1"
TOML
cat > src/main.rs <<'RUST'
use prometheus_http_query::response::Targets;

fn main() {
    for timeout in ["1s", "500ms"] {
        let response = serde_json::json!({
            "activeTargets": [{
                "discoveredLabels": {},
                "labels": {"job": "finding"},
                "scrapePool": "finding",
                "scrapeUrl": "http://localhost/metrics",
                "globalUrl": "http://localhost/metrics",
                "lastError": "",
                "lastScrape": "2026-01-01T00:00:00Z",
                "lastScrapeDuration": 0.1,
                "health": "up",
                "scrapeInterval": "15s",
                "scrapeTimeout": timeout,
            }],
            "droppedTargets": [],
        });
        let targets: Targets = serde_json::from_value(response).unwrap();
        println!("{timeout} is {} s", targets.active()[0].scrape_timeout().as_seconds_f64());
    }
}
RUST
cargo run --quiet | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
1s is 1 s
500ms is 1800000 s
SEEN
