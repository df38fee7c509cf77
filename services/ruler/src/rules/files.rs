//! Reads rule groups from files.

use std::path::{Path, PathBuf};

use varve_model::{MatchOp, Matcher, literal_pattern};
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
        match read.and_then(|bytes| RuleFile::parse(&bytes, &path.to_string_lossy())) {
            Ok(groups) => (self.groups, self.error) = (groups, None),
            Err(error) => self.error = Some(error),
        }
    }
}

/// Returns the sorted paths that match `pattern`. `*` in the file name matches any characters.
pub(crate) fn paths(pattern: &Path) -> Vec<PathBuf> {
    let name = pattern.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let Some(wildcard) = wildcard(name) else { return vec![pattern.to_owned()] };
    let dir = pattern.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = dir.unwrap_or(Path::new("."));
    // A missing directory is treated as empty.
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let is_match = |entry: &std::fs::DirEntry| {
        let name = entry.file_name();
        name.to_str().is_some_and(|name| !name.starts_with("..") && wildcard.matches(name))
    };
    let mut paths: Vec<PathBuf> = entries.filter(is_match).map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Returns a matcher for file names, or `None` if `pattern` has no `*`.
fn wildcard(pattern: &str) -> Option<Matcher> {
    let parts: Vec<String> = pattern.split('*').map(|part| literal_pattern([part])).collect();
    (parts.len() > 1).then(|| Matcher::new(MatchOp::Regex, "file", &parts.join(".*")).ok())?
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
        assert_eq!(refresh("groups: [{name: b}]"), ("b".to_owned(), false));
        std::fs::remove_file(&path).unwrap();
        file.refresh(&path);
        assert_eq!((file.groups.len(), file.error.is_some()), (1, true));
    }

    #[test]
    fn wildcard_matches_any_characters() {
        for (pattern, name, is_match) in [
            ("*.yml", "a.yml", true),
            ("*.yml", "a.yaml", false),
            ("k8s-*", "k8s-", true),
            ("a*b*c", "axxbxbc", true),
            ("a*b*c", "ac", false),
            ("a*a", "a", false),
            ("*", "", true),
        ] {
            assert_eq!(wildcard(pattern).unwrap().matches(name), is_match, "{pattern} {name}");
        }
    }
}
