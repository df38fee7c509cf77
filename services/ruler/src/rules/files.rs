//! Reads rule groups from files.

use std::path::{Path, PathBuf};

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
            Ok(file) => (self.groups, self.error) = (file.groups, None),
            Err(error) => self.error = Some(error),
        }
    }
}

/// Returns the sorted paths that match `pattern`. `*` in the file name matches any characters.
pub(crate) fn paths(pattern: &Path) -> Vec<PathBuf> {
    let name = pattern.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if !name.contains('*') {
        return vec![pattern.to_owned()];
    }
    let dir = pattern.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = dir.unwrap_or(Path::new("."));
    // A missing directory is treated as empty.
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let is_match = |entry: &std::fs::DirEntry| {
        let file_name = entry.file_name();
        file_name
            .to_str()
            .is_some_and(|file_name| !file_name.starts_with("..") && matches(name, file_name))
    };
    let mut paths: Vec<PathBuf> = entries.filter(is_match).map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Returns whether `name` matches `pattern`, in which `*` matches any characters.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let Some(mut left) = name.strip_prefix(first) else { return false };
    let mut parts: Vec<&str> = rest.split('*').collect();
    let last = parts.pop().unwrap_or_default();
    for part in parts {
        let Some((_, after)) = left.split_once(part) else { return false };
        left = after;
    }
    left.ends_with(last)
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
            assert_eq!(matches(pattern, name), is_match, "{pattern} {name}");
        }
    }
}
