//! The storage interface for the cluster table.

use async_trait::async_trait;
use bytes::Bytes;
use varve_model::Error;

use crate::Loss;

/// The bucket directory that stores the cluster table. Object names are plain file names.
#[async_trait]
pub trait TableStore: Send + Sync {
    /// Returns the names of all objects in the directory, in any order.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable, like all methods of this trait.
    async fn names(&self) -> Result<Vec<String>, Error>;

    /// Returns the content of an object, or `None` if it does not exist.
    async fn get(&self, name: &str) -> Result<Option<Bytes>, Error>;

    /// Creates an object unless it exists, and returns whether it was created. Only one of several
    /// concurrent callers succeeds. `false` can also mean that this call created the object but the
    /// response was lost.
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, Error>;

    /// Returns whether the bucket has no tenant data and no other objects that a user has created.
    async fn is_blank(&self) -> Result<bool, Error>;

    /// Creates or replaces an object.
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error>;

    /// Deletes an object. Succeeds if the object does not exist.
    async fn delete(&self, name: &str) -> Result<(), Error>;

    /// Writes a marker that shows that the bucket has a cluster. It is stored outside the table's
    /// directory, so that it outlives the table.
    async fn write_marker(&self) -> Result<(), Error>;

    /// Returns whether the marker exists.
    async fn has_marker(&self) -> Result<bool, Error>;

    /// Returns the periods that a restore or a catalog rebuild could not recover, and that are not in
    /// the table yet.
    async fn pending_losses(&self) -> Result<Vec<Loss>, Error>;

    /// Returns the number of pending losses that this process has recorded. Makes no request.
    fn recorded_losses(&self) -> u64;

    /// Removes an entry of [`TableStore::pending_losses`].
    async fn clear_pending_loss(&self, loss: &Loss) -> Result<(), Error>;

    /// Returns whether the store lacks an atomic [`TableStore::create`], so that only one process
    /// may use it.
    fn is_single_writer(&self) -> bool;

    /// Returns whether this process's most recent requests to the bucket have failed, including
    /// requests for other objects. Makes no request.
    fn is_failing(&self) -> bool;
}
