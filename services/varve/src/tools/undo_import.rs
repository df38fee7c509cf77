//! Flags of `varve tools undo-import`.

use clap::Args;
use varve_migrate::commands::undo_import;
use varve_model::TenantId;

use super::{context, writing_context};
use crate::cli::{Failure, RunFlags};

/// Flags of `varve tools undo-import`.
#[derive(Debug, Args)]
pub(crate) struct UndoImportFlags {
    /// The ID that `varve tools import` printed. Pass several IDs if compaction has
    /// merged these imports with each other.
    #[arg(required = true, value_name = "IMPORT_ID")]
    ids: Vec<String>,
    /// Comma-separated tenants in which to undo the import [default: all tenants].
    #[arg(long, value_delimiter = ',')]
    tenants: Vec<String>,
    /// Report the blocks that would be removed, without changing the bucket.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    flags: RunFlags,
}

pub(super) async fn run(flags: UndoImportFlags) -> Result<(), Failure> {
    let config = flags.flags.config()?;
    let tenants = flags.tenants.iter().map(|name| TenantId::new(name)).collect::<Result<_, _>>()?;
    let context = if flags.dry_run { context(&config)? } else { writing_context(&config).await? };
    undo_import(context, &flags.ids, tenants, flags.dry_run).await
}
