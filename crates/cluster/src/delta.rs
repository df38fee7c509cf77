//! Deltas between versions of the cluster table.
//!
//! The table grows with the number of nodes, and every node needs every version. A node that is
//! only a few versions behind therefore receives deltas, so that the cost of a version depends on
//! the size of the change.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Partition, Table, TableError};

/// The changes from version `base` to a later version.
#[derive(Serialize, Deserialize)]
struct Delta {
    base: u64,
    /// The new table, with only its added or changed nodes and without partitions.
    table: Table,
    /// IDs of the removed nodes.
    gone: BTreeSet<u64>,
    /// The changed partitions, by partition number.
    partitions: BTreeMap<usize, Partition>,
}

/// The most recent deltas up to the current table, oldest first. Old deltas are evicted so that the
/// deltas together never hold more nodes and partitions than the table itself.
#[derive(Default)]
pub(crate) struct Deltas(VecDeque<EncodedDelta>);

struct EncodedDelta {
    base: u64,
    /// Number of nodes and partitions in the delta, plus one.
    size: usize,
    bytes: Bytes,
}

impl Deltas {
    /// Records the delta from `old` to `new`, which is now the current table.
    pub(crate) fn push(&mut self, old: &Table, new: &Table) {
        let mut table = new.clone();
        table.nodes.retain(|node| old.node(node.number) != Some(node));
        let partitions = std::mem::take(&mut table.partitions).into_iter().enumerate();
        let partitions = partitions.filter(|(at, new)| old.partitions.get(*at) != Some(new));
        let numbers = old.nodes.iter().map(|node| node.number);
        let gone = numbers.filter(|number| new.node(*number).is_none()).collect();
        let delta = Delta { base: old.version, table, gone, partitions: partitions.collect() };

        let size = 1 + delta.table.nodes.len() + delta.gone.len() + delta.partitions.len();
        // A delta is always representable in JSON.
        let bytes = serde_json::to_vec(&delta).unwrap_or_default().into();
        self.0.push_back(EncodedDelta { base: old.version, size, bytes });
        let max_size = new.nodes.len() + new.partitions.len();
        while self.0.iter().map(|delta| delta.size).sum::<usize>() > max_size {
            self.0.pop_front();
        }
    }

    /// Returns the deltas from `version` to the current table, or an empty list if some of them
    /// were evicted.
    pub(crate) fn since(&self, version: u64) -> Vec<Bytes> {
        let some = self.0.iter().skip_while(|delta| delta.base != version);
        some.map(|delta| delta.bytes.clone()).collect()
    }
}

impl Table {
    /// Returns the table that results from applying `deltas` to this one.
    ///
    /// # Errors
    /// Fails if a delta has a different base version or the result is inconsistent.
    pub(crate) fn with_deltas(&self, deltas: &[Bytes]) -> Result<Self, TableError> {
        deltas.iter().try_fold(self.clone(), |old, bytes| old.apply(bytes))?.checked()
    }

    fn apply(self, bytes: &[u8]) -> Result<Self, TableError> {
        let Delta { base, mut table, gone, mut partitions } = serde_json::from_slice(bytes)?;
        if base != self.version {
            let detail = format!(
                "received a delta for version {base}, but the table is at version {}",
                self.version
            );
            return Err(TableError::Corrupt(detail));
        }
        let nodes = self.nodes.into_iter().filter(|node| !gone.contains(&node.number));
        let nodes: BTreeMap<u64, _> = nodes.chain(table.nodes).map(|n| (n.number, n)).collect();
        table.nodes = nodes.into_values().collect();
        let newest = |(at, old)| partitions.remove(&at).unwrap_or(old);
        table.partitions = self.partitions.into_iter().enumerate().map(newest).collect();
        Ok(table)
    }
}
