#!/usr/bin/env bash
# parquetjs-lite 0.8.7 (npm), with Parquet files written by PyArrow 26.0.1.
#
# Expected: A file's encoding does not affect the values that are read. Two files have the same
# integer and float columns. One uses dictionary encoding, the default of most writers, and the
# other uses plain encoding.
#
# Observed: Dictionary-encoded numbers are returned as strings, so 2.5 + 1 is "2.51". Plain-encoded
# numbers are returned as numbers.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check pyarrow==26.0.1
npm install --silent --no-audit --no-fund --ignore-scripts parquetjs-lite@0.8.7 > /dev/null

env/bin/python - <<'PY'
import pyarrow
import pyarrow.parquet

table = pyarrow.table({"integer": pyarrow.array([7], pyarrow.int32()), "float": [2.5]})
for name, dictionary in {"dictionary": True, "plain": False}.items():
    pyarrow.parquet.write_table(table, name, version="1.0", use_dictionary=dictionary)
PY
cat > check.cjs <<'JS'
const { ParquetReader } = require("parquetjs-lite");

(async () => {
  for (const file of ["dictionary", "plain"]) {
    const reader = await ParquetReader.openFile(file);
    const row = await reader.getCursor().next();
    console.log(`${file}: ${typeof row.integer}, ${typeof row.float}, and 2.5 + 1 is ${JSON.stringify(row.float + 1)}`);
    await reader.close();
  }
})();
JS
node check.cjs | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
dictionary: string, string, and 2.5 + 1 is "2.51"
plain: number, number, and 2.5 + 1 is 3.5
SEEN
