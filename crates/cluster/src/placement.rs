//! Rendezvous hashing. All callers rank the candidates for a key in the same order, and removing a
//! candidate moves only its own keys.

use std::cmp::Reverse;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Returns the candidates in order of preference for `key`.
pub fn rendezvous<'a, C: AsRef<[u8]>>(key: &[u8], candidates: &'a [C]) -> Vec<&'a C> {
    let seed = xxh3_64_with_seed(key, 0);
    let mut scored: Vec<_> =
        candidates.iter().map(|c| (xxh3_64_with_seed(c.as_ref(), seed), c)).collect();
    scored.sort_unstable_by(|(a, c), (b, d)| b.cmp(a).then_with(|| c.as_ref().cmp(d.as_ref())));
    scored.into_iter().map(|(_, c)| c).collect()
}

/// Returns the partitions of a cluster with `count` partitions in a tenant's order of preference. A
/// tenant that uses `n` partitions uses the first `n`.
pub fn partition_order(tenant: &str, count: u32) -> Vec<u32> {
    first_partitions(tenant, count, count as usize)
}

/// Returns the first `len` partitions of [`partition_order`], without sorting the others.
pub(crate) fn first_partitions(tenant: &str, count: u32, len: usize) -> Vec<u32> {
    let mut ranks = partition_ranks(tenant, count);
    if len < ranks.len() {
        ranks.select_nth_unstable(len);
        ranks.truncate(len);
    }
    in_order(ranks)
}

/// Returns the prefix of [`partition_order`] that ends with `last`, without sorting the others.
/// Returns `None` if the cluster has no such partition.
pub(crate) fn partitions_until(tenant: &str, count: u32, last: u32) -> Option<Vec<u32>> {
    let mut ranks = partition_ranks(tenant, count);
    let last = *ranks.get(last as usize)?;
    ranks.retain(|rank| *rank <= last);
    Some(in_order(ranks))
}

/// The sort key of a partition in a tenant's order: its rendezvous score, and then its number.
type Rank = (Reverse<u64>, u32);

fn partition_ranks(tenant: &str, count: u32) -> Vec<Rank> {
    let seed = xxh3_64_with_seed(tenant.as_bytes(), 0);
    (0..count).map(|n| (Reverse(xxh3_64_with_seed(&n.to_be_bytes(), seed)), n)).collect()
}

fn in_order(mut ranks: Vec<Rank>) -> Vec<u32> {
    ranks.sort_unstable();
    ranks.into_iter().map(|(_, partition)| partition).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_order_and_its_prefixes_follow_rendezvous_hashing() {
        let names: Vec<[u8; 4]> = (0..300).map(u32::to_be_bytes).collect();
        let order: Vec<u32> =
            rendezvous(b"team", &names).into_iter().map(|n| u32::from_be_bytes(*n)).collect();
        assert_eq!(partition_order("team", 300), order);
        for len in [1, 2, 37, 299, 300] {
            assert_eq!(first_partitions("team", 300, len), order[..len]);
            assert_eq!(partitions_until("team", 300, order[len - 1]).unwrap(), order[..len]);
        }
    }

    #[test]
    fn removing_a_candidate_moves_only_its_own_keys() {
        let all = ["a", "b", "c", "d"];
        let keys: Vec<[u8; 4]> = (0u32..4000).map(u32::to_le_bytes).collect();
        let mut shares = [0usize; 4];
        for key in &keys {
            let first = rendezvous(key, &all)[0];
            shares[all.iter().position(|c| c == first).expect("the result is a candidate")] += 1;
            let fewer: Vec<&str> = all.iter().copied().filter(|c| *c != "d").collect();
            if *first != "d" {
                assert_eq!(rendezvous(key, &fewer)[0], first);
            }
        }
        assert!(shares.iter().all(|s| (800..1200).contains(s)), "uneven: {shares:?}");
    }
}
