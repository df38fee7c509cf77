//! Shares the search for a program among the test processes of one run.
//!
//! The runner starts a process for each test, and some searches take seconds or build a program.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use super::Program;

/// Returns the result of `search` that is stored in the file `path`, or calls `search` and stores
/// its result. Other processes wait meanwhile.
pub(super) fn get_or_search(
    path: &Path,
    search: impl FnOnce() -> Result<Program, String>,
) -> Result<Program, String> {
    let file = File::options().create(true).read(true).append(true).open(path);
    let mut file = file.expect("open the cached search");
    file.lock().expect("lock the cached search");
    let mut stored = String::new();
    file.read_to_string(&mut stored).expect("read the cached search");
    if let Ok(result) = serde_json::from_str::<Result<PathBuf, String>>(&stored) {
        return result.map(Program::new);
    }
    let result = search();
    let json = serde_json::to_vec(&result.as_ref().map(Program::path)).expect("encode the search");
    file.write_all(&json).expect("write the cached search");
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_runs_once_per_file() {
        let dir = tempfile::tempdir().unwrap();
        let (found, missing) = (dir.path().join("found"), dir.path().join("missing"));
        get_or_search(&found, || Ok(Program::new("/bin/a".into()))).unwrap();
        get_or_search(&missing, || Err("reason".to_owned())).unwrap_err();

        let repeated = || panic!("the search ran again");
        assert_eq!(get_or_search(&found, repeated).unwrap().path(), Path::new("/bin/a"));
        assert_eq!(get_or_search(&missing, repeated).unwrap_err(), "reason");
    }
}
