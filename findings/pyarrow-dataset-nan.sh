#!/usr/bin/env bash
# PyArrow 26.0.1, filtering a Parquet dataset.
#
# Expected: A filter returns the same rows from a dataset and from a table read from the same file.
# The column contains 5 in three of four rows, and NaN in the fourth.
#
# Observed: The file's statistics exclude NaN and report a range from 5 to 5, so the dataset assumes
# that every value is 5. `x != 5` and is_nan(x) return no rows from the dataset, but 1,000 from the
# table.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check pyarrow==26.0.1

cat > check.py <<'PY'
import math
import sys

import pyarrow
import pyarrow.compute as compute
import pyarrow.dataset
import pyarrow.parquet

values = pyarrow.array([5.0, math.nan, 5.0, 5.0] * 1000)
pyarrow.parquet.write_table(pyarrow.table({"x": values}), "x.parquet")
dataset = pyarrow.dataset.dataset("x.parquet")
table = pyarrow.parquet.read_table("x.parquet")

x = compute.field("x")
seen = []
for name, condition in {"x == 5": x == 5, "x != 5": x != 5, "is_nan(x)": compute.is_nan(x)}.items():
    seen.append((dataset.to_table(filter=condition).num_rows, table.filter(condition).num_rows))
    print(f"{name:10} dataset {seen[-1][0]}, table {seen[-1][1]}")
sys.exit(0 if seen == [(3000, 3000), (0, 1000), (0, 1000)] else "the behavior has changed")
PY
env/bin/python check.py
