//! Reads the intact blocks of a failed call, for a session that allows a partial result.
//!
//! A store-gateway fails the whole call if it cannot read one block. The blocks of that call are
//! therefore requested again in smaller groups.

use futures::stream::{self, StreamExt, TryStreamExt};
use varve_block::BlockEntry;
use varve_model::{Error, ErrorKind};

use crate::Session;
use crate::block_retry::may_be_collected;
use crate::coverage::utc;
use crate::fan_out::{SourceCall, SourceResponse};
use crate::stores::BlockPlan;

/// Number of groups into which a failed call is divided, and maximum number of concurrent calls.
const GROUPS: usize = 16;

/// A call that has failed on every store-gateway that could serve it.
pub(crate) struct FailedCall {
    /// The indexes of the blocks in the plan.
    pub(crate) blocks: Vec<usize>,
    pub(crate) error: Error,
}

/// Describes the samples of `blocks`.
fn samples_of<'a>(blocks: impl Iterator<Item = &'a BlockEntry>) -> String {
    let spans = blocks.map(|block| (block.min_time, block.max_time));
    let (from, to) = spans.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).unwrap_or_default();
    format!("samples from {} to {}", utc(from), utc(to))
}

impl FailedCall {
    fn entries<'a>(&'a self, plan: &'a BlockPlan) -> impl Iterator<Item = &'a BlockEntry> {
        self.blocks.iter().map(|at| plan.block(*at))
    }

    /// Returns the error with the period of the block that it names, or of all blocks.
    pub(crate) fn into_error(self, plan: &BlockPlan) -> Error {
        let is_named = |block: &&BlockEntry| self.error.message.contains(&block.id.to_string());
        let samples = match self.entries(plan).find(is_named) {
            Some(block) => samples_of(std::iter::once(block)),
            None => samples_of(self.entries(plan)),
        };
        let remedy = match self.error.kind {
            ErrorKind::Corrupt | ErrorKind::NotFound => {
                "; partial_response=true allows a partial result, and `varve cluster status` shows \
                 the remedy once the block is quarantined"
            }
            _ => "",
        };
        Error::new(self.error.kind, format!("failed to read {samples}: {}{remedy}", self.error))
    }
}

impl Session {
    /// Returns the responses for the readable blocks of the `failed` calls, and records the other
    /// blocks in the coverage.
    ///
    /// # Errors
    /// Fails if a newer catalog version may list the replacement of a missing block.
    pub(crate) async fn read_intact_blocks<T>(
        &self,
        plan: &BlockPlan,
        mut failed: Vec<FailedCall>,
        call: &SourceCall<T>,
    ) -> Result<Vec<SourceResponse<T>>, Error> {
        if let Some(at) = failed.iter().position(|one| may_be_collected(&one.error))
            && self.repin(plan.catalog_version + 1).await.is_ok()
        {
            return Err(failed.swap_remove(at).into_error(plan));
        }
        let (mut parts, mut is_first_round) = (Vec::new(), true);
        while !failed.is_empty() {
            let mut groups: Vec<Vec<usize>> = Vec::new();
            for one in std::mem::take(&mut failed) {
                // Each round can wait for a timeout, so unavailable blocks get only one more call.
                if one.blocks.len() > 1 && (is_first_round || !one.error.kind.is_retryable()) {
                    let size = one.blocks.len().div_ceil(GROUPS);
                    groups.extend(one.blocks.chunks(size).map(<[usize]>::to_vec));
                } else {
                    self.omit(&samples_of(one.entries(plan)), one.error)?;
                }
            }
            let calls: Vec<_> =
                groups.into_iter().map(|blocks| self.read_blocks(plan, blocks, call)).collect();
            let mut results = stream::iter(calls).buffer_unordered(GROUPS);
            while let Some((responses, failures)) = results.try_next().await? {
                parts.extend(responses);
                failed.extend(failures);
            }
            is_first_round = false;
        }
        Ok(parts)
    }
}
