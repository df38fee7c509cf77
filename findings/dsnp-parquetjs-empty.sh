#!/usr/bin/env bash
# @dsnp/parquetjs 1.9.3 (npm), the maintained fork of parquetjs.
#
# Expected: The published package can be loaded.
#
# Observed: The package contains documentation but no code. Its package.json references
# dist/parquet.js, which is missing, so `require` fails. Version 1.8.7 has the file.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
for version in 1.8.7 1.9.3; do
  mkdir "$version"
  (cd "$version" && npm install --silent --no-audit --no-fund "@dsnp/parquetjs@$version" > /dev/null)
  (cd "$version" && node -e '
    let outcome = "loads";
    try { require("@dsnp/parquetjs"); } catch (error) { outcome = error.code; }
    const files = require("fs").readdirSync("node_modules/@dsnp/parquetjs", { recursive: true });
    console.log(process.argv[1], outcome + ",", files.filter((name) => name.endsWith(".js")).length ? "has code" : "has no code");
  ' "$version")
done | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
1.8.7 loads, has code
1.9.3 MODULE_NOT_FOUND, has no code
SEEN
