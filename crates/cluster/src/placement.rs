//! Rendezvous hashing. All callers rank the candidates for a key in the same order, and removing a
//! candidate moves only its own keys.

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
    let names: Vec<[u8; 4]> = (0..count).map(u32::to_be_bytes).collect();
    rendezvous(tenant.as_bytes(), &names).into_iter().map(|n| u32::from_be_bytes(*n)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
