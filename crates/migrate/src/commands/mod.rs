//! The commands of `varve tools`, `varve backup` and `varve restore`, without their command-line flags.
//!
//! Each command runs to completion, reports its progress line by line through a [`PrintFn`]
//! function, and returns an error if the process should exit with a failure status.

mod backup;
mod bucket;
mod export;
mod import;
mod import_report;
mod parquet_export;
mod rebuild;
mod restore;
mod resume;
mod undo_import;

use std::path::PathBuf;

use varve_bucket::{BucketConfig, Catalog};

pub use self::backup::{create_snapshot, list_snapshots, prune_snapshots, verify_snapshot};
pub use self::bucket::{
    check_bucket, inspect_block, list_blocks, list_blocks_as_json, select_tenants, verify_blocks,
};
pub use self::export::export;
pub use self::import::{ImportSource, import};
pub use self::parquet_export::export_parquet;
pub use self::rebuild::rebuild_catalogs;
pub use self::restore::{RestoreOptions, restore_bucket, restore_tenant};
pub use self::undo_import::undo_import;
pub use crate::compare::{CompareOptions, compare};

/// The error of a command. Its message is shown to the user.
pub type CommandError = Box<dyn std::error::Error + Send + Sync>;

/// A function that writes one line of command output.
pub type PrintFn = fn(&str) -> Result<(), CommandError>;

/// The storage and output of a command that works on Varve's bucket.
pub struct Context {
    /// The catalog of Varve's bucket.
    pub catalog: Catalog,
    /// The flag that selects Varve's bucket, with its value, for commands that the output suggests.
    pub bucket_flag: String,
    /// Client settings for other buckets, such as an import source or an export destination.
    pub bucket_client: BucketConfig,
    /// The directory in which scratch directories are created.
    pub data_dir: PathBuf,
    /// The output of the command.
    pub print: PrintFn,
}
