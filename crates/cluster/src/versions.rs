//! The versions of the cluster table in the bucket.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use varve_model::{Error, ErrorKind};

use crate::{Table, TableStore};

/// How long the bucket may take for one answer.
const PATIENCE: Duration = Duration::from_secs(10);

impl dyn TableStore {
    /// The newest version; `None` when there is none.
    pub(crate) async fn newest(&self) -> Result<Option<Table>, Error> {
        let names = soon(self.names()).await?;
        match names.iter().filter_map(|name| version(name)).max() {
            Some(newest) => self.version(newest).await,
            None => Ok(None),
        }
    }

    /// The newest version after one that is known; `None` when that is the newest.
    pub(crate) async fn newer(&self, known: u64) -> Result<Option<Table>, Error> {
        if self.has_newer(known).await? { self.newest().await } else { Ok(None) }
    }

    /// Whether there is a version after one that is known.
    pub(crate) async fn has_newer(&self, known: u64) -> Result<bool, Error> {
        Ok(soon(self.get(&name(known + 1))).await?.is_some())
    }

    /// One version.
    pub(crate) async fn version(&self, version: u64) -> Result<Option<Table>, Error> {
        let Some(bytes) = soon(self.get(&name(version))).await? else { return Ok(None) };
        let of_version = |e| format!("version {version} in the bucket: {e}");
        let table =
            Table::decode(&bytes).map_err(|e| Error::new(ErrorKind::Corrupt, of_version(e)));
        table.map(Some)
    }

    /// Creates the version that a table has; says whether nobody else has done so.
    pub(crate) async fn publish(&self, table: &Table) -> Result<bool, Error> {
        soon(self.create(&name(table.version), table.encode())).await
    }

    /// Reads an object that is no version.
    pub(crate) async fn note(&self, name: &str) -> Result<Option<Bytes>, Error> {
        soon(self.get(name)).await
    }

    /// Writes one.
    pub(crate) async fn write_note(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        soon(self.put(name, bytes)).await
    }
}

fn name(version: u64) -> String {
    format!("{version:020}.json")
}

fn version(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".json").filter(|digits| digits.len() == 20)?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

async fn soon<T>(answer: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = |_| Error::new(ErrorKind::Timeout, format!("no answer within {PATIENCE:?}"));
    timeout(PATIENCE, answer).await.map_err(late)?
}
