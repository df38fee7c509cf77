//! Flags and wiring of `varve restore`.

use clap::Args;
use ulid::Ulid;
use varve_backup::{RestorePoint, Undo};
use varve_config::Config;
use varve_migrate::Scratch;
use varve_migrate::commands::{Context, RestoreOptions, restore_bucket, restore_tenant};
use varve_migrate::restore::{Destination, Selection};
use varve_model::{TenantId, format};
use varve_runtime::Files;

use super::backup::{BackupLocation, StoredRoles, published_retention};
use super::{
    check_may_write, cluster_format, context, ingesters, parse_range, parse_selector, tenant_check,
};
use crate::cli::{Failure, RunFlags, print, print_warning};
use crate::run::retention;

/// Flags of `varve restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreFlags {
    #[command(flatten)]
    location: BackupLocation,
    /// ID of the snapshot, as shown by `varve backup list` [default: the newest snapshot].
    #[arg(long, value_name = "ID")]
    snapshot: Option<Ulid>,
    /// ID of a later snapshot that is damaged. The deletions that only this snapshot records do not stay
    /// in effect. Can be repeated.
    #[arg(long, value_name = "ID")]
    ignore_snapshot: Vec<Ulid>,
    /// Verify the data and print what would be gained and lost, without changing the bucket.
    #[arg(long)]
    dry_run: bool,
    /// Discard the samples and rule groups in the bucket that are newer than the snapshot.
    #[arg(long, conflicts_with = "tenant")]
    yes: bool,
    /// Restore only this tenant's samples, into the running cluster. Stored samples are kept.
    #[arg(long)]
    tenant: Option<String>,
    /// Selector of the tenant's series to restore, such as '{namespace="shop"}' [default: all series].
    #[arg(long = "match", value_name = "SELECTOR", requires = "tenant")]
    selector: Option<String>,
    /// Start of the tenant's period to restore (inclusive), as a UTC date, in RFC 3339 or in seconds
    /// since the epoch.
    #[arg(long, requires = "tenant")]
    start: Option<String>,
    /// End of that period (exclusive).
    #[arg(long, requires = "tenant")]
    end: Option<String>,
    /// ID of a deletion whose samples are restored too. All other deletions stay in effect. Can be
    /// repeated.
    #[arg(long, value_name = "ID")]
    undo_deletion: Vec<Ulid>,
    /// Tenant whose purge is undone, or whose scheduled deletion is canceled. Can be repeated.
    #[arg(long, value_name = "TENANT")]
    undo_purge: Vec<String>,
    #[command(flatten)]
    flags: RunFlags,
}

pub(crate) async fn run(flags: RestoreFlags) -> Result<(), Failure> {
    let config = flags.flags.config()?;
    let purges =
        flags.undo_purge.iter().map(|name| TenantId::new(name)).collect::<Result<_, _>>()?;
    let undo = Undo { deletions: flags.undo_deletion.iter().copied().collect(), purges };
    let options = RestoreOptions { undo, dry_run: flags.dry_run, may_discard: flags.yes };
    let selection = flags.selection()?;
    let backup = flags.location.open_existing(&config)?;
    let snapshots = (flags.snapshot, &flags.ignore_snapshot[..]);
    let point = RestorePoint::read(&backup, snapshots, &StoredRoles(&config)).await?;
    let context = context(&config)?;
    if flags.snapshot.is_none() {
        backup.check_default_snapshot(&context.catalog.bucket().address()).await?;
    }
    let Some(selection) = selection else {
        return restore_bucket(point, &context.catalog, &StoredRoles(&config), &options, print)
            .await;
    };
    if !flags.dry_run {
        check_may_write(&config)?;
    }
    let destination = destination(&config, &context, &selection.tenant).await?;
    let bucket_flag = context.bucket_flag + &flags.flags.config_flags();
    restore_tenant(point, selection, destination, options, (&bucket_flag, print)).await
}

impl RestoreFlags {
    fn selection(&self) -> Result<Option<Selection>, Failure> {
        let Some(tenant) = &self.tenant else { return Ok(None) };
        let matchers = self
            .selector
            .as_ref()
            .map_or(Ok(Vec::new()), |text| parse_selector("--match", text))?;
        let range = parse_range(self.start.as_deref(), self.end.as_deref(), i64::MAX)?;
        Ok(Some(Selection { tenant: TenantId::new(tenant)?, matchers, range }))
    }
}

async fn destination(
    config: &Config,
    context: &Context,
    tenant: &TenantId,
) -> Result<Destination, Failure> {
    let bucket = context.catalog.bucket();
    // The compactors may have another configuration than this command.
    let limits = match published_retention(bucket, tenant).await? {
        Some(published) => published,
        None => retention(config.overrides(&mut Files::default(), print_warning)?.tenant(tenant)),
    };
    Ok(Destination {
        catalog: context.catalog.clone(),
        supports_rollups: cluster_format(context).await? >= format::IMPORTED_ROLLUPS,
        ingesters: Some(ingesters(config, bucket).await?),
        check_tenant: tenant_check(bucket),
        retention: Box::new(move |labels, age_ms, is_raw| {
            limits.exceeded_limit(labels, age_ms, is_raw)
        }),
        scratch: Scratch::create(&context.data_dir.join("import"))?,
    })
}
