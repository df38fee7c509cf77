//! Flags and wiring of `varve backup`.

use std::fmt;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use clap::{Args, Subcommand};
use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::timeout;
use ulid::Ulid;
use varve_backup::{Backup, BucketUse, Coverage, Expiry, Keep, Roles, TenantState};
use varve_bucket::{Bucket, BucketAddress, BucketConfig, paths};
use varve_cluster::BucketCoverage;
use varve_compactor::{Retention, latest_max_bucket_size, latest_retention};
use varve_config::Config;
use varve_migrate::commands;
use varve_model::{Error, TenantId};
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, SystemClock};
use varve_service::DeletionState;

use super::{context, ingesters, other_bucket, parse_selector, pool};
use crate::cli::{Failure, RunFlags, print};
use crate::run::{BucketTableStore, Ingesters, missing_period};

/// Timeout for shipping the recent samples before a snapshot.
const SHIP_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Timeout for examining the bucket from which earlier snapshots were made.
const OTHER_BUCKET_TIMEOUT: Duration = Duration::from_secs(20);

/// Flags of `varve backup`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct BackupFlags {
    #[command(subcommand)]
    command: Option<BackupCommand>,
    /// Make the ingesters ship their recent samples first. Needs access to their gRPC port. If shipping
    /// fails, the snapshot is still created, and the exit status is 3.
    #[arg(long)]
    ship: bool,
    /// Create the snapshot even if blocks are damaged or lost, and record their periods as missing.
    /// Earlier snapshots that have these periods are no longer pruned.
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
        /// Also prune the snapshots from before an accepted loss or a move to another bucket.
        #[arg(long)]
        all_histories: bool,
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
    /// Directory or bucket URL of the backup. A URL uses the server and the credentials of Varve's
    /// bucket.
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
            prunes_all_histories: false,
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
        match missing_directory(&url) {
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
        let client = config.bucket_client().for_second_bucket(&config.bucket_url());
        Ok((self.backup.clone().unwrap_or_default(), client))
    }
}

/// Returns the path in `url`, if it names a directory that does not exist.
fn missing_directory(url: &str) -> Option<&str> {
    let path = url.strip_prefix("file://").or((!url.contains("://")).then_some(url));
    path.filter(|path| !Path::new(path).exists())
}

/// The error of a backup that has created its snapshot without the most recent samples.
#[derive(Debug)]
pub(crate) struct ShipError(Failure);

impl ShipError {
    /// The exit status, by which a scheduler can tell that a retry would add another snapshot.
    pub(crate) const EXIT_STATUS: u8 = 3;
}

impl fmt::Display for ShipError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "failed to ship the recent samples: {}; the new snapshot may lack them", self.0)
    }
}

impl std::error::Error for ShipError {}

/// Makes the ingesters ship all samples. The cluster's secret in `bucket` authorizes the calls.
async fn ship_samples(config: &Config, bucket: &Bucket) -> Result<(), Failure> {
    let pool = Arc::new(pool(config)?);
    let Some(topology) = pool.attach(&BucketTableStore(bucket.clone())).await? else {
        return Ok(());
    };
    let (_sender, topology) = watch::channel(Arc::new(topology));
    let blocks = timeout(SHIP_TIMEOUT, Ingesters { topology, pool }.ship(None))
        .await
        .map_err(|_| format!("no response within {SHIP_TIMEOUT:?}"))??;
    print(&format!("shipped {} blocks", blocks.len()))
}

