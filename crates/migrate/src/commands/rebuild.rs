//! `varve tools bucket rebuild-catalog`: rebuilds catalogs from the blocks in the bucket.

use futures::future::LocalBoxFuture;
use varve_bucket::MissingPeriod;
use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_model::TenantId;

use super::{CommandError, Context, select_tenants};
use crate::table::describe_missing;

/// Rebuilds the catalogs of `tenants`, or of all tenants if the list is empty.
///
/// Prints one line for each tenant, each skipped directory and each missing period.
///
/// # Errors
/// Fails if the bucket cannot be read or written.
pub fn rebuild_catalogs(
    context: Context,
    mut tenants: Vec<TenantId>,
) -> LocalBoxFuture<'static, Result<(), CommandError>> {
    Box::pin(async move {
        let Context { catalog, print, .. } = context;
        if tenants.is_empty() {
            tenants = catalog.tenants().await?;
        } else {
            // A command without the settings of the bucket would otherwise rebuild an empty one.
            select_tenants(&catalog, Vec::new()).await?;
        }
        if tenants.is_empty() {
            return print(&format!("{} contains no tenants", catalog.bucket().url()));
        }
        for tenant in tenants {
            let rebuilt = rebuild_catalog(&catalog, &tenant).await?;
            print(&format!(
                "tenant {tenant}: version {} lists {} blocks ({} replaced, {} deleted, {} not \
                 committed, {} directories skipped)",
                rebuilt.version,
                rebuilt.blocks,
                rebuilt.replaced.len(),
                rebuilt.removed.len(),
                rebuilt.uncommitted.len(),
                rebuilt.skipped.len()
            ))?;
            for (dir, reason) in rebuilt.skipped {
                print(&format!("tenant {tenant}: skipped {dir}: {reason}"))?;
            }
            for &range in rebuilt.missing.as_slice() {
                print(&format!(
                    "warning: {}",
                    describe_missing(&MissingPeriod { tenant: Some(tenant.clone()), range })
                ))?;
            }
            if rebuilt.base.is_none() {
                print(&format!(
                    "tenant {tenant}: no catalog version was readable, so blocks that are absent entirely cannot be reported"
                ))?;
            }
        }
        Ok(())
    })
}
