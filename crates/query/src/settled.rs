//! Settled data: what lies in blocks alone, and so is known by the names of these.

use std::sync::Arc;

use varve_model::rollup::Resolutions;
use varve_model::{Error, TimeRange};
use varve_promql::source::Selection;

use crate::seam::{self, Seam};
use crate::{Session, estimate};

/// The blocks and deletions that some selects read. While it is the same, so is what they
/// find.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    /// Those of leaves of the catalog, and of blocks that are in none yet.
    names: Vec<String>,
    /// Their versions.
    deletions: Vec<u64>,
    raw_horizon: i64,
}

impl Settled {
    /// Bytes of memory behind it.
    pub fn memory(&self) -> usize {
        let names = self.names.iter().map(|name| size_of::<String>() + name.len());
        names.sum::<usize>() + size_of_val(&self.deletions[..])
    }
}

impl Session {
    /// The end of the last window of which there are blocks, in milliseconds since the epoch.
    ///
    /// # Errors
    /// When the catalog cannot be read.
    pub async fn shipped_until(&self) -> Result<Option<i64>, Error> {
        let snapshot = self.pin().await?;
        let fresh = snapshot.fresh(TimeRange::ALL).map(|block| block.range.end);
        Ok(snapshot.leaves(TimeRange::ALL).map(|leaf| leaf.window_end).chain(fresh).max())
    }

    /// What selects read by the pinned version; `None` when a head has samples for one of
    /// them that are in no block of it.
    ///
    /// # Errors
    /// When the catalog cannot be read, or a head does not answer.
    pub async fn settled(
        self: &Arc<Self>,
        selections: &[Selection],
    ) -> Result<Option<Settled>, Error> {
        let snapshot = self.pin().await?;
        let (version, mut names) = (snapshot.version(), Vec::new());
        for Selection { matchers, range, .. } in selections {
            let range = crate::select::with_start(*range);
            for head in self.ask_heads(version, range, &estimate::ask(matchers)).await? {
                if head.value.series > 0 || seam::check(version, head.released_at) != Seam::Closed {
                    return Ok(None);
                }
            }
            names.extend(snapshot.leaves(range).map(|leaf| leaf.name.clone()));
            names.extend(snapshot.fresh(range).map(|block| block.id.to_string()));
        }
        if self.released_unheard().await? > version {
            return Ok(None);
        }
        let deletions = snapshot.deletions().iter().map(|one| one.deletion.version).collect();
        Ok(Some(Settled { names, deletions, raw_horizon: snapshot.raw_horizon() }))
    }

    /// Notes that so many steps of the answer were evaluated earlier, from blocks of these
    /// resolutions.
    pub fn reuse(&self, steps: u64, resolutions: Resolutions) {
        self.cover(|coverage| {
            coverage.answered();
            coverage.cached_steps = Some(steps);
            coverage.resolutions = coverage.resolutions.and(resolutions);
        });
    }
}
