//! Assigns work, such as rule groups, to the live nodes of a role by rendezvous hashing.
//!
//! Each key is hashed once per node, with the node number as the seed. The node with the highest
//! hash owns the key. Nodes can briefly disagree about which nodes are live. Two of them then own
//! the same key, so the work must be idempotent.

use std::collections::BTreeMap;
use std::sync::Arc;

use xxhash_rust::xxh64::xxh64;

use crate::Address;

/// The live nodes of one role, as seen by the local node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleMembers {
    /// The number of the local node, which need not have the role.
    pub local_node: u64,
    /// The addresses of the live nodes with the role, by node number.
    pub nodes: BTreeMap<u64, Address>,
}

/// A function that returns the current members of a role.
pub type RoleMembersFn = Arc<dyn Fn() -> RoleMembers + Send + Sync>;

impl RoleMembers {
    /// Returns whether the local node owns `key`. It owns every key if the role has no members.
    pub fn owns(&self, key: &str) -> bool {
        self.remote_owner(key).is_none()
    }

    /// Returns the address of the owner of `key`, or `None` if the local node owns it.
    pub fn remote_owner(&self, key: &str) -> Option<&Address> {
        let weight = |(number, _): &(&u64, _)| xxh64(key.as_bytes(), **number);
        let (owner, address) = self.nodes.iter().max_by_key(weight)?;
        (*owner != self.local_node).then_some(address)
    }

    /// Returns the addresses of all members except the local node.
    pub fn others(&self) -> impl Iterator<Item = &Address> {
        let others = self.nodes.iter().filter(|(number, _)| **number != self.local_node);
        others.map(|(_, address)| address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_one_owner_and_only_keys_of_a_dead_node_move() {
        let members = |numbers: &[u64], local_node| RoleMembers {
            local_node,
            nodes: numbers.iter().map(|number| (*number, Address::Local)).collect(),
        };
        let owners = |numbers: &[u64], key: &str| -> Vec<u64> {
            numbers.iter().copied().filter(|node| members(numbers, *node).owns(key)).collect()
        };
        let keys: Vec<String> = (0..300).map(|i| format!("group {i}")).collect();
        let mut count = BTreeMap::new();
        for key in &keys {
            let before = owners(&[1, 2, 3], key);
            assert_eq!(before.len(), 1);
            *count.entry(before[0]).or_insert(0) += 1;
            if before[0] != 2 {
                assert_eq!(owners(&[1, 3], key), before, "a key of a live node must not move");
            }
        }
        assert!(count.values().all(|keys| (60..140).contains(keys)), "{count:?}");
    }
}
