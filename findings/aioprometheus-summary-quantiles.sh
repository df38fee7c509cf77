#!/usr/bin/env bash
# aioprometheus 23.12.0 (PyPI), an asyncio client library, with quantile-python 1.1.
#
# Expected: A summary that observes each number from 1 to 1000 once reports the 0.5, 0.9 and 0.99
# quantiles near 500, 900 and 990, regardless of the input order.
#
# Observed: The quantiles are far too low. In ascending order, the 0.99 quantile is 496, which is
# below the true median. If one request in ten takes 50 times as long as the others, the 0.99
# quantile does not show it. Count and sum are correct.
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
diff seen - <<'SEEN' || { echo "the behavior has changed" >&2; exit 1; }
rising {0.5: 275.0, 0.9: 454.0, 0.99: 496.0, 'count': 1000, 'sum': 500500.0}
falling {0.5: 140.0, 0.9: 698.0, 0.99: 739.0, 'count': 1000, 'sum': 500500.0}
every_tenth_slow {0.5: 1.0, 0.9: 1.0, 0.99: 1.0, 'count': 100, 'sum': 590.0}
SEEN
