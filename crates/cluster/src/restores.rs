//! The part of the cluster in backups and restores.
//!
//! A backup reads up to which time the ingesters have shipped. A restore leaves records of the periods
//! that it could not recover, and the cluster moves these records to its table.

use varve_model::Error;

use crate::member::Member;
use crate::table::INGESTER;
use crate::unshipped::read_record;
use crate::versions::with_timeout;
use crate::{Loss, Table, TableStore};

/// The samples that the blocks in a bucket lack, according to its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketCoverage {
    /// The time up to which the ingesters have shipped all samples, in milliseconds since the epoch.
    /// `None` if an ingester has not recorded that time.
    pub shipped_until_ms: Option<i64>,
    /// The losses that no operator has acknowledged.
    pub losses: Vec<Loss>,
}

impl BucketCoverage {
    /// Reads the coverage at the time `now_ms`. Contacts no node. Catalog versions that are read
    /// afterward have all samples that count as shipped.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable or the table is unreadable.
    pub async fn read(store: &(dyn TableStore + 'static), now_ms: i64) -> Result<Self, Error> {
        // The cluster clears a pending loss only after the table has it.
        let mut losses = store.pending_losses().await?;
        let mut shipped_until_ms = Some(now_ms);
        if let Some(table) = store.newest().await? {
            for node in table.nodes.iter().filter(|node| node.info.roles.contains(INGESTER)) {
                let record = read_record(store, node).await?;
                shipped_until_ms =
                    shipped_until_ms.min(record.and_then(|record| record.shipped_until(now_ms)));
            }
            losses.extend(table.losses);
        }
        Ok(Self { shipped_until_ms, losses })
    }
}

impl Table {
    /// Adds the `losses` that the table does not have. Returns whether the table has changed.
    pub(crate) fn add_losses(&mut self, losses: &[Loss]) -> bool {
        let new: Vec<Loss> =
            losses.iter().filter(|loss| !self.losses.contains(loss)).cloned().collect();
        self.losses.extend_from_slice(&new);
        !new.is_empty()
    }
}

impl Member {
    /// Moves the pending losses to the table, if this process has just started or has rebuilt a
    /// catalog. Returns whether there were any.
    pub(crate) async fn adopt_pending_losses(&self) -> Result<bool, Error> {
        let recorded = Some(self.store.recorded_losses());
        if self.state.lock().adopted_losses == recorded {
            return Ok(false);
        }
        let losses = with_timeout(self.store.pending_losses()).await?;
        if !losses.is_empty() {
            self.change(|table| Ok(table.add_losses(&losses))).await?;
        }
        for loss in &losses {
            with_timeout(self.store.clear_pending_loss(loss)).await?;
        }
        self.state.lock().adopted_losses = recorded;
        Ok(!losses.is_empty())
    }
}
