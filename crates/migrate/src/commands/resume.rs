//! Lets an interrupted import from a server skip the periods that it has committed.
//!
//! A URL does not identify the data of a server, so a finished import is never skipped.

use std::path::{Path, PathBuf};

use ulid::Ulid;
use varve_runtime::random_bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::endpoint::selector;
use crate::error::Result;
use crate::import::ImportOptions;
use crate::{Endpoint, MigrateError};

/// A file that holds the ID of an unfinished import.
pub(super) struct ResumeFile {
    path: PathBuf,
    pub(super) run_id: String,
}

impl ResumeFile {
    /// Reads the file for an import from `source`, or creates it with a new ID.
    pub(super) fn open(dir: &Path, source: &Endpoint, options: &ImportOptions) -> Result<Self> {
        let ImportOptions { tenant, destination_tenant, selectors, range, dry_run, .. } = options;
        let selectors = Vec::from_iter(selectors.iter().map(selector)).join(" or ");
        // A token can select the data too. The end defaults to the current time.
        let selection = (tenant, destination_tenant, selectors, range.start);
        let (identity, entry) = (source.identity(), &options.remote_write);
        let arguments =
            format!("{identity} {:?} {selection:?} {entry:?} {dry_run}", source.headers);
        let path = dir.join(format!("import-{:016x}.resume", xxh3_64(arguments.as_bytes())));
        let saved = std::fs::read_to_string(&path).ok().filter(|id| Ulid::from_string(id).is_ok());
        let run_id = saved.unwrap_or_else(|| Ulid::from_bytes(random_bytes()).to_string());
        std::fs::write(&path, &run_id).map_err(MigrateError::io("write", &path))?;
        Ok(Self { path, run_id })
    }

    /// Records that the import has finished.
    pub(super) fn remove(self) -> Result<()> {
        match std::fs::remove_file(&self.path) {
            // A concurrent import of the same data has finished first.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            result => result.map_err(MigrateError::io("remove", &self.path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unfinished_import_of_the_same_user_and_headers_resumes() {
        let dir = tempfile::tempdir().expect("create a directory");
        let open = |url: &str, header: &str| {
            let source = Endpoint::new(url, &[header.to_owned()], None, None).expect("an endpoint");
            ResumeFile::open(dir.path(), &source, &ImportOptions::default()).expect("open")
        };
        let first = open("http://ann:old@server", "Tenant: a");
        let id = first.run_id.clone();
        assert_eq!(open("http://ann:new@server", "Tenant: a").run_id, id);
        assert_ne!(open("http://bob:old@server", "Tenant: a").run_id, id);
        assert_ne!(open("http://ann:old@server", "Tenant: b").run_id, id);
        first.remove().expect("remove");
        assert_ne!(open("http://ann:old@server", "Tenant: a").run_id, id);
    }
}