pub(crate) async fn run(
    BackupFlags { command, ship, skip_damaged_blocks, keep, location, flags }: BackupFlags,
) -> Result<(), Failure> {
    match command {
        None => {
            let config = flags.config()?;
            let (source, backup) = (context(&config)?.catalog, location.open(&config)?);
            let (roles, mut shipped) = (StoredRoles(&config), Ok(()));
            if ship {
                // A shipment would write to a bucket that may have to be restored.
                backup.check(&source, &roles, skip_damaged_blocks).await?;
                shipped = ship_samples(&config, source.bucket()).await;
            }
            commands::create_snapshot(&source, &backup, &roles, skip_damaged_blocks, print).await?;
            if let Some(keep) = keep.keep() {
                commands::prune_snapshots(&backup, keep, Some(&source.bucket().address()), print)
                    .await?;
            }
            Ok(shipped.map_err(ShipError)?)
        }
        Some(BackupCommand::List { location, flags }) => {
            commands::list_snapshots(&location.open_existing(&flags.config()?)?, print).await
        }
        Some(BackupCommand::Verify { snapshot, location, flags }) => {
            commands::verify_snapshot(&location.open_existing(&flags.config()?)?, snapshot, print)
                .await
        }
        Some(BackupCommand::Prune { all_histories, keep, location, flags }) => {
            let keep = keep.keep().ok_or("pass --keep-last or --keep-within")?;
            let keep = Keep { prunes_all_histories: all_histories, ..keep };
            let config = flags.config()?;
            // A command without the settings of a cluster has the default directory as its bucket.
            let has_bucket = config.bucket.objstore.is_some() || !config.bucket.url.is_empty();
            let source = match missing_directory(&config.bucket_url()) {
                Some(path) if has_bucket => {
                    return Err(format!("the bucket directory {path} does not exist").into());
                }
                Some(_) => None,
                None => Some(context(&config)?.catalog.bucket().address()),
            };
            commands::prune_snapshots(
                &location.open_existing(&config)?,
                keep,
                source.as_ref(),
                print,
            )
            .await
        }
    }
}

/// Returns the retention of a tenant that a compactor has published last.
pub(super) async fn published_retention(
    bucket: &Bucket,
    tenant: &TenantId,
) -> Result<Option<Retention>, Error> {
    let parse = |text: &str| {
        parse_selector("retention rule", text).map_err(|e| Error::invalid(e.to_string()))
    };
    latest_retention(bucket, tenant, parse).await
}

/// The formats in which the roles of this release store their objects.
pub(super) struct StoredRoles<'a>(pub(super) &'a Config);

impl StoredRoles<'_> {
    /// Examines a bucket with the settings of Varve's bucket, if both have the same server.
    async fn examine(
        &self,
        address: &BucketAddress,
        since_ms: Option<i64>,
    ) -> Result<BucketUse, Failure> {
        let Self(config) = self;
        let provider = |url: &str| url.split_once("://").map(|(scheme, _)| scheme.to_owned());
        let own = context(config)?.catalog.bucket().address();
        let is_accessible = match provider(&address.url) {
            None => missing_directory(&address.url).is_none(),
            other => other == provider(&own.url) && address.server == own.server,
        };
        if !is_accessible {
            return Ok(BucketUse::Unknown);
        }
        let client = config.bucket_client().for_second_bucket(&config.bucket_url());
        let bucket = Bucket::open(&address.url, &client, &Registry::new())?;
        let dirs = bucket.list_dir(&paths::root()).await?.dirs;
        if !dirs.iter().any(|dir| paths::tenant_of(dir).is_some()) {
            return Ok(BucketUse::Gone);
        }
        let has_probed = since_ms.is_some()
            && bucket.probed_ms().await? > since_ms
            && bucket.was_probed_recently(SystemClock.now_ms()).await?;
        Ok(match has_probed || ingesters(config, &bucket).await?.is_any_reachable() {
            true => BucketUse::Running,
            false => BucketUse::Stopped,
        })
    }
}

#[async_trait(?Send)]
impl Roles for StoredRoles<'_> {
    async fn expiry(&self, bucket: &Bucket, tenant: &TenantId) -> Result<Expiry, Error> {
        let retention = published_retention(bucket, tenant).await?.unwrap_or_default();
        Ok(Expiry {
            is_past: Box::new(move |labels, age_ms, is_raw| {
                retention.exceeded_limit(labels, age_ms, is_raw).is_some()
            }),
            has_size_limit: self.0.compactor.max_bucket_size.0 > 0
                || latest_max_bucket_size(bucket).await? > 0,
        })
    }

    async fn use_of(&self, bucket: &BucketAddress, since_ms: Option<i64>) -> BucketUse {
        let examined = timeout(OTHER_BUCKET_TIMEOUT, self.examine(bucket, since_ms)).await;
        examined.ok().and_then(Result::ok).unwrap_or(BucketUse::Unknown)
    }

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
