//! Access to the repository's source files, and a minimal scanner for Rust string literals.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;

/// Matches a line comment, a character literal, a raw string (group 1) or a string (group 2).
/// Comments and characters are matched so that quotes inside them are skipped.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r##"(?s)//[^\n]*|'(?:\\.|[^'\\])'|r#"(.*?)"#|"((?:[^"\\]|\\.)*)""##)
        .expect("valid regex")
});

/// Matches a backslash at the end of a line, and the indentation that follows it.
static CONTINUATION: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\\\n\s*").expect("valid regex"));

/// A text file of the repository.
pub(super) struct File {
    /// The path relative to the repository root.
    pub(super) path: String,
    pub(super) text: String,
}

/// A string literal in Rust code.
pub(super) struct Literal {
    /// The content, with continued lines joined and quotes unescaped.
    pub(super) text: String,
    /// The byte offset of the end of the literal in the file.
    pub(super) end: usize,
}

pub(super) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the files at or below `path` whose names end in one of `suffixes`, sorted by path.
pub(super) fn files(path: &str, suffixes: &[&str]) -> Vec<File> {
    let absolute = root().join(path);
    let Ok(entries) = std::fs::read_dir(&absolute) else {
        if !suffixes.iter().any(|suffix| path.ends_with(suffix)) {
            return Vec::new();
        }
        let text = std::fs::read_to_string(absolute).unwrap_or_else(|e| panic!("{path}: {e}"));
        return vec![File { path: path.to_owned(), text }];
    };
    let mut names: Vec<_> =
        entries.map(|entry| entry.expect("list a directory").file_name()).collect();
    names.sort();
    let children = names.iter().map(|name| format!("{path}/{}", name.to_string_lossy()));
    children.flat_map(|child| files(&child, suffixes)).collect()
}

/// Returns the Rust files of all crates and services, without their tests.
pub(super) fn production_code() -> Vec<File> {
    let mut all: Vec<File> =
        ["crates", "services"].iter().flat_map(|dir| files(dir, &[".rs"])).collect();
    all.retain(|File { path, .. }| {
        path.contains("/src/") && !path.contains("/tests") && !path.starts_with("crates/testkit/")
    });
    for file in &mut all {
        if let Some(start) = file.text.find("#[cfg(test)]\nmod tests {") {
            file.text.truncate(start);
        }
    }
    all
}

/// Returns the string literals of Rust code, in order.
pub(super) fn string_literals(code: &str) -> Vec<Literal> {
    let contents = TOKEN.captures_iter(code).filter_map(|token| token.get(1).or(token.get(2)));
    let literal = |content: regex::Match<'_>| Literal {
        text: CONTINUATION.replace_all(content.as_str(), "").replace("\\\"", "\""),
        end: content.end(),
    };
    contents.map(literal).collect()
}
