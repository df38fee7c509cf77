//! Checks that the invariants in the documentation and the assertions in the code match.

use std::collections::BTreeSet;
use std::path::Path;

use regex::Regex;

use crate::tidy::{assert_no_violations, files, read, root};

/// The pattern of an invariant ID.
const ID: &str = r"[A-Z]-\d+";
/// The heading in docs/ARCHITECTURE.md above the table of invariants that have no assertion.
const UNASSERTED_HEADING: &str = "\n### Invariants without an assertion\n";

/// Returns the matches of the first group of `pattern`.
fn find_ids(pattern: &str, text: &str) -> BTreeSet<String> {
    let pattern = Regex::new(pattern).expect("the pattern is valid");
    pattern.captures_iter(text).map(|found| found[1].to_owned()).collect()
}

fn is_production_code(path: &Path) -> bool {
    let relative = path.strip_prefix(root()).unwrap_or(path).with_extension("");
    (relative.starts_with("crates") || relative.starts_with("services"))
        && !relative.iter().any(|part| part == "tests" || part == "testkit")
}

#[test]
fn every_invariant_has_an_assertion_or_a_reason() {
    let architecture = read(&root().join("docs/ARCHITECTURE.md"));
    let (before, after) = architecture.split_once(UNASSERTED_HEADING).expect("find the heading");
    let section = after.split("\n#").next().unwrap_or_default();
    let first_cells = section.lines().filter_map(|row| row.strip_prefix('|')?.split('|').next());
    let unasserted = find_ids(&format!("({ID})"), &first_cells.collect::<String>());

    let formats = root().join("docs/formats");
    let pages = files("md").into_iter().filter(|path| path.starts_with(&formats));
    let pages: String = pages.map(|path| read(&path)).chain([before.to_owned()]).collect();
    let defined = find_ids(&format!(r"(?m)^\| \**({ID})\** \|"), &pages);

    let sources = files("rs").into_iter().filter(|path| is_production_code(path));
    let sources: String = sources.map(|path| read(&path)).collect();
    let asserted = find_ids(&format!(r#"debug_assert\w*!\([^"]*"({ID}): "#), &sources);

    let mentioned = &asserted | &unasserted;
    let problems = [
        (&defined - &mentioned, "needs a debug assertion, or a reason in docs/ARCHITECTURE.md"),
        (&mentioned - &defined, "is not defined in docs/ARCHITECTURE.md or docs/formats"),
        (&asserted & &unasserted, "has an assertion, but docs/ARCHITECTURE.md states otherwise"),
    ];
    let violations = problems
        .iter()
        .flat_map(|(ids, problem)| ids.iter().map(move |id| format!("invariant {id} {problem}")));
    assert_no_violations(violations.collect());
}
