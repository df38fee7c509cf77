#!/usr/bin/env python3
"""Checks that third-party Parquet readers can read a block.

Usage: open_formats.py BLOCK_DIRECTORY

Reads every Parquet file with pyarrow and DuckDB. Both must return the same row
count and the same sum for each column, and the counts must match block.json.
On a mismatch, prints the difference and exits with status 1.
"""

import json
import pathlib
import sys

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq


def arrow_sum(column):
    """Returns the sum of a numeric column, or the total bytes of a string or binary column."""
    kind = column.type
    if pa.types.is_dictionary(kind):
        kind = kind.value_type
    total = 0
    for value in column.to_pylist():
        if isinstance(value, str):
            total += len(value.encode())
        elif isinstance(value, bytes):
            total += len(value)
        elif value is not None:
            total += value
    return total


def duckdb_sum(db, path, name, kind):
    column = '"' + name.replace('"', '""') + '"'
    if kind == "VARCHAR":
        column = f"octet_length(encode({column}))"
    elif kind == "BLOB":
        column = f"octet_length({column})"
    return db.execute(f"SELECT coalesce(sum({column}), 0) FROM '{path}'").fetchone()[0]


def check_file(db, path):
    """Checks that both readers agree on a file's contents, and returns its row count."""
    table = pq.read_table(path)
    rows = db.execute(f"SELECT count(*) FROM '{path}'").fetchone()[0]
    assert rows == table.num_rows, f"{path.name}: duckdb {rows} rows, pyarrow {table.num_rows}"
    schema = db.execute(f"DESCRIBE SELECT * FROM '{path}'").fetchall()
    kinds = {row[0]: row[1] for row in schema}
    assert list(kinds) == table.column_names, f"{path.name}: duckdb's columns are {list(kinds)}"
    sums = {}
    for name in table.column_names:
        from_arrow = arrow_sum(table[name])
        from_duckdb = duckdb_sum(db, path, name, kinds[name])
        close = abs(from_arrow - from_duckdb) <= 1e-9 * max(1.0, abs(from_arrow))
        assert close, (
            f"{path.name}: {name} sums to {from_arrow} in pyarrow, {from_duckdb} in duckdb"
        )
        sums[name] = from_arrow
    summary = ", ".join(f"{k}={v}" for k, v in list(sums.items())[:8])
    print(f"{path.name}: {rows} rows; {summary}")
    return rows


def main(block):
    meta = json.loads((block / "block.json").read_text())
    counts = meta["counts"]
    db = duckdb.connect()
    rows = {}
    for name, file in meta["files"].items():
        path = block / name
        size = path.stat().st_size
        assert size == file["size"], f"{name}: {size} bytes, block.json specifies {file['size']}"
        if name != "filter.bin":
            rows[name] = check_file(db, path)

    def scalar(query):
        return db.execute(query).fetchone()[0]

    series, samples = block / "series.parquet", block / "samples.parquet"
    labels, shared = block / "labels.parquet", block / "timestamps.parquet"
    checks = {
        "series": (counts["series"], rows["series.parquet"]),
        "chunks": (counts["chunks"], rows["samples.parquet"]),
        "exemplars": (counts["exemplars"], rows.get("exemplars.parquet", 0)),
        "samples": (counts["samples"], scalar(f"SELECT coalesce(sum(count), 0) FROM '{samples}'")),
        "histograms": (
            counts["histograms"],
            scalar(f"SELECT coalesce(sum(count), 0) FROM '{samples}' WHERE kind = 1"),
        ),
        "rows referenced by series": (
            counts["chunks"],
            scalar(
                f"SELECT count(*) FROM (SELECT *, file_row_number AS at "
                f"FROM read_parquet('{samples}', file_row_number = true)) AS c "
                f"JOIN '{series}' AS s ON c.series = s.series "
                f"AND c.at >= s.row AND c.at < s.row + s.rows"
            ),
        ),
    }
    if labels.exists():
        checks["named series"] = (
            scalar(f"SELECT coalesce(sum(series), 0) FROM '{labels}' WHERE name = '__name__'"),
            scalar(f"SELECT count(*) FROM '{series}' WHERE l___name__ <> ''"),
        )
    if shared.exists():
        checks["chunks with shared timestamps"] = (
            scalar(f"SELECT count(*) FROM '{samples}' WHERE ts_id >= 0"),
            scalar(
                f"SELECT count(*) FROM '{samples}' AS s JOIN '{shared}' AS t ON s.ts_id = t.id "
                f"WHERE s.ts_first + s.count <= t.count"
            ),
        )
    for name, (expected, actual) in checks.items():
        assert expected == actual, f"{name}: expected {expected}, got {actual}"
        print(f"{name}: {actual}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    try:
        main(pathlib.Path(sys.argv[1]))
    except AssertionError as error:
        sys.exit(f"mismatch: {error}")
