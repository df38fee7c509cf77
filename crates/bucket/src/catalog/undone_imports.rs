//! Records of undone imports. Imports use them to commit the same source again, and a catalog rebuild
//! uses them to omit the undone blocks.

use ulid::Ulid;
use varve_model::{TenantId, TimeRange};

use super::Catalog;
use super::error::Result;
use super::format::MAX_BYTES;
use super::tenant::Inner;
use crate::paths;

/// The record of one undo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoRecord {
    /// The time range that contains the removed blocks.
    pub range: TimeRange,
    /// The catalog version on which the undo is based.
    pub version: u64,
    /// The undone imports. Release 0.2.0 does not record them.
    pub imports: Vec<Ulid>,
}

impl UndoRecord {
    /// Returns the object's name, which is unique among the undos of a tenant.
    pub fn name(&self) -> String {
        format!("{}_{}_{}", self.range.start, self.range.end, self.version)
    }

    /// Parses the name of a record. The result has no `imports`.
    pub fn parse(name: &str) -> Option<Self> {
        let [start, end, version] = name.split('_').collect::<Vec<_>>()[..] else { return None };
        let range = TimeRange::new(start.parse().ok()?, end.parse().ok()?);
        Some(Self { range, version: version.parse().ok()?, imports: Vec::new() })
    }
}

impl Catalog {
    /// Records an undo before it is committed. The record is durable on return.
    pub async fn record_undo(&self, tenant: &TenantId, undo: &UndoRecord) -> Result<()> {
        let ids: Vec<String> = undo.imports.iter().map(Ulid::to_string).collect();
        let path = paths::undone_imports(tenant).join(&undo.name());
        Ok(self.bucket().put(&path, ids.join("\n").into()).await?)
    }

    /// Returns the records of a tenant's undos, sorted by name.
    pub async fn undo_records(&self, tenant: &TenantId) -> Result<Vec<UndoRecord>> {
        self.0.undo_records(tenant).await
    }
}

impl Inner {
    pub(super) async fn undo_records(&self, tenant: &TenantId) -> Result<Vec<UndoRecord>> {
        let mut records = Vec::new();
        for object in self.bucket.list_dir(&paths::undone_imports(tenant)).await?.objects {
            let Some(record) = UndoRecord::parse(object.path.file_name()) else { continue };
            let text = self.bucket.get(&object.path, MAX_BYTES).await?;
            let imports =
                String::from_utf8_lossy(&text).lines().filter_map(|id| id.parse().ok()).collect();
            records.push(UndoRecord { imports, ..record });
        }
        Ok(records)
    }
}
