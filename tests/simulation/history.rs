//! Reads the versions of the cluster table that a schedule has produced.

use futures::executor::{block_on, block_on_stream};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use turmoil::Result;
use varve_cluster::Table;

/// Returns the table versions in `bucket`, oldest first.
pub(crate) fn table_versions(bucket: &InMemory) -> Result<Vec<Table>> {
    let mut versions = Vec::new();
    for object in block_on_stream(bucket.list(Some(&Path::from("__varve/cluster")))) {
        let path = object?.location;
        if path.filename().is_some_and(|name| name.starts_with('0')) {
            let bytes = block_on(async { bucket.get(&path).await?.bytes().await })?;
            versions.push(Table::decode(&bytes)?);
        }
    }
    versions.sort_by_key(|table| table.version);
    Ok(versions)
}
