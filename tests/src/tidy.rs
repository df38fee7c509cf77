//! Checks repository conventions: dependencies between packages, module docs, file length,
//! external programs in tests, and links in the documentation.
//!
//! The allowed dependencies are read from the layer table in docs/ARCHITECTURE.md, so a new
//! dependency between packages requires a change to that table.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use regex::Regex;
use serde_json::Value;
use varve_model::format::Data;

/// The maximum number of lines in a source file, including tests.
const MAX_LINES: usize = 1000;

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the crate is inside the workspace")
        .to_path_buf()
}

/// Returns the files with the extension `ext`, excluding files that Git ignores.
pub(crate) fn files(ext: &str) -> Vec<PathBuf> {
    let mut walk = ignore::WalkBuilder::new(root());
    walk.hidden(false).parents(false).require_git(false);
    let entries = walk.filter_entry(|entry| entry.file_name() != ".git").build();
    let paths = entries.map(|entry| entry.expect("list the repository").into_path());
    paths.filter(|path| path.extension().is_some_and(|found| found == ext)).collect()
}

pub(crate) fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

pub(crate) fn assert_no_violations(violations: Vec<String>) {
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}

/// Parses the layer table in ARCHITECTURE.md into a map from each package to the workspace packages
/// that it may import.
fn layer_table() -> BTreeMap<String, BTreeSet<String>> {
    let text = read(&root().join("docs/ARCHITECTURE.md"));
    let rows = text.lines().filter(|l| l.starts_with("| ") && l.contains("| `varve"));
    rows.map(|row| {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let names = |cell: &str| -> BTreeSet<String> {
            cell.split('`').skip(1).step_by(2).map(str::to_owned).collect()
        };
        let package = names(cells[1]).pop_first().expect("the second cell names the package");
        (package, names(cells[3]))
    })
    .collect()
}

/// Returns the `cargo metadata` of all workspace packages.
fn packages() -> Vec<Value> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1", "--offline"])
        .current_dir(root())
        .output()
        .expect("run cargo metadata");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("metadata is JSON");
    metadata["packages"].as_array().expect("metadata has a package list").clone()
}

/// `cargo run --release` enables the features of the regular dependencies of all packages,
/// including the packages of the tests and benchmarks.
#[test]
fn only_development_dependencies_enable_test_features() {
    const TEST_FEATURES: [&str; 5] =
        ["failpoints", "schema", "simulation", "test-series", "test-util"];
    let mut violations = Vec::new();
    for package in packages() {
        let dependencies = package["dependencies"].as_array().expect("the package has a list");
        for dependency in dependencies.iter().filter(|dependency| dependency["kind"] != "dev") {
            let enabled = dependency["features"].as_array().expect("the dependency has a list");
            violations.extend(
                enabled.iter().filter(|name| TEST_FEATURES.iter().any(|test| *name == test)).map(
                    |name| format!("{} enables {name} in {}", package["name"], dependency["name"]),
                ),
            );
        }
    }
    assert_no_violations(violations);
}

/// CONTRIBUTING.md must list every test binary and explain why it is needed.
///
/// Test binaries are expensive: each one is linked with all dependencies of its package.
#[test]
fn test_binaries_are_justified_in_contributing_guide() {
    let text = read(&root().join("CONTRIBUTING.md"));
    let rows = text.lines().filter(|l| l.starts_with("| `varve"));
    let mut listed: BTreeSet<String> =
        rows.filter_map(|row| row.split('`').nth(1)).map(str::to_owned).collect();
    let mut violations = Vec::new();
    for package in packages() {
        let name = package["name"].as_str().expect("the package has a name");
        for target in package["targets"].as_array().expect("the package has a target list") {
            let program =
                format!("{name} {}", target["name"].as_str().expect("the target has a name"));
            let (kind, tested) = (&target["kind"][0], target["test"] == true);
            if kind == "test" && !listed.remove(&program) {
                violations.push(format!(
                    "{program} is missing from the table of test binaries in CONTRIBUTING.md"
                ));
            }
            if kind == "bin" && tested {
                violations.push(format!(
                    "{program}: set `test = false`, or the binary is compiled twice"
                ));
            }
            if target["doctest"] == true {
                violations.push(format!(
                    "{program}: set `doctest = false`, because each doc test is linked separately"
                ));
            }
        }
    }
    violations.extend(
        listed
            .iter()
            .map(|program| format!("{program} is listed in CONTRIBUTING.md but does not exist")),
    );
    assert_no_violations(violations);
}

