#!/usr/bin/env bash
# pangolier 0.4.2 (PyPI), which builds PromQL from Python's operators.
#
# One expects the query to compute what the Python expression says: of `total - (free + cached)`
# the memory in use, say.
#
# Seen: parentheses are kept only around an operator that binds less tightly than its neighbour.
# Between equals they are dropped on either side, which gives a valid query with another answer:
# with 16, 4 and 2 the first below is 14 in place of 10.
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
diff seen - <<'SEEN' || { echo "the behaviour has changed" >&2; exit 1; }
total - (free + cached) is written as total - free + cached
total / (free * cached) is written as total / free * cached
(total ^ free) ^ cached is written as total ^ free ^ cached
total / (free + cached) is written as total / (free + cached)
SEEN
