//! Flags and wiring of `varve backup`.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use clap::{Args, Subcommand};
use prometheus::Registry;
use ulid::Ulid;
use varve_backup::{Backup, Coverage, Keep, Roles, TenantState};
use varve_bucket::{Bucket, BucketConfig};
use varve_cluster::BucketCoverage;
use varve_config::Config;
use varve_migrate::commands;
use varve_model::{Error, TenantId};
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, SystemClock};
use varve_service::DeletionState;

use super::{context, other_bucket};
use crate::cli::{Failure, RunFlags, print};
use crate::run::{BucketTableStore, missing_period};

/// Flags of `varve backup`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct BackupFlags {
    #[command(subcommand)]
    command: Option<BackupCommand>,
    /// Create the snapshot even if blocks are damaged or a tenant is lost, and record their periods
    /// as missing.
    #[arg(long)]
    skip_damaged_blocks: bool,
    #[command(flatten)]
    keep: KeepFlags,
    #[command(flatten)]
    location: BackupLocation,
    #[command(flatten)]
    flags: RunFlags,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// List the snapshots.
    List {
        #[command(flatten)]
        location: BackupLocation,
        #[command(flatten)]
        flags: RunFlags,
    },
    /// Read all files of a snapshot and verify their checksums.
    Verify {
        /// ID of the snapshot [default: the newest snapshot].
        #[arg(long, value_name = "ID")]
        snapshot: Option<Ulid>,
        #[command(flatten)]
        location: BackupLocation,
        #[command(flatten)]
        flags: RunFlags,
    },
    /// Remove old snapshots and their files. The newest snapshot is always kept.
    Prune {
        #[command(flatten)]
        keep: KeepFlags,
        #[command(flatten)]
        location: BackupLocation,
        #[command(flatten)]
        flags: RunFlags,
    },
}

/// The location of a backup.
#[derive(Debug, Args)]
pub(super) struct BackupLocation {
    /// Directory or bucket URL of the backup. A URL uses the credentials of Varve's bucket.
    #[arg(required_unless_present = "backup_objstore_config_file")]
    backup: Option<String>,
    /// Path of a Thanos objstore.yml that describes the backup's bucket and its credentials.
    #[arg(long, conflicts_with = "backup")]
    backup_objstore_config_file: Option<PathBuf>,
}

/// The snapshots that pruning keeps.
#[derive(Debug, Args)]
struct KeepFlags {
    /// Prune the backup, and keep this number of the newest snapshots.
    #[arg(long, value_name = "COUNT")]
    keep_last: Option<NonZeroUsize>,
    /// Prune the backup, and keep the snapshots up to this age, such as 30d. With both flags, a
    /// snapshot is kept if either flag selects it.
    #[arg(long, value_name = "DURATION")]
    keep_within: Option<HumanDuration>,
}

impl KeepFlags {
    fn keep(&self) -> Option<Keep> {
        let keep = Keep {
            last: self.keep_last.map_or(0, usize::from),
            within: self.keep_within.unwrap_or_default().0,
        };
        (self.keep_last.is_some() || self.keep_within.is_some()).then_some(keep)
    }
}

impl BackupLocation {
    /// Opens the backup, and creates its directory if necessary.
    fn open(&self, config: &Config) -> Result<Backup, Failure> {
        let (url, client) = self.url_and_client(config)?;
        Ok(Backup::new(Bucket::open(&url, &client, &Registry::new())?, Arc::new(SystemClock)))
    }

    /// Opens a backup that must exist.
    pub(super) fn open_existing(&self, config: &Config) -> Result<Backup, Failure> {
        let (url, _) = self.url_and_client(config)?;
        let path = url.strip_prefix("file://").or((!url.contains("://")).then_some(&url));
        match path.filter(|path| !Path::new(path).exists()) {
            Some(path) => {
                Err(format!("failed to open the backup {path}: no such directory").into())
            }
            None => self.open(config),
        }
    }

    fn url_and_client(&self, config: &Config) -> Result<(String, BucketConfig), Failure> {
        if let Some(path) = &self.backup_objstore_config_file {
            return other_bucket(path, config);
        }
        let client = BucketConfig { storage_class: String::new(), ..config.bucket_client() };
        Ok((self.backup.clone().unwrap_or_default(), client))
    }
}

pub(crate) async fn run(
    BackupFlags { command, skip_damaged_blocks, keep, location, flags }: BackupFlags,
) -> Result<(), Failure> {
    match command {
        None => {
            let config = flags.config()?;
            let (source, backup) = (context(&config)?.catalog, location.open(&config)?);
            commands::create_snapshot(&source, &backup, &StoredRoles, skip_damaged_blocks, print)
                .await?;
            match keep.keep() {
                Some(keep) => commands::prune_snapshots(&backup, keep, print).await,
                None => Ok(()),
            }
        }
        Some(BackupCommand::List { location, flags }) => {
            commands::list_snapshots(&location.open_existing(&flags.config()?)?, print).await
        }
        Some(BackupCommand::Verify { snapshot, location, flags }) => {
            commands::verify_snapshot(&location.open_existing(&flags.config()?)?, snapshot, print)
                .await
        }
        Some(BackupCommand::Prune { keep, location, flags }) => {
            let keep = keep.keep().ok_or("pass --keep-last or --keep-within")?;
            commands::prune_snapshots(&location.open_existing(&flags.config()?)?, keep, print).await
        }
    }
}

/// The formats in which the roles of this release store their objects.
pub(super) struct StoredRoles;

#[async_trait]
impl Roles for StoredRoles {
    async fn coverage(&self, bucket: &Bucket) -> Result<Coverage, Error> {
        let coverage =
            BucketCoverage::read(&BucketTableStore(bucket.clone()), SystemClock.now_ms()).await?;
        Ok(Coverage {
            shipped_until_ms: coverage.shipped_until_ms,
            missing: coverage.losses.iter().map(missing_period).collect(),
        })
    }

    fn tenant_state(&self, record: &[u8]) -> TenantState {
        match varve_tenants::recorded_state(record) {
            None => TenantState::Active,
            Some(DeletionState::Scheduled) => TenantState::Scheduled,
            Some(DeletionState::Purging | DeletionState::Deleted) => TenantState::Purged,
        }
    }

    fn is_alert_state_of(&self, object: &[u8], tenant: &TenantId) -> bool {
        varve_ruler::is_state_of(object, tenant)
    }
}
