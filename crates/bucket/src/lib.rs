//! Object storage access: paths, retries, caching, the catalog and garbage collection.
//!
//! The *bucket* is the object storage location that holds all long-term data of a cluster.
//!
//! - [`Bucket`] is a uniform interface to S3, Azure, GCS, a local directory or memory.
//! - [`catalog::Catalog`] lists a tenant's blocks in immutable, numbered versions. Each version is
//!   created with a write that fails if the version already exists.
//! - [`FileCache`] reads block files through a memory and disk cache. [`BucketFiles`] reads them
//!   directly.
//! - [`Objstore`] reads the settings of a bucket from a Thanos `objstore.yml`.
//! - [`paths`] defines every object path. `docs/formats/catalog.md` describes the layout.

pub mod catalog;
pub mod paths;

mod address;
mod block_listing;
mod bucket;
mod cache;
mod cause;
mod check;
mod clock;
mod config;
mod copy;
mod error;
mod files;
mod google_credentials;
mod health;
mod hedge;
mod http;
mod local;
mod metrics;
mod missing;
mod objstore;
mod open;
mod probe;
mod retry;
mod single_writer;
mod storage_class;
mod suitability;
mod upload;

pub use address::BucketAddress;
pub use block_listing::BlockListing;
pub use bucket::{Bucket, DirListing, ObjectInfo, PutOutcome};
pub use cache::{CacheConfig, CachedFiles, FileCache, Suspect};
pub use catalog::{Catalog, CatalogConfig, CatalogError, Change, CommitOutcome, CutKey, Snapshot};
pub use check::Defect;
pub use config::BucketConfig;
pub use copy::CopySource;
pub use error::{BucketError, Result};
pub use files::BucketFiles;
pub use health::BucketProblem;
pub use metrics::Metrics;
pub use missing::MissingPeriod;
pub use objstore::{Connection, Objstore};
pub use open::{endpoint, unknown_options, validate};
pub use paths::ObjectPath;
