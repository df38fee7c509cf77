#!/usr/bin/env bash
# prometheus-pandas 0.3.3 (PyPI), with pandas 2.3.3 and NumPy 2.3.4.
#
# Expected: A scalar result, such as `scalar(x)` or `1 + 1`, is converted to a number. Prometheus
# returns a pair of timestamp and value. The client declares a float64 for such queries, and keeps
# only the values of a vector.
#
# Observed: The whole pair is converted to an array of timestamp and value. Arithmetic on it raises
# no error, so the mean of "2" is 850 million.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check --no-compile \
  prometheus-pandas==0.3.3 pandas==2.3.3 numpy==2.3.4 requests==2.34.2
cat > convert.py <<'PY'
from prometheus_pandas.query import to_pandas

pair = [1700000000, "2"]
for data in [
    {"resultType": "vector", "result": [{"metric": {}, "value": pair}]},
    {"resultType": "scalar", "result": pair},
]:
    got = to_pandas(data)
    print(f"{data['resultType']}: {type(got).__name__} {got.tolist()}, mean {got.mean()}")
PY
env/bin/python convert.py | tee seen
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
vector: Series [2.0], mean 2.0
scalar: ndarray [1700000000.0, 2.0], mean 850000001.0
SEEN
