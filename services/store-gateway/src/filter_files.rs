//! Checks the filter files of large blocks, whose label values do not all fit in the catalog.
//!
//! The files are read through the file cache, which bounds their memory and keeps them on disk.

use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use varve_block::{BlockEntry, FILTER_FILE, FilterQuery};
use varve_bucket::FileCache;
use varve_model::{Matcher, TenantId};

/// Maximum number of blocks whose filter files one request reads concurrently.
const FILES_IN_FLIGHT: usize = 128;
/// Timeout for checking all filter files of a request. The unchecked blocks are then read, which
/// may need only cached pages while the bucket is unavailable.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the sorted indexes of the blocks whose filter file proves that no selector matches.
pub(crate) async fn excluded_blocks(
    cache: &FileCache,
    tenant: &TenantId,
    blocks: &[BlockEntry],
    selectors: &[&[Matcher]],
) -> Vec<usize> {
    let queries: Vec<FilterQuery> = selectors.iter().map(|one| FilterQuery::new(one)).collect();
    let (mut checks, queries) = (Vec::new(), &queries);
    for (at, block) in blocks.iter().enumerate() {
        let Some(size) = block.files.get(FILTER_FILE).map(|file| file.size) else { continue };
        let files = cache.files(tenant, block);
        checks.push(async move {
            for query in queries {
                if query.may_match_file(&files, size).await {
                    return None;
                }
            }
            Some(at)
        });
    }
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let mut results = stream::iter(checks).buffer_unordered(FILES_IN_FLIGHT);
    let mut excluded = Vec::new();
    while let Ok(Some(at)) = timeout_at(deadline, results.next()).await {
        excluded.extend(at);
    }
    excluded.sort_unstable();
    excluded
}