#[test]
fn libraries_with_unit_tests_are_tested() {
    let (sources, attribute) = (files("rs"), Regex::new(r"#\[(tokio::)?test").expect("a regex"));
    let mut violations = Vec::new();
    for package in packages() {
        let targets = package["targets"].as_array().expect("the package has a target list");
        for library in targets.iter().filter(|t| t["kind"][0] == "lib" && t["test"] == false) {
            let dir = Path::new(library["src_path"].as_str().expect("a path")).with_file_name("");
            let own = sources.iter().filter(|path| path.starts_with(&dir));
            violations.extend(own.filter(|path| attribute.is_match(&read(path))).map(|path| {
                format!("the tests in {} do not run: remove `test = false`", path.display())
            }));
        }
    }
    assert_no_violations(violations);
}

#[test]
fn imports_follow_the_layer_table() {
    let table = layer_table();
    let mut violations = Vec::new();
    let mut seen = BTreeSet::new();
    for package in &packages() {
        let name = package["name"].as_str().expect("the package has a name");
        if ["varve-tests", "varve-test-runner", "varve-benches", "varve-fuzz"].contains(&name) {
            continue;
        }
        seen.insert(name.to_owned());
        let Some(allowed) = table.get(name) else {
            violations
                .push(format!("{name} is missing from the layer table in docs/ARCHITECTURE.md"));
            continue;
        };
        let dependencies =
            package["dependencies"].as_array().expect("the package has a dependency list");
        let normal_dependencies = dependencies.iter().filter(|d| d["kind"].is_null());
        for dependency in normal_dependencies.filter_map(|d| d["name"].as_str()) {
            if dependency.starts_with("varve") && !allowed.contains(dependency) {
                violations.push(format!(
                    "{name} imports {dependency}, which the layer table does not allow"
                ));
            }
        }
        for (owner, restricted) in [("varve-api", "axum"), ("varve-bucket", "object_store")] {
            let imports =
                dependencies.iter().any(|d| d["name"] == restricted && d["kind"].is_null());
            if imports && name != owner && name != "varve-testkit" {
                violations
                    .push(format!("{name} imports {restricted}, which only {owner} may import"));
            }
        }
    }
    violations.extend(
        table
            .keys()
            .filter(|p| !seen.contains(*p))
            .map(|p| format!("{p} is listed in the layer table but does not exist")),
    );
    assert_no_violations(violations);
}

#[test]
fn source_files_have_module_docs_and_respect_the_line_limit() {
    let mut violations = Vec::new();
    for path in files("rs") {
        let text = read(&path);
        let relative = path.strip_prefix(root()).unwrap_or(&path).display();
        let first = text.lines().find(|l| !l.starts_with("#!") && !l.trim().is_empty());
        if !first.is_some_and(|l| l.starts_with("//!")) {
            violations.push(format!("{relative} does not start with a //! doc comment"));
        }
        let lines = text.lines().count();
        if lines > MAX_LINES {
            violations.push(format!("{relative} has {lines} lines, the limit is {MAX_LINES}"));
        }
    }
    assert_no_violations(violations);
}

#[test]
fn markdown_links_point_to_existing_files() {
    let mut violations = Vec::new();
    for path in files("md") {
        let text = read(&path);
        let relative = path.strip_prefix(root()).unwrap_or(&path).display();
        for target in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let file = target.split('#').next().unwrap_or_default();
            if file.is_empty() || file.contains("://") {
                continue;
            }
            if !path.parent().expect("the file has a parent directory").join(file).exists() {
                violations.push(format!("{relative} links to {target}, which does not exist"));
            }
        }
    }
    assert_no_violations(violations);
}

