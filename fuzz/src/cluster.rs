//! Fuzz checks for the cluster table, which lists the nodes and their partitions.
//!
//! A decoded table must round-trip, and the `Topology` built from it must have the same number of
//! partitions.

use varve_cluster::{Table, Topology};

use crate::seed::{Seeds, each};

/// Checks the decoder for a cluster table version as it is stored in the bucket.
pub(crate) fn table(bytes: &[u8]) {
    if let Ok(table) = Table::decode(bytes) {
        assert_eq!(Table::decode(&table.encode()).as_ref(), Ok(&table));
        assert_eq!(Topology::of(&table, None).partitions() as usize, table.partitions.len());
    }
}

pub(crate) fn seeds() -> Seeds {
    each([include_bytes!("../../crates/cluster/testdata/table-v4.json")])
}
