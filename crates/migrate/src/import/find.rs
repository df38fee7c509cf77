//! Finding blocks.
//!
//! They lie at the root of a source (a folder of Prometheus, a bucket of
//! Thanos), or in a folder for each tenant (a bucket of Mimir or Cortex).

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_model::TenantId;
use varve_tsdb::block::{BlockMeta, META_JSON};

use super::LeftOut;
use crate::error::Result;
use crate::{ExchangeError, Place};

/// Blocks that are looked at together.
const IN_FLIGHT: usize = 16;
/// What Thanos, Mimir and Cortex put beside a block that another replaces.
const DELETION_MARK: &str = "deletion-mark.json";

/// A block of the source.
#[derive(Clone, Debug)]
pub struct SourceBlock {
    /// Whose it becomes.
    pub tenant: TenantId,
    /// Its folder within the source.
    pub path: String,
    /// What it says of itself.
    pub meta: BlockMeta,
}

/// Every block, in order of its folder, or why it is none.
pub(super) async fn find(
    source: &Place,
    tenant: Option<&TenantId>,
) -> Result<Vec<Result<SourceBlock, LeftOut>>> {
    let root = blocks(source, "").await?;
    let mut folders = Vec::new();
    if root.is_empty() {
        let mut tenants = source.folders("").await?;
        tenants.retain(|name| tenant.is_none_or(|tenant| tenant.as_str() == name));
        for name in tenants {
            let Ok(tenant) = TenantId::new(&name) else { continue };
            let blocks = blocks(source, &name).await?;
            folders.extend(blocks.into_iter().map(|id| (tenant.clone(), format!("{name}/{id}"))));
        }
    } else {
        let tenant = tenant.cloned().unwrap_or_else(TenantId::anonymous);
        folders.extend(root.into_iter().map(|id| (tenant.clone(), id)));
    }
    if folders.is_empty() {
        let detail =
            "no blocks, neither in it nor in the folders of tenants: name what they lie in"
                .to_owned();
        return Err(ExchangeError::Place { place: source.to_string(), detail });
    }
    let look = |(tenant, path)| look(source, tenant, path);
    stream::iter(folders).map(look).buffered(IN_FLIGHT).try_collect().await
}

/// The folders in `path` that have the name of a block.
async fn blocks(source: &Place, path: &str) -> Result<Vec<String>> {
    let mut folders = source.folders(path).await?;
    folders.retain(|name| Ulid::from_string(name).is_ok());
    Ok(folders)
}

async fn look(
    source: &Place,
    tenant: TenantId,
    path: String,
) -> Result<Result<SourceBlock, LeftOut>> {
    let left_out = |path, why: &str| Ok(Err(LeftOut { path, why: why.to_owned() }));
    let Some(meta) = source.get(&format!("{path}/{META_JSON}")).await? else {
        return left_out(path, "it has no meta.json: its upload or deletion did not end");
    };
    if source.get(&format!("{path}/{DELETION_MARK}")).await?.is_some() {
        return left_out(path, "it is marked for deletion: another block has its samples");
    }
    match BlockMeta::from_json(&meta) {
        Ok(meta) => Ok(Ok(SourceBlock { tenant, path, meta })),
        Err(error) => left_out(path, &error.to_string()),
    }
}
