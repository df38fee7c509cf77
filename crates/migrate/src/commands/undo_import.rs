//! `varve tools undo-import`: removes the samples that imports have added.

use std::collections::BTreeSet;

use futures::future::LocalBoxFuture;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::Catalog;
use varve_model::TenantId;

use super::{CommandError, Context, select_tenants};
use crate::import::undo::{imported_blocks, undo};

/// Maximum number of import IDs in an error message.
const MAX_LISTED_IMPORTS: usize = 10;

/// Removes the samples of the imports `ids` from `tenants`, or from all tenants if the list is
/// empty. The removal is atomic for each tenant. With `dry_run`, only prints the result.
///
/// # Errors
/// Fails before it removes anything if no block has samples of an import, or if compaction has
/// merged these samples with other data.
pub fn undo_import(
    context: Context,
    ids: &[String],
    tenants: Vec<TenantId>,
    dry_run: bool,
) -> LocalBoxFuture<'_, Result<(), CommandError>> {
    Box::pin(async move {
        let Context { catalog, print, .. } = &context;
        let parse =
            |id: &String| id.parse::<Ulid>().map_err(|e| format!("invalid import ID {id:?}: {e}"));
        let imports = ids.iter().map(parse).collect::<Result<Vec<Ulid>, _>>()?;
        let tenants = select_tenants(catalog, tenants).await?;
        let (mut affected, mut missing) = (Vec::new(), imports.clone());
        for tenant in &tenants {
            let blocks = imported_blocks(catalog, tenant, &imports).await?.blocks;
            missing
                .retain(|id| !blocks.iter().any(|block| block.provenance.imports().contains(id)));
            affected.extend((!blocks.is_empty()).then_some((tenant, blocks)));
        }
        let url = catalog.bucket().url();
        if let Some(id) = missing.first() {
            let known = newest_imports(catalog, &tenants).await?;
            return Err(format!(
                "bucket {url} has no samples of import {id} (newest imports: {known})"
            )
            .into());
        }
        for (tenant, blocks) in affected {
            if !dry_run {
                undo(catalog, tenant, &imports).await?;
            }
            let raw = blocks.iter().filter(|block| block.resolution == 0);
            let mut content =
                format!("{} raw samples", raw.map(|block| block.samples).sum::<u64>());
            if blocks.iter().any(BlockEntry::is_imported_rollup) {
                content = format!("downsampled windows and {content}");
            }
            print(&format!(
                "{} {} blocks with {content} from tenant {tenant} in bucket {url}",
                if dry_run { "would remove" } else { "removed" },
                blocks.len(),
            ))?;
            let remaining = catalog.refresh(tenant).await?.all_blocks().await?;
            let mut others = remaining.iter().flat_map(|block| block.provenance.imports());
            if others.any(|id| !imports.contains(id) && imports.iter().any(|undone| undone < id)) {
                print(
                    "later imports have skipped these samples; repeat any import that needs them",
                )?;
            }
        }
        Ok(())
    })
}

/// Returns the IDs of the newest imports that still have samples, as a human-readable list.
async fn newest_imports(catalog: &Catalog, tenants: &[TenantId]) -> Result<String, CommandError> {
    let mut all = BTreeSet::<Ulid>::new();
    for tenant in tenants {
        let blocks = catalog.refresh(tenant).await?.all_blocks().await?;
        all.extend(blocks.iter().flat_map(|block| block.provenance.imports()));
    }
    let newest: Vec<String> =
        all.iter().rev().take(MAX_LISTED_IMPORTS).map(|id| id.to_string()).collect();
    Ok(if newest.is_empty() { "none".to_owned() } else { newest.join(", ") })
}