#[test]
fn problems_name_existing_runbooks() {
    let runbooks = read(&root().join("docs/operations/runbooks.md"));
    let alert_name = Regex::new(r#""(Varve[A-Z]\w+)""#).expect("a valid pattern");
    let mut violations = Vec::new();
    for path in ["rs", "ts"].into_iter().flat_map(files) {
        for (_, [name]) in alert_name.captures_iter(&read(&path)).map(|found| found.extract()) {
            if !runbooks.contains(&format!("\n## {name}\n")) {
                violations.push(format!("{} names {name}, which has no runbook", path.display()));
            }
        }
    }
    assert_no_violations(violations);
}

#[test]
fn source_files_contain_no_todo_markers() {
    let markers = ["TODO", "FIXME", "XXX", "todo!(", "unimplemented!("];
    let mut violations = Vec::new();
    for path in files("rs").into_iter().filter(|p| !p.ends_with("tests/src/tidy.rs")) {
        for (n, line) in read(&path).lines().enumerate() {
            if let Some(marker) = markers.iter().find(|m| line.contains(**m)) {
                let relative = path.strip_prefix(root()).unwrap_or(&path).display();
                violations.push(format!(
                    "{relative}:{} contains {marker}: record unfinished work in the issue tracker \
                     instead",
                    n + 1
                ));
            }
        }
    }
    assert_no_violations(violations);
}

/// Invariant W-2: the leader's checks must not affect how a log entry is applied.
#[test]
fn head_state_does_not_import_the_admission_checks() {
    let head = root().join("crates/head/src");
    let allowed = ["admission", "partition", "lib.rs"].map(|name| head.join(name));
    let import = Regex::new(r"\badmission::|::admission\b").expect("the pattern is valid");
    let mut others = files("rs");
    others.retain(|path| path.starts_with(&head) && !allowed.iter().any(|at| path.starts_with(at)));
    assert!(!others.is_empty());
    others.retain(|path| import.is_match(&read(path)));
    assert_no_violations(others.iter().map(|path| path.display().to_string()).collect());
}

/// Returns the lines of `source` that start a program other than Varve, Cargo or the test itself.
fn unchecked_programs(source: &str) -> Vec<usize> {
    let own = r#"BINARY|&self\.binary|env!\("CARGO"\)|std::env::current_exe\(\)"#;
    let pattern = format!(r"\bCommand(?: as |::new\b(\(\s*(?:{own})[).])?)");
    let pattern = Regex::new(&pattern).expect("the pattern is valid");
    let unchecked = pattern.captures_iter(source).filter(|found| found.get(1).is_none());
    unchecked.map(|found| source[..found.get_match().end()].lines().count()).collect()
}

/// A test that starts a program directly fails on machines without a suitable version of it.
#[test]
fn tests_start_external_programs_only_through_the_dependency_check() {
    let exempt = [
        "benches",
        "crates/testkit/src/dependency/program.rs",
        "tests/runner",
        "tests/src/tidy.rs",
    ];
    let mut violations = Vec::new();
    for path in files("rs") {
        let relative = path.strip_prefix(root()).unwrap_or(&path);
        if exempt.iter().any(|prefix| relative.starts_with(prefix)) {
            continue;
        }
        violations.extend(unchecked_programs(&read(&path)).into_iter().map(|line| {
            format!(
                "{}:{line}: use varve_testkit::dependency to start a program",
                relative.display()
            )
        }));
    }
    assert_no_violations(violations);
}

#[test]
fn unchecked_programs_are_detected() {
    let source = r#"Command::new(BINARY);
        Command::new("curl");
        tokio::process::Command::new(path);
        path.map(Command::new);
        use std::process::Command as Run;
        Command::new(std::env::current_exe().unwrap());"#;
    assert_eq!(unchecked_programs(source), [2, 3, 4, 5]);
}

/// The table in docs/formats/cluster.md must list the current version of each format that nodes
/// share.
#[test]
fn shared_format_versions_match_the_cluster_format_docs() {
    let page = read(&root().join("docs/formats/cluster.md"));
    let rows = Data::ALL.map(|data| format!("| `{data:?}` | {} |", data.newest_version()));
    let missing = rows.iter().filter(|row| !page.contains(row.as_str()));
    assert_no_violations(
        missing.map(|row| format!("docs/formats/cluster.md lacks {row}")).collect(),
    );
}
