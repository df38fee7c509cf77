#!/usr/bin/env bash
# promql-parser 0.12.0 (a Rust PromQL parser, used here through its Python package).
#
# Expected: Printing a parsed expression preserves its meaning. Tools rely on this when they parse a
# query, add a label and print it again.
#
# Observed: str() returns a different or invalid query. A subquery without a step is printed as a
# range, `@ -1.5` as `@ 0.000`, and an offset of 1 ms as zero. Backslashes and quotes in strings are
# not escaped.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env
env/bin/pip install --quiet --disable-pip-version-check promql-parser==0.12.0

cat > check.py <<'PY'
import sys

import promql_parser

changed = False
for query, expected in {
    "foo[5m:]": "foo{}[5m]",
    "foo @ -1.5": "foo{} @ 0.000",
    "foo offset 1ms": "foo{} offset 0s",
    r'foo{path=~"\\d+"}': r'foo{path=~"\d+"}',
    r'foo{path="say \"a\""}': 'foo{path="say "a""}',
}.items():
    text = str(promql_parser.parse(query))
    try:
        again = type(promql_parser.parse(text)).__name__
    except ValueError as error:
        again = f"refused: {error}"
    print(f"{query:24} is written {text:22} which is {again}")
    changed |= text != expected
sys.exit("the behavior has changed" if changed else 0)
PY
env/bin/python check.py
