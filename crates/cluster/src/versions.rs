//! Reads and writes versions of the cluster table in the bucket.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use varve_model::{Error, ErrorKind};

use crate::upgrade::UNSUPPORTED_FORMAT;
use crate::{Table, TableError, TableStore};

/// Timeout for one bucket request.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of recent versions that garbage collection keeps. It must be the same in all versions of
/// Varve (rule T-13).
pub(crate) const RETAINED_VERSIONS: u64 = 100;

impl dyn TableStore {
    /// Returns the newest version, or `None` if there is no table.
    pub(crate) async fn newest(&self) -> Result<Option<Table>, Error> {
        match self.newest_number().await? {
            0 => Ok(None),
            newest => self.version(newest).await,
        }
    }

    /// Returns the newest version if the version after `known` exists. If that version was garbage
    /// collected, so was `known`, which the table guard detects.
    pub(crate) async fn newer(&self, known: u64) -> Result<Option<Table>, Error> {
        if self.exists(known + 1).await? { self.newest().await } else { Ok(None) }
    }

    /// Returns whether a version later than `known` exists.
    pub(crate) async fn has_newer(&self, known: u64) -> Result<bool, Error> {
        // Versions are collected in ascending order. If `known` still exists
        // after its successor was missing, the successor had not been created.
        Ok(self.exists(known + 1).await?
            || (!self.exists(known).await? && self.newest_number().await? > known))
    }

    async fn exists(&self, version: u64) -> Result<bool, Error> {
        Ok(with_timeout(self.get(&name(version))).await?.is_some())
    }

    /// Returns the number of the newest version, or 0 if there is no table.
    async fn newest_number(&self) -> Result<u64, Error> {
        Ok(self.list().await?.iter().filter_map(|name| version(name)).max().unwrap_or(0))
    }

    /// Returns the names of all versions and auxiliary objects.
    pub(crate) async fn list(&self) -> Result<Vec<String>, Error> {
        with_timeout(self.names()).await
    }

    /// Deletes a version or an auxiliary object.
    pub(crate) async fn remove(&self, name: &str) -> Result<(), Error> {
        with_timeout(self.delete(name)).await
    }

    /// Reads one version. Returns `None` if it does not exist.
    pub(crate) async fn version(&self, version: u64) -> Result<Option<Table>, Error> {
        let Some(bytes) = with_timeout(self.get(&name(version))).await? else { return Ok(None) };
        Table::decode(&bytes).map(Some).map_err(|e| {
            let kind = match e {
                TableError::Corrupt(_) => ErrorKind::Corrupt,
                TableError::TooOld(_) | TableError::TooNew(_) => UNSUPPORTED_FORMAT,
            };
            let text =
                format!("failed to read cluster table version {version} from the bucket: {e}");
            Error::new(kind, text)
        })
    }

    /// Writes `table` under its version number. Returns `false` if that version already exists, or
    /// may have been garbage collected.
    pub(crate) async fn publish(&self, table: &Table) -> Result<bool, Error> {
        let is_created = with_timeout(self.create(&name(table.version), table.encode())).await?;
        Ok(is_created && self.newest_number().await? < table.version + RETAINED_VERSIONS)
    }

    /// Overwrites a damaged version with `table`, which must be a copy of that version.
    pub(crate) async fn repair(&self, table: &Table) -> Result<(), Error> {
        with_timeout(self.put(&name(table.version), table.encode())).await
    }

    /// Records that the bucket has a cluster.
    pub(crate) async fn mark(&self) -> Result<(), Error> {
        with_timeout(self.write_marker()).await
    }

    /// Returns whether the bucket has had a cluster.
    pub(crate) async fn is_marked(&self) -> Result<bool, Error> {
        with_timeout(self.has_marker()).await
    }

    /// Reads an auxiliary object, such as the lease or a join request.
    pub(crate) async fn note(&self, name: &str) -> Result<Option<Bytes>, Error> {
        with_timeout(self.get(name)).await
    }

    /// Writes an auxiliary object.
    pub(crate) async fn write_note(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        with_timeout(self.put(name, bytes)).await
    }
}

fn name(version: u64) -> String {
    format!("{version:020}.json")
}

/// Returns the number of the version with this object name.
pub(crate) fn version(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".json").filter(|digits| digits.len() == 20)?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

pub(crate) async fn with_timeout<T>(
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let late = |_| Error::new(ErrorKind::Timeout, format!("no response within {BUCKET_TIMEOUT:?}"));
    timeout(BUCKET_TIMEOUT, request).await.map_err(late)?
}
