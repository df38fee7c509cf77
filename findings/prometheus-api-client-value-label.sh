#!/usr/bin/env bash
# prometheus-api-client 0.7.2 (PyPI), with pandas 2.3.3.
#
# `count_values("value", x)` answers with series that differ in the label `value`. One
# expects a data frame in which they can be told apart, or an error.
#
# Seen: the frames put labels and samples into columns side by side, and the sample's value
# replaces the label of that name without a word. Which row counts what is lost.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check --no-compile \
  prometheus-api-client==0.7.2 pandas==2.3.3
cat > frames.py <<'PY'
from prometheus_api_client import MetricRangeDataFrame, MetricSnapshotDataFrame

counts = {"200": "7", "503": "2"}
for label in ["code", "value"]:
    vector = [{"metric": {label: code}, "value": [1700000000, n]} for code, n in counts.items()]
    matrix = [{"metric": {label: code}, "values": [[1700000000, n]]} for code, n in counts.items()]
    print(label, "instant", MetricSnapshotDataFrame(vector).drop(columns="timestamp").to_dict("records"))
    print(label, "range", MetricRangeDataFrame(matrix).to_dict("records"))
PY
env/bin/python frames.py | tee seen
diff seen - <<'SEEN' || { echo "the behaviour has changed" >&2; exit 1; }
code instant [{'code': '200', 'value': 7.0}, {'code': '503', 'value': 2.0}]
code range [{'code': '200', 'value': 7.0}, {'code': '503', 'value': 2.0}]
value instant [{'value': 7.0}, {'value': 2.0}]
value range [{'value': 7.0}, {'value': 2.0}]
SEEN
