//! The operations that an operator performs on the cluster table. Each writes the next version
//! directly, without the controller.

use varve_model::{Error, ErrorKind};

use crate::member::{Member, REPORT_INTERVAL};
use crate::peers::with_timeout;
use crate::replication::MAX_FACTOR;
use crate::table::INGESTER;
use crate::{Loss, Table};

/// Rollbacks that are noticed within this time of each other count as one, in milliseconds.
const SAME_ROLLBACK_MS: i64 = 600_000;

impl Member {
    /// Marks an ingester as leaving, or clears the mark if `cancel` is set.
    pub(crate) async fn drain(&self, number: u64, cancel: bool) -> Result<(), Error> {
        let mark = |table: &mut Table| {
            let node = table.nodes.iter_mut().find(|node| node.number == number);
            let node = node.ok_or_else(|| node_not_found(number))?;
            if !cancel && !node.info.roles.contains(INGESTER) {
                let text = format!(
                    "{} is not an ingester and has no partitions to drain: stop its process to \
                     remove it",
                    node.label()
                );
                return Err(Error::new(ErrorKind::Execution, text));
            }
            let changes = node.leaving == cancel;
            node.leaving = !cancel;
            Ok(changes)
        };
        self.change(mark).await
    }

    /// Removes an unreachable node from the cluster and records any possible data loss.
    pub(crate) async fn forget(&self, number: u64) -> Result<(), Error> {
        let newest = self.store.newest().await?;
        let node = newest.as_ref().and_then(|table| table.node(number));
        let node = node.ok_or_else(|| node_not_found(number))?;
        let address = &node.info.address;
        let hello = with_timeout(self.peers.hello(address)).await;
        if hello.is_ok_and(|other| other.data_dir_id == node.info.data_dir_id) {
            let text = format!(
                "{} is still running at {address}: drain it to avoid losing data, or stop it first",
                node.label()
            );
            return Err(Error::new(ErrorKind::Execution, text));
        }
        let ((oldest, shipped_ms), now) = (self.oldest_unshipped(node).await?, self.clock.now_ms());
        let forget_node = |table: &mut Table| {
            let is_there = table.node(number).is_some();
            table.forget_node(number, oldest, now);
            table.shorten_loss(number, shipped_ms, now);
            Ok(is_there)
        };
        self.change(forget_node).await
    }

    /// Records that shipped samples since `from_ms` may be missing from the bucket. All tenants
    /// usually notice the same rollback, so overlapping records are merged.
    pub(crate) async fn record_bucket_rollback(&self, from_ms: i64) -> Result<(), Error> {
        let to_ms = self.clock.now_ms();
        let record = |table: &mut Table| {
            let is_same = |loss: &&mut Loss| {
                loss.node == 0 && loss.tenant.is_none() && loss.to_ms > to_ms - SAME_ROLLBACK_MS
            };
            match table.losses.iter_mut().find(is_same) {
                Some(loss) if loss.from_ms <= from_ms => return Ok(false),
                Some(loss) => loss.from_ms = from_ms,
                None => table.losses.push(Loss::of_bucket(None, from_ms, to_ms)),
            }
            Ok(true)
        };
        self.change(record).await?;
        // Queries must report the loss before the caller continues, so give all nodes time to get the table.
        tokio::time::sleep(3 * REPORT_INTERVAL).await;
        Ok(())
    }

    /// See [`Table::acknowledge_losses`].
    pub(crate) async fn acknowledge_losses(
        &self,
        nodes: &[u64],
        others: &[String],
    ) -> Result<(), Error> {
        let now_ms = self.clock.now_ms();
        self.change(|table: &mut Table| table.acknowledge_losses(nodes, others, now_ms)).await
    }

    /// Sets the number of replicas per partition.
    pub(crate) async fn set_replication_factor(&self, factor: u64) -> Result<(), Error> {
        let valid = u32::try_from(factor).ok().filter(|factor| (1..=MAX_FACTOR).contains(factor));
        let factor = valid.ok_or_else(|| {
            let text = format!("the replication factor must be 1 to {MAX_FACTOR}, got {factor}");
            Error::new(ErrorKind::Invalid, text)
        })?;
        let set_factor = |table: &mut Table| {
            table.reached_replication = table.reached_replication.min(factor);
            Ok(std::mem::replace(&mut table.replication, factor) != factor)
        };
        self.change(set_factor).await
    }
}

fn node_not_found(node: u64) -> Error {
    Error::new(ErrorKind::NotFound, format!("the cluster has no node {node}"))
}
