//! Tests that third-party Parquet readers can read Varve blocks. The test runs
//! `tests/open_formats.py` if `python3` has pyarrow and DuckDB.

use std::path::Path;

use varve_block::Layout;
use varve_model::{Exemplar, TimeRange, WINDOW_MS};
use varve_testkit::dependency::{self, Program};

use crate::common::{Input, floats, histogram, labels, write_as};

#[test]
fn blocks_read_by_pyarrow_and_duckdb_match_block_json() {
    let Some(python) = dependency::PARQUET_READERS.require() else { return };
    let mut inputs = Vec::new();
    for i in 0..200i64 {
        let times: Vec<i64> = (1 + i % 5..100).map(|t| t * 90_000 + i % 2).collect();
        let (name, own, i_text) = (format!("m{}", i % 9), format!("own_{i}"), i.to_string());
        let case = ["case", "Case", "cAse"][i as usize % 3];
        let labels =
            labels(&[("__name__", &name), ("i", &i_text), (case, "x"), (&own, "ü"), ("a.b", "c")]);
        let mut input = floats(labels.clone(), &times, |t| (t * i) as f64 / 3.0);
        if i % 4 == 0 {
            input.histograms.push(2 * WINDOW_MS, histogram(i as u64), 5);
            input.exemplars.push(Exemplar { labels, value: 0.5, timestamp: 2 * WINDOW_MS });
        }
        inputs.push(input);
    }
    for layout in [Layout::default(), Layout { min_series_for_labels_file: 0, ..Layout::default() }]
    {
        check(python, &mut inputs, layout);
    }
}

fn check(python: &Program, inputs: &mut [Input], layout: Layout) {
    let dir = tempfile::tempdir().expect("dir");
    write_as(dir.path(), TimeRange::new(0, 2 * WINDOW_MS), inputs, layout);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/open_formats.py");
    let output = python.command().arg(script).arg(dir.path()).output().expect("python3");
    let (out, err) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}\n{err}");
}
