//! Deltas: what one version of the cluster table changes of an earlier one.
//!
//! A table grows with the nodes, and each node follows each version. So a node that is a few
//! versions behind is sent their deltas, and a version costs what it changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Partition, Table, TableError};

/// What makes a table of the version `base`.
#[derive(Serialize, Deserialize)]
struct Delta {
    base: u64,
    /// The table with those of its nodes that are new or have changed, and no partitions.
    table: Table,
    /// The numbers of nodes that it has no more.
    gone: BTreeSet<u64>,
    /// The partitions that have changed, by number.
    partitions: BTreeMap<usize, Partition>,
}

/// The deltas that lead to the table in force, the oldest first. Together they have no more
/// nodes and partitions than it has.
#[derive(Default)]
pub(crate) struct Deltas(VecDeque<Encoded>);

struct Encoded {
    base: u64,
    /// How many nodes and partitions it names.
    size: usize,
    bytes: Bytes,
}

impl Deltas {
    /// Notes that `new` is in force instead of `old`.
    pub(crate) fn push(&mut self, old: &Table, new: &Table) {
        let mut table = new.clone();
        table.nodes.retain(|node| old.node(node.number) != Some(node));
        let partitions = std::mem::take(&mut table.partitions).into_iter().enumerate();
        let partitions = partitions.filter(|(at, new)| old.partitions.get(*at) != Some(new));
        let numbers = old.nodes.iter().map(|node| node.number);
        let gone = numbers.filter(|number| new.node(*number).is_none()).collect();
        let delta = Delta { base: old.version, table, gone, partitions: partitions.collect() };

        let size = 1 + delta.table.nodes.len() + delta.gone.len() + delta.partitions.len();
        // Nothing that JSON lacks.
        let bytes = serde_json::to_vec(&delta).unwrap_or_default().into();
        self.0.push_back(Encoded { base: old.version, size, bytes });
        let most = new.nodes.len() + new.partitions.len();
        while self.0.iter().map(|delta| delta.size).sum::<usize>() > most {
            self.0.pop_front();
        }
    }

    /// Those that lead from a version to the table in force; none when not all are kept.
    pub(crate) fn since(&self, version: u64) -> Vec<Bytes> {
        let some = self.0.iter().skip_while(|delta| delta.base != version);
        some.map(|delta| delta.bytes.clone()).collect()
    }
}

impl Table {
    /// The version that deltas make of this one.
    ///
    /// # Errors
    /// When they are of another version, or make a table that contradicts itself.
    pub(crate) fn with(&self, deltas: &[Bytes]) -> Result<Self, TableError> {
        deltas.iter().try_fold(self.clone(), |old, bytes| old.apply(bytes))?.checked()
    }

    fn apply(self, bytes: &[u8]) -> Result<Self, TableError> {
        let Delta { base, mut table, gone, mut partitions } = serde_json::from_slice(bytes)?;
        if base != self.version {
            let detail = format!("a delta of version {base} came for version {}", self.version);
            return Err(TableError::Damaged(detail));
        }
        let nodes = self.nodes.into_iter().filter(|node| !gone.contains(&node.number));
        let nodes: BTreeMap<u64, _> = nodes.chain(table.nodes).map(|n| (n.number, n)).collect();
        table.nodes = nodes.into_values().collect();
        let newest = |(at, old)| partitions.remove(&at).unwrap_or(old);
        table.partitions = self.partitions.into_iter().enumerate().map(newest).collect();
        Ok(table)
    }
}
