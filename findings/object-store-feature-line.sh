#!/usr/bin/env bash
# object_store 0.14.2 (Rust crate), with cargo.
#
# Expected: The dependency line in the crate's documentation works as written. It enables Amazon S3
# with the platform's TLS and `ring` through the feature "reqwest/native-tls".
#
# Observed: Cargo rejects the line, because the features of a dependency cannot contain a slash. The
# workaround is to depend on reqwest directly and enable native-tls there.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir src
echo 'fn main() {}' > src/main.rs

resolve() { # $1: the contents of [dependencies]
  printf '[package]\nname = "finding"\nversion = "0.0.0"\nedition = "2021"\n\n[dependencies]\n%s\n' "$1" > Cargo.toml
  cargo metadata --format-version 1 > /dev/null 2> stderr
}

store='object_store = { version = "=0.14.2", default-features = false, features ='
if resolve "$store [\"aws-base\", \"reqwest\", \"reqwest/native-tls\", \"ring\"] }"; then
  echo "the behavior has changed: cargo accepts the line" >&2
  exit 1
fi
sed "s|$dir|.|g" stderr
grep -q 'not allowed to contain slashes' stderr

resolve "$store [\"aws-base\", \"reqwest\", \"ring\"] }
reqwest = { version = \"0.13\", default-features = false, features = [\"native-tls\"] }"
echo "accepted without the slash, with a direct dependency on reqwest"
