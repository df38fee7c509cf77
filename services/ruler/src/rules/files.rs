//! Reads rule groups from files.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use varve_model::{MatchOp, Matcher};
use xxhash_rust::xxh64::xxh64;

use super::format::{GroupConfig, RuleFile};

/// The result of the last read of a rule file.
#[derive(Default)]
pub(crate) struct CachedFile {
    /// The hash of the file's contents.
    hash: Option<u64>,
    /// The groups of the last valid version.
    pub(crate) groups: Vec<GroupConfig>,
    /// The error of the current version, if it is invalid or unreadable.
    pub(crate) error: Option<String>,
}

impl CachedFile {
    /// Reads the file again, and parses it if its contents have changed.
    pub(crate) fn refresh(&mut self, path: &Path) {
        let read = std::fs::read(path).map_err(|e| e.to_string());
        let hash = read.as_ref().ok().map(|bytes| xxh64(bytes, 0));
        if hash.is_some() && hash == self.hash {
            return;
        }
        self.hash = hash;
        match read.and_then(|bytes| RuleFile::parse_first_document(&bytes)) {
            // Further documents are an error, but do not stop the rules that Prometheus would run.
            Ok(parsed) => (self.groups, self.error) = parsed,
            Err(error) => self.error = Some(error),
        }
    }
}

/// Returns the sorted paths that match `pattern`, which has the syntax of Go's `filepath.Glob`. A
/// pattern without wildcards is returned even if its file is missing.
pub(crate) fn paths(pattern: &Path) -> Vec<PathBuf> {
    let wildcard_of = |part: &OsStr| part.to_str().and_then(wildcard);
    if pattern.iter().all(|part| wildcard_of(part).is_none()) {
        return vec![pattern.to_owned()];
    }
    let (Some(parent), Some(name)) = (pattern.parent(), pattern.file_name()) else {
        return Vec::new();
    };
    let (wildcard, mut matched) = (wildcard_of(name), Vec::new());
    // A name that contains brackets also matches itself.
    let is_match = |entry: &str| {
        entry == name || !entry.starts_with("..") && wildcard.iter().any(|w| w.matches(entry))
    };
    for dir in paths(parent) {
        // A missing directory is treated as empty.
        let entries = std::fs::read_dir(Path::new(".").join(&dir)).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        matched.extend(names.filter(|name| is_match(name)).map(|name| dir.join(name)));
    }
    matched.sort();
    matched
}

/// Returns a matcher for file names, or `None` if `pattern` has no wildcard or is malformed.
fn wildcard(pattern: &str) -> Option<Matcher> {
    if !pattern.contains(['*', '?', '[', '\\']) {
        return None;
    }
    let (mut regex, mut in_set, mut characters) = (String::new(), false, pattern.chars());
    let literal = |c: char| format!(r"\x{{{:x}}}", u32::from(c));
    while let Some(c) = characters.next() {
        match (c, in_set) {
            ('\\', _) => regex.push_str(&literal(characters.next()?)),
            ('*', false) => regex.push_str(".*"),
            ('?', false) => regex.push('.'),
            ('[', false) | (']', true) => {
                regex.push(c);
                in_set = !in_set;
            }
            ('^', true) if regex.ends_with('[') => regex.push(c),
            ('-', true) => regex.push(c),
            _ => regex.push_str(&literal(c)),
        }
    }
    Matcher::new(MatchOp::Regex, "file", &regex).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_file_keeps_its_last_valid_groups() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut file) = (dir.path().join("a.yml"), CachedFile::default());
        let mut refresh = |text: &str| {
            std::fs::write(&path, text).unwrap();
            file.refresh(&path);
            let names: Vec<_> = file.groups.iter().map(|group| group.name.clone()).collect();
            (names.join(" "), file.error.is_some())
        };
        assert_eq!(refresh("groups: [{name: a}]"), ("a".to_owned(), false));
        assert_eq!(refresh("groups: ["), ("a".to_owned(), true));
        assert_eq!(refresh("groups: ["), ("a".to_owned(), true));
        let documents = "groups: [{name: c}]\n---\ngroups: [{name: d}]";
        assert_eq!(refresh(documents), ("c".to_owned(), true));
        assert!(RuleFile::parse(documents.as_bytes()).is_err());
        assert_eq!(refresh("---\ngroups: [{name: b}]\n---\n"), ("b".to_owned(), false));
        assert_eq!(refresh("groups: [{name: b}]"), ("b".to_owned(), false));
        std::fs::remove_file(&path).unwrap();
        file.refresh(&path);
        assert_eq!((file.groups.len(), file.error.is_some()), (1, true));
    }

    #[test]
    fn wildcards_select_directories_and_files() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["eu1/a.yml", "eu2/a.yml", "eu2/b.yml", "eu3/c.yml", "[x]/[y].yml", "..1/a.yml"]
        {
            let path = dir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        for (pattern, expected) in [
            ("eu2/?.yml", &["eu2/a.yml", "eu2/b.yml"][..]),
            ("???/a.yml", &["eu1/a.yml", "eu2/a.yml"]),
            ("eu[^2]/*", &["eu1/a.yml", "eu3/c.yml"]),
            ("[x]/[y].yml", &["[x]/[y].yml"]),
            ("us?/a.yml", &[]),
            ("missing.yml", &["missing.yml"]),
        ] {
            let expected = Vec::from_iter(expected.iter().map(|file| dir.path().join(file)));
            assert_eq!(paths(&dir.path().join(pattern)), expected, "{pattern}");
        }
    }

    #[test]
    fn wildcards_match_like_go() {
        for (pattern, name, is_match) in [
            ("*.yml", "a.yml", true),
            ("*.yml", "a.yaml", false),
            ("k8s-*", "k8s-", true),
            ("a*b*c", "axxbxbc", true),
            ("a*b*c", "ac", false),
            ("a*a", "a", false),
            ("*", "", true),
            ("a?b", "aéb", true),
            ("a?b", "ab", false),
            ("[a-c]", "b", true),
            ("[^a-c]", "b", false),
            ("[!a]", "!", true),
            ("[!a]", "b", false),
            (r"[\]*]", "*", true),
            (r"a\*", "ab", false),
            ("*.{a,b}", "x.a", false),
        ] {
            assert_eq!(wildcard(pattern).unwrap().matches(name), is_match, "{pattern} {name}");
        }
    }
}
