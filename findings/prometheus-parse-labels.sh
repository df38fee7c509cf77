#!/usr/bin/env bash
# prometheus-parse 0.2.5 (Rust crate), a parser for the Prometheus text format.
#
# Expected: Input that Prometheus accepts is either parsed completely or rejected.
#
# Observed: Data is dropped silently. A label whose value contains `=` is dropped, which merges two
# histograms. A value is truncated at its first comma. Series are dropped if a value contains `}` or
# the name contains a colon, as recording rule names do.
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
prometheus-parse = "=0.2.5"
TOML
cat > page <<'PAGE'
job:asked:rate5m 1
asked{path="/{id}"} 2
asked{path="/a,b"} 3
# TYPE took histogram
took_bucket{path="/?page=1",le="+Inf"} 4
took_bucket{path="/?page=2",le="+Inf"} 5
PAGE
cat > src/main.rs <<'RUST'
fn main() {
    let page = std::fs::read_to_string("page").unwrap();
    let lines = page.lines().map(|line| Ok(line.to_owned()));
    for sample in prometheus_parse::Scrape::parse(lines).unwrap().samples {
        println!("{}{{{}}} {:?}", sample.metric, sample.labels, sample.value);
    }
}
RUST
cargo run --quiet | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
asked{path="/a"} Untyped(3.0)
took{} Histogram([HistogramCount { less_than: inf, count: 4.0 }, HistogramCount { less_than: inf, count: 5.0 }])
SEEN
