//! An interning pool for cached label sets. Consecutive blocks of a tenant mostly contain the same
//! series, so their readers share one copy.

use std::sync::{Mutex, PoisonError};

use varve_model::{LabelSet, Labels};

/// The minimum pool size at which unused label sets are purged automatically.
const MIN_SETS: usize = 1 << 12;

/// A pool of label sets shared by several block readers.
#[derive(Debug, Default)]
pub struct LabelPool(Mutex<Sets>);

#[derive(Debug, Default)]
struct Sets {
    all: LabelSet,
    /// The memory usage of all label sets in bytes.
    memory: usize,
    /// The pool size that triggers the next purge.
    limit: usize,
}

impl LabelPool {
    /// Returns the pooled label set equal to `labels`, adding it if necessary.
    pub(super) fn intern(&self, labels: Labels) -> Labels {
        let mut sets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pooled) = sets.all.get(&labels) {
            return pooled.clone();
        }
        if sets.all.len() >= sets.limit.max(MIN_SETS) {
            sets.purge();
            sets.limit = 2 * sets.all.len();
        }
        sets.memory += size_of_set(&labels);
        sets.all.insert(labels.clone());
        labels
    }

    /// Drops the label sets that are no longer referenced outside the pool.
    pub fn purge(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).purge();
    }

    /// Returns the memory usage of the pool in bytes.
    pub fn memory(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).memory
    }
}

impl Sets {
    fn purge(&mut self) {
        let memory = &mut self.memory;
        self.all.retain(|labels| {
            let held = labels.is_shared();
            if !held {
                *memory -= size_of_set(labels);
            }
            held
        });
    }
}

/// Returns the memory usage of a label set, including its hash table slot.
fn size_of_set(labels: &Labels) -> usize {
    labels.memory() + 2 * size_of::<Labels>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_interns_equal_sets_and_purges_unused_ones() {
        let pool = LabelPool::default();
        let set = |i: usize| Labels::from_pairs([("a", i.to_string())]).expect("valid");
        let held = pool.intern(set(0));
        assert_eq!(pool.intern(set(0)).as_bytes().as_ptr(), held.as_bytes().as_ptr());
        let one = pool.memory();
        assert!(one > 0);
        for i in 0..3 * MIN_SETS {
            pool.intern(set(i));
        }
        assert!(pool.memory() <= (MIN_SETS + 1) * 2 * one, "{}", pool.memory());
        pool.purge();
        assert_eq!(pool.memory(), one);
        drop(held);
        pool.purge();
        assert_eq!(pool.memory(), 0);
    }
}
