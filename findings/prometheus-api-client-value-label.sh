#!/usr/bin/env bash
# prometheus-api-client 0.7.2 (PyPI), with pandas 2.3.3.
#
# Expected: The series of `count_values("value", x)`, which differ in the label `value`, can be
# distinguished in the data frame, or the client raises an error.
#
# Observed: Labels and samples become columns of the same frame, and the sample value silently
# overwrites the label named `value`. The rows can no longer be identified.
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
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
code instant [{'code': '200', 'value': 7.0}, {'code': '503', 'value': 2.0}]
code range [{'code': '200', 'value': 7.0}, {'code': '503', 'value': 2.0}]
value instant [{'value': 7.0}, {'value': 2.0}]
value range [{'value': 7.0}, {'value': 2.0}]
SEEN
