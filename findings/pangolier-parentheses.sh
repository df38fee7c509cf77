#!/usr/bin/env bash
# pangolier 0.4.2 (PyPI), which builds PromQL from Python operators.
#
# Expected: The query computes the same value as the Python expression, such as the used memory in
# `total - (free + cached)`.
#
# Observed: Parentheses are kept only around an operator with lower precedence. At equal precedence,
# they are dropped on both sides, which yields a valid query with a different result. For 16, 4 and
# 2, the first query below returns 14 instead of 10.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check --no-compile pangolier==0.4.2
cat > build.py <<'PY'
from pangolier.metrics import Metric

total, free, cached = Metric("total"), Metric("free"), Metric("cached")
for meant, built in [
    ("total - (free + cached)", total - (free + cached)),
    ("total / (free * cached)", total / (free * cached)),
    ("(total ^ free) ^ cached", (total ^ free) ^ cached),
    ("total / (free + cached)", total / (free + cached)),
]:
    print(meant, "is written as", built.to_str())
PY
env/bin/python build.py | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
total - (free + cached) is written as total - free + cached
total / (free * cached) is written as total / free * cached
(total ^ free) ^ cached is written as total ^ free ^ cached
total / (free + cached) is written as total / (free + cached)
SEEN
