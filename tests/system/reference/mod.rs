//! Generators for the pages in `docs/reference` and for the Helm chart's schema, and a check that
//! all text refers to real settings.
//!
//! Each generator is a test that fails if its page is stale. `make reference` runs these tests with
//! `VARVE_BLESS=1`, which rewrites the pages.

mod chart_schema;
mod cli;
mod configuration;
mod metrics;
mod schema;
mod setting_names;
mod source;

/// Calls [`assert_file`] for `docs/reference/<name>`.
fn assert_page(name: &str, expected: &str) {
    assert_file(&format!("docs/reference/{name}"), expected);
}

/// Asserts that a file of the repository has the given content. If `VARVE_BLESS` is set, overwrites
/// the file with that content first.
fn assert_file(name: &str, expected: &str) {
    let path = source::root().join(name);
    if std::env::var_os("VARVE_BLESS").is_some() {
        std::fs::write(&path, expected).expect("write the file");
    }
    let actual = std::fs::read_to_string(&path).unwrap_or_default();
    let difference = actual.lines().zip(expected.lines()).find(|(a, b)| a != b);
    assert!(
        actual == expected,
        "{name} is stale; run `make reference`. First difference: {difference:#?}"
    );
}

/// Escapes text for a cell of a Markdown table.
fn table_cell(text: &str) -> String {
    text.replace('|', "\\|")
}
