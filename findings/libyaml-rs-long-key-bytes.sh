#!/usr/bin/env bash
# libyaml-rs 0.3.0 limits an implicit mapping key to 1024 bytes. YAML 1.2 (section 7.4.2) sets the
# limit at 1024 Unicode characters, and serde-saphyr 2.0.0 writes keys up to that length without
# the explicit `?` indicator. libyaml-rs therefore cannot read some of serde-saphyr's output.
#
# Output seen:
#   1000 one-byte characters: parsed
#   500 two-byte characters: parsed
#   600 two-byte characters: rejected
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir src
cat >Cargo.toml <<'TOML'
[package]
name = "finding"
edition = "2024"

[dependencies]
libyaml-rs = "=0.3.0"
serde-saphyr = { version = "=2.0.0", default-features = false, features = ["serialize"] }
TOML
cat >src/main.rs <<'RUST'
use libyaml_rs::*;
use std::{collections::BTreeMap, mem::MaybeUninit};

fn parses(yaml: &str) -> bool {
    let (mut parser, mut event) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    let (parser, event) = (parser.as_mut_ptr(), event.as_mut_ptr());
    unsafe {
        assert!(yaml_parser_initialize(parser).ok);
        yaml_parser_set_input_string(parser, yaml.as_ptr(), yaml.len() as u64);
        while yaml_parser_parse(parser, event).ok {
            if (*event).type_ == YAML_STREAM_END_EVENT {
                return true;
            }
        }
    }
    false
}

fn main() {
    for (count, width, text) in [(1000, "one", "a"), (500, "two", "é"), (600, "two", "é")] {
        let yaml = serde_saphyr::to_string(&BTreeMap::from([(text.repeat(count), 1)])).unwrap();
        let outcome = if parses(&yaml) { "parsed" } else { "rejected" };
        println!("{count} {width}-byte characters: {outcome}");
    }
}
RUST
output=$(cargo run --quiet)
echo "$output"
[[ $output == *parsed*parsed*rejected ]] || { echo "the behavior has changed" >&2; exit 1; }
