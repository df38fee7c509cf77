#!/usr/bin/env bash
# aioprometheus 23.12.0 (PyPI), a client library for asyncio, with quantile-python 1.1.
#
# A summary observes each of the numbers from 1 to 1000 once. One expects the quantiles 0.5, 0.9
# and 0.99 near 500, 900 and 990, in whatever order the numbers come.
#
# Seen: they are far too low. In rising order the 0.99 quantile is 496, below the true median.
# And where one request in ten takes 50 times as long as the others, the 0.99 quantile shows
# nothing of it. Count and sum are right.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check --no-compile \
  aioprometheus==23.12.0 quantile-python==1.1
cat > observe.py <<'PY'
from aioprometheus import Summary

for name, values in [
    ("rising", range(1, 1001)),
    ("falling", range(1000, 0, -1)),
    ("every_tenth_slow", ([1] * 9 + [50]) * 10),
]:
    summary = Summary(name, "Durations.")
    for value in values:
        summary.observe({}, value)
    print(name, dict(summary.get({})))
PY
env/bin/python observe.py | tee seen
diff seen - <<'SEEN' || { echo "the behaviour has changed" >&2; exit 1; }
rising {0.5: 275.0, 0.9: 454.0, 0.99: 496.0, 'count': 1000, 'sum': 500500.0}
falling {0.5: 140.0, 0.9: 698.0, 0.99: 739.0, 'count': 1000, 'sum': 500500.0}
every_tenth_slow {0.5: 1.0, 0.9: 1.0, 0.99: 1.0, 'count': 100, 'sum': 590.0}
SEEN
