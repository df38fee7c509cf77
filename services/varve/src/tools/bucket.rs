//! Flags of `varve tools bucket`.

use clap::{Args, Subcommand};
use varve_bucket::Bucket;
use varve_cluster::BucketCoverage;
use varve_compactor::{Restored, SkippedDelay, restore_expired, skip_retention_delay};
use varve_config::Config;
use varve_migrate::commands::{self, Context};
use varve_model::shell::quote;
use varve_model::{TenantId, TimeRange};
use varve_runtime::{Clock, Files, SystemClock};

use super::{context, writing_context};
use crate::cli::{Failure, RunFlags, print, print_warning};
use crate::run::{BucketTableStore, missing_period, retention};

/// Subcommands of `varve tools bucket`.
#[derive(Debug, Subcommand)]
pub(crate) enum BucketCommand {
    /// Test whether the object store has the features that Varve relies on.
    Check(RunFlags),
    /// List the blocks in the catalog.
    Ls {
        /// Print the catalog entries as a JSON array.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        flags: TenantFlags,
    },
    /// Print the catalog entry of a block as JSON.
    Inspect {
        /// ID of the block, as shown by `varve tools bucket ls`.
        block: String,
        #[command(flatten)]
        flags: TenantFlags,
    },
    /// Read all blocks and verify their checksums. Also fails if a restore has left a period missing.
    Verify(TenantFlags),
    /// Rebuild a damaged or partly copied catalog, and report the periods that are missing.
    RebuildCatalog(TenantFlags),
    /// List blocks again that retention has removed within `catalog.deletion_delay`. Raise the
    /// retention on the compactors first. Deleted series stay deleted.
    RestoreExpired(TenantFlags),
    /// Apply all shortened retention settings without waiting for `compactor.retention_delay`. The
    /// next compactor run then removes the older data.
    ApplyRetention {
        /// Name of a stopped compactor whose settings no longer apply, as shown by `varve cluster
        /// status`. Can be repeated.
        #[arg(long, value_name = "NAME")]
        stopped: Vec<String>,
        #[command(flatten)]
        flags: RunFlags,
    },
}

/// The bucket, and the tenants that a command applies to.
#[derive(Debug, Args)]
pub(crate) struct TenantFlags {
    /// Comma-separated tenants [default: all tenants].
    #[arg(long, value_delimiter = ',')]
    tenants: Vec<String>,
    #[command(flatten)]
    flags: RunFlags,
}

impl TenantFlags {
    fn open(self) -> Result<(Context, Vec<TenantId>), Failure> {
        Ok((context(&self.flags.config()?)?, self.tenants()?))
    }

    async fn open_for_writing(self) -> Result<(Context, Vec<TenantId>), Failure> {
        Ok((writing_context(&self.flags.config()?).await?, self.tenants()?))
    }

    fn tenants(&self) -> Result<Vec<TenantId>, Failure> {
        Ok(self.tenants.iter().map(|name| TenantId::new(name)).collect::<Result<_, _>>()?)
    }
}

pub(super) async fn run(command: BucketCommand) -> Result<(), Failure> {
    match command {
        BucketCommand::Check(flags) => commands::check_bucket(context(&flags.config()?)?).await,
        BucketCommand::Ls { json, flags } => {
            let (context, tenants) = flags.open()?;
            match json {
                true => commands::list_blocks_as_json(context, tenants).await,
                false => commands::list_blocks(context, tenants).await,
            }
        }
        BucketCommand::Inspect { block, flags } => {
            let (context, tenants) = flags.open()?;
            commands::inspect_block(context, tenants, &block).await
        }
        BucketCommand::Verify(flags) => {
            let (context, tenants) = flags.open()?;
            let store = BucketTableStore(context.catalog.bucket().clone());
            let losses = BucketCoverage::read(&store, SystemClock.now_ms()).await?.losses;
            let missing = losses.iter().filter(|loss| loss.node == 0).map(missing_period).collect();
            commands::verify_blocks(context, tenants, missing).await
        }
        BucketCommand::RebuildCatalog(flags) => {
            let (context, tenants) = flags.open_for_writing().await?;
            commands::rebuild_catalogs(context, tenants).await
        }
        BucketCommand::RestoreExpired(flags) => restore(flags).await,
        BucketCommand::ApplyRetention { stopped, flags } => {
            apply_retention(context(&flags.config()?)?, &stopped).await
        }
    }
}

async fn apply_retention(context: Context, stopped: &[String]) -> Result<(), Failure> {
    let SkippedDelay { settings, longer_compactors } =
        skip_retention_delay(context.catalog.bucket(), stopped).await?;
    for setting in settings {
        print(&format!("ended the delay of {setting}"))?;
    }
    let remaining = longer_compactors.iter().map(|node| {
        format!(
            "the longer retention of compactor {node} still applies; change its settings, or pass \
             --stopped {} if it no longer runs",
            quote(node)
        )
    });
    match Vec::from_iter(remaining).join("\n") {
        error if error.is_empty() => Ok(()),
        error => Err(error.into()),
    }
}

/// Fails if samples of `tenant` in `range` may be lost, and no operator has acknowledged the loss.
pub(super) async fn check_no_loss(
    config: &Config,
    bucket: &Bucket,
    tenant: &TenantId,
    range: TimeRange,
) -> Result<(), Failure> {
    let store = BucketTableStore(bucket.clone());
    let losses = BucketCoverage::read(&store, SystemClock.now_ms()).await?.losses;
    let overrides = config.overrides(&mut Files::default(), |_| {})?;
    let late_ms = overrides.tenant(tenant).out_of_order_window.as_ms();
    let loss = losses.iter().map(|loss| loss.bounded(late_ms)).find(|loss| {
        loss.overlaps(range) && loss.tenant.as_ref().is_none_or(|of| of == tenant.as_str())
    });
    loss.map_or(Ok(()), |loss| {
        let command = format!("varve cluster acknowledge-loss {}", loss.node);
        Err(format!("the time range of the export is incomplete, because {loss}; to accept the loss, run: {command}")
            .into())
    })
}

async fn restore(flags: TenantFlags) -> Result<(), Failure> {
    let overrides = flags.flags.config()?.overrides(&mut Files::default(), print_warning)?;
    let (Context { catalog, .. }, tenants) = flags.open_for_writing().await?;
    let mut errors = Vec::new();
    for tenant in commands::select_tenants(&catalog, tenants).await? {
        let configured = retention(overrides.tenant(&tenant));
        match restore_expired(&catalog, &tenant, configured, SystemClock.now_ms()).await {
            Ok(Restored { blocks, skipped }) => print(&format!(
                "tenant {tenant}: restored {blocks} blocks, skipped {skipped} that would expire again"
            ))?,
            Err(error) => errors.push(error.to_string()),
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n").into()) }
}
