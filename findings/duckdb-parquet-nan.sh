#!/usr/bin/env bash
# DuckDB 2.0.0 (Python package), with a Parquet file written by PyArrow 26.0.1.
#
# Expected: Queries return the same results from the file and from a table loaded from it. Column x
# repeats the values 1, NaN, 5 and 3. As the Parquet specification requires, the column's minimum
# and maximum exclude NaN. DuckDB sorts NaN above all other numbers.
#
# Observed: DuckDB assumes that the file's maximum also covers NaN. On the file, isnan(x), x > 100
# and x = 'nan' match no rows, and max(x) is 5. On the table, they match 1,000 rows, and the maximum
# is NaN.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check duckdb==2.0.0 pyarrow==26.0.1

cat > check.py <<'PY'
import math
import sys

import duckdb
import pyarrow
import pyarrow.parquet

column = pyarrow.array([1.0, math.nan, 5.0, 3.0] * 1000)
pyarrow.parquet.write_table(pyarrow.table({"x": column}), "x.parquet")
db = duckdb.connect()
db.execute("create table copied as select * from 'x.parquet'")

seen = []
for aggregate in ["count(x)", "max(x)"]:
    seen.append([db.execute(f"select {aggregate} from {source}").fetchone()[0] for source in ("'x.parquet'", "copied")])
    print(f"{aggregate:26} file {seen[-1][0]}, table {seen[-1][1]}")
for condition in ["isnan(x)", "x > 100", "x = 'nan'"]:
    seen.append([
        db.execute(f"select count(*) from {source} where {condition}").fetchone()[0]
        for source in ("'x.parquet'", "copied")
    ])
    print(f"rows where {condition:15} file {seen[-1][0]}, table {seen[-1][1]}")

same = seen[0] == [4000, 4000] and seen[1][0] == 5 and math.isnan(seen[1][1]) and seen[2:] == [[0, 1000]] * 3
sys.exit(0 if same else "the behavior has changed")
PY
env/bin/python check.py
