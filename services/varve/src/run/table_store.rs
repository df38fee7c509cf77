//! Storage of the cluster table in the bucket.

use async_trait::async_trait;
use bytes::Bytes;

use varve_bucket::paths::{self, ObjectPath};
use varve_bucket::{Bucket, MissingPeriod, PutOutcome};
use varve_cluster::{Loss, TableStore};
use varve_model::{Error, TenantId, TimeRange};

/// Maximum size of one object, enough for a table with many thousands of nodes.
const MAX_BYTES: u64 = 64 << 20;

/// A [`TableStore`] backed by the cluster directory of the bucket.
pub(crate) struct BucketTableStore(pub(crate) Bucket);

#[async_trait]
impl TableStore for BucketTableStore {
    async fn names(&self) -> Result<Vec<String>, Error> {
        let objects = self.0.list_dir(&paths::cluster()).await?.objects;
        Ok(objects.iter().map(|object| object.path.file_name().to_owned()).collect())
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, Error> {
        match self.0.get(&path(name), MAX_BYTES).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, Error> {
        let outcome = self.0.put_if_absent(&path(name), bytes).await?;
        Ok(matches!(outcome, PutOutcome::Created))
    }

    async fn is_blank(&self) -> Result<bool, Error> {
        let root = self.0.list_dir(&paths::root()).await?;
        let is_tenant = |dir: &String| paths::tenant_of(dir).is_some();
        Ok(root.objects.is_empty() && !root.dirs.iter().any(is_tenant))
    }

    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        Ok(self.0.put(&path(name), bytes).await?)
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        Ok(self.0.delete(&path(name)).await?)
    }

    async fn write_marker(&self) -> Result<(), Error> {
        Ok(self.0.put(&paths::has_cluster(), Bytes::from_static(b"varve")).await?)
    }

    async fn has_marker(&self) -> Result<bool, Error> {
        match self.0.head(&paths::has_cluster()).await {
            Err(error) if error.is_not_found() => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    async fn pending_losses(&self) -> Result<Vec<Loss>, Error> {
        let loss = |MissingPeriod { tenant, range }| {
            Loss::of_bucket(tenant.map(|id| id.to_string()), range.start, range.end)
        };
        Ok(self.0.missing_periods().await?.into_iter().map(loss).collect())
    }

    fn recorded_losses(&self) -> u64 {
        self.0.recorded_missing()
    }

    async fn clear_pending_loss(&self, loss: &Loss) -> Result<(), Error> {
        Ok(self.0.clear_missing(&missing_period(loss)).await?)
    }

    fn is_single_writer(&self) -> bool {
        self.0.is_single_writer()
    }

    fn is_failing(&self) -> bool {
        self.0.problem().is_some()
    }
}

/// Returns the period and the tenant of a loss.
pub(crate) fn missing_period(loss: &Loss) -> MissingPeriod {
    let tenant = loss.tenant.as_deref().and_then(|name| TenantId::new(name).ok());
    MissingPeriod { tenant, range: TimeRange::new(loss.from_ms, loss.to_ms) }
}

fn path(name: &str) -> ObjectPath {
    paths::cluster().join(name)
}
