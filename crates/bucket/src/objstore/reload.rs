//! Replaces a bucket's clients when its objstore file or one of its certificates changes.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::watch;
use varve_runtime::config::Variables;
use varve_runtime::{Files, watch_files};

use super::Objstore;
use crate::bucket::Inner;
use crate::http::Connector;
use crate::open::{StorePair, open};
use crate::{Bucket, BucketConfig};

impl Bucket {
    /// Returns this bucket with clients that follow changes of the objstore file at `path` and of its
    /// certificates. `base` is the argument of [`Objstore::client`]. Requests in flight finish with
    /// the previous clients. A local bucket and a file that is a pipe are never reloaded.
    ///
    /// # Errors
    /// Fails if the file has become invalid since the bucket was opened.
    pub fn reload_on_change(
        self,
        path: PathBuf,
        variables: Variables,
        base: BucketConfig,
    ) -> Result<Self, String> {
        if self.0.remote.is_none() || !path.is_file() {
            return Ok(self);
        }
        let (url, storage_class) = (self.url().to_owned(), self.0.config.storage_class.clone());
        let stores = watch_files("the objstore file", move |files| {
            let mut variables = variables.clone();
            let objstore = Objstore::parse(&path, &files.read_text(&path)?, &mut variables)?.value;
            let config = objstore.client(&base);
            if objstore.url != url || config.storage_class != storage_class {
                return Err(format!(
                    "a change of the bucket, the prefix or the storage class in {} needs a restart",
                    path.display()
                ));
            }
            watch_certificates(&objstore.connection.connector, files)?;
            open(&url, &config).map_err(|error| variables.redact(&error.to_string()))
        })?;
        let plain = Arc::new(ReloadedStore { stores: stores.clone(), retries: false });
        let retrying = Arc::new(ReloadedStore { stores, retries: true });
        Ok(Self(Arc::new(Inner { plain, retrying, ..(*self.0).clone() })))
    }
}

fn watch_certificates(connector: &Connector, files: &mut Files) -> Result<(), String> {
    let identity = connector.identity.iter().flat_map(|(certificate, key)| [certificate, key]);
    connector.ca_file.iter().chain(identity).try_for_each(|path| files.read(path).map(drop))
}

/// A store that passes each request to one client of the latest pair.
struct ReloadedStore {
    stores: watch::Receiver<Arc<StorePair>>,
    /// Whether requests use the client with built-in retries.
    retries: bool,
}

impl ReloadedStore {
    fn current(&self) -> Arc<dyn ObjectStore> {
        let stores = self.stores.borrow();
        Arc::clone(if self.retries { &stores.retrying } else { &stores.plain })
    }
}

#[async_trait]
impl ObjectStore for ReloadedStore {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.current().put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.current().put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.current().get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.current().delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.current().list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.current().list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.current().copy_opts(from, to, options).await
    }
}

impl fmt::Display for ReloadedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.current())
    }
}

impl fmt::Debug for ReloadedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
