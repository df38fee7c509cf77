"""Compares a Parquet export with PromQL, using DuckDB and pyarrow.

Usage: parquet_export.py DATASET VARVE_URL SELECTOR START_MS END_MS

DATASET is a directory, or an s3:// URL on the server at AWS_ENDPOINT_URL. It must
hold the samples of SELECTOR in (START_MS, END_MS]. The label `id` identifies a series.
"""

import json
import math
import os
import sys
import tempfile
import urllib.parse
import urllib.request

import duckdb
import pyarrow.compute
import pyarrow.dataset
import pyarrow.fs

dataset, url, selector, start, end = *sys.argv[1:4], *map(int, sys.argv[4:])


def promql(template):
    """Evaluates an expression over the whole time range, and returns its samples by `id`."""
    query = template % f"{selector}[{end - start}ms]"
    form = urllib.parse.urlencode({"query": query, "time": end / 1000})
    with urllib.request.urlopen(f"{url}/api/v1/query?{form}", timeout=60) as response:
        return {s["metric"]["id"]: s for s in json.load(response)["data"]["result"]}


def assert_equal(source, rows, template):
    expected = {id: float(s["value"][1]) for id, s in promql(template).items() if "value" in s}
    actual = {id: value for id, value in rows if value is not None}
    message = f"{template}: {source} has {actual}, PromQL has {expected}"
    assert expected and actual.keys() == expected.keys(), message
    for id, value in actual.items():
        assert value == expected[id] or (math.isnan(value) and math.isnan(expected[id])), message


def compare(directory):
    table = pyarrow.dataset.dataset(directory, partitioning="hive").to_table()
    table = table.append_column("id", pyarrow.compute.map_lookup(table["labels"], "id", "first"))
    db = duckdb.connect()
    db.read_parquet(f"{directory}/**/*.parquet", hive_partitioning=True).create_view("samples")
    is_raw = "count" not in table.column_names

    def by_id(aggregate):
        return db.sql(f"SELECT labels['id'], {aggregate} FROM samples GROUP BY 1").fetchall()

    for template, raw, windows in [
        ("count_over_time(%s)", "count timestamp", "sum count"),
        ("sum_over_time(%s)", "sum value", "sum sum"),
        ("min_over_time(%s)", "min value", "min min"),
        ("histogram_count(sum_over_time(%s))", "sum histogram_count", "sum histogram_count_total"),
        ("histogram_sum(sum_over_time(%s))", "sum histogram_sum", "sum histogram_sum_total"),
    ]:
        function, column = (raw if is_raw else windows).split()
        assert_equal("DuckDB", by_id(f'{function}("{column}")'), template)
        groups = table.group_by("id").aggregate([(column, function)]).to_pydict()
        assert_equal("pyarrow", zip(groups["id"], groups[f"{column}_{function}"]), template)

    largest, last = ("value", "value") if is_raw else ("max", "last")
    assert_equal("DuckDB", by_id(f"max({largest}) FILTER (NOT isnan({largest}))"), "max_over_time(%s)")
    assert_equal("DuckDB", by_id(f'arg_max("{last}", timestamp)'), "last_over_time(%s)")
    newest = promql("last_over_time(%s)")
    for id, buckets in by_id("arg_max(histogram_buckets, timestamp)"):
        expected = newest[id]["histogram"][1]["buckets"] if "histogram" in newest[id] else []
        actual = [[b["lower"], b["upper"], b["count"]] for b in buckets or []]
        assert actual == [list(map(float, b[1:])) for b in expected], (actual, expected)

    day = f"epoch_ms(epoch_ms(timestamp) - {0 if is_raw else 1})::DATE"
    invalid = f"date != {day} OR metric != labels['__name__']"
    if not is_raw:
        invalid += " OR value != sum / count"
    assert db.sql(f"SELECT count(*) FROM samples WHERE {invalid}").fetchall() == [(0,)]


if dataset.startswith("s3://"):
    # DuckDB would have to download an extension to read from S3.
    s3 = pyarrow.fs.S3FileSystem(endpoint_override=os.environ["AWS_ENDPOINT_URL"])
    with tempfile.TemporaryDirectory() as copy:
        pyarrow.fs.copy_files(dataset.removeprefix("s3://"), copy, source_filesystem=s3)
        compare(copy)
else:
    compare(dataset)
