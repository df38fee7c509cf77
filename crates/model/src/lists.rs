//! Many short lists in one buffer, which is the layout of an Arrow list array.

use std::hash::{BuildHasher, Hash};
use std::hint::black_box;

use hashbrown::{DefaultHashBuilder, HashTable};

/// Number of lookups whose cache misses overlap.
const OVERLAPPING_LOOKUPS: usize = 32;

/// A growable sequence of lists that share one allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lists<T> {
    items: Vec<T>,
    /// The index in `items` after the last item of each list.
    ends: Vec<usize>,
}

impl<T> Default for Lists<T> {
    fn default() -> Self {
        Self::with_capacity(0, 0)
    }
}

impl<T> Lists<T> {
    /// Creates an empty sequence with space for `lists` lists that have `items` items in total.
    pub fn with_capacity(lists: usize, items: usize) -> Self {
        Self { items: Vec::with_capacity(items), ends: Vec::with_capacity(lists) }
    }

    /// Divides `items` into lists. Returns `None` unless the lengths add up to the number of items.
    pub fn from_lengths(items: Vec<T>, lengths: &[u32]) -> Option<Self> {
        let mut end = 0_usize;
        let advance = |length: &u32| {
            end = end.saturating_add(*length as usize);
            end
        };
        let ends = lengths.iter().map(advance).collect();
        (end == items.len()).then_some(Self { items, ends })
    }

    /// Returns the arguments of [`Self::from_lengths`].
    pub fn into_lengths(self) -> (Vec<T>, Vec<u32>) {
        let lengths = self.iter().map(|list| list.len() as u32).collect();
        (self.items, lengths)
    }

    /// Returns the number of lists.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns whether there are no lists.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns a list. Panics if `index` is out of bounds.
    #[inline]
    pub fn get(&self, index: usize) -> &[T] {
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.items[start..self.ends[index]]
    }

    /// Returns all lists in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[T]> + Clone {
        (0..self.len()).map(|index| self.get(index))
    }

    /// Returns the items of all lists.
    pub fn items(&self) -> &[T] {
        &self.items
    }

    /// Returns the items of all lists for modification.
    pub fn items_mut(&mut self) -> &mut [T] {
        &mut self.items
    }

    /// Adds an item to the list that the next call of [`Self::end_list`] completes.
    #[inline]
    pub fn push_item(&mut self, item: T) {
        self.items.push(item);
    }

    /// Completes a list and returns its index.
    #[inline]
    pub fn end_list(&mut self) -> u32 {
        self.ends.push(self.items.len());
        self.ends.len() as u32 - 1
    }

    /// Appends a list and returns its index.
    #[inline]
    pub fn push(&mut self, list: &[T]) -> u32
    where
        T: Copy,
    {
        self.push_with(|items| items.extend_from_slice(list))
    }

    /// Appends a list of the items that `append` adds to the buffer.
    #[inline]
    pub(crate) fn push_with(&mut self, append: impl FnOnce(&mut Vec<T>)) -> u32 {
        append(&mut self.items);
        self.end_list()
    }

    /// Frees unused capacity.
    pub fn shrink_to_fit(&mut self) {
        self.items.shrink_to_fit();
        self.ends.shrink_to_fit();
    }

    /// Returns the size of the lists in bytes, without unused capacity.
    pub fn memory(&self) -> usize {
        size_of_val(&*self.items) + size_of_val(&*self.ends)
    }
}

impl<T: Copy + Default> Lists<T> {
    /// Groups items by their list index, which must be less than `lists`. Preserves the order of the
    /// items in each list.
    pub fn grouped(lists: usize, indexed: impl Iterator<Item = (u32, T)> + Clone) -> Self {
        let mut ends = vec![0; lists];
        indexed.clone().for_each(|(list, _)| ends[list as usize] += 1);
        let mut total = 0;
        for end in &mut ends {
            total += std::mem::replace(end, total);
        }
        let mut items = vec![T::default(); total];
        indexed.for_each(|(list, item)| {
            items[ends[list as usize]] = item;
            ends[list as usize] += 1;
        });
        Self { items, ends }
    }
}

/// A set of lists that numbers them in the order of their first appearance.
#[derive(Clone, Debug, Default)]
pub struct ListInterner<T> {
    lists: Lists<T>,
    /// The upper half of the hash of each list, and its index.
    index: HashTable<(u32, u32)>,
    hasher: DefaultHashBuilder,
}

impl<T: Copy + Eq + Hash> ListInterner<T> {
    /// Creates an empty set with space in its index for `lists` lists.
    pub fn with_capacity(lists: usize) -> Self {
        Self {
            lists: Lists::with_capacity(lists, 0),
            index: HashTable::with_capacity(lists),
            hasher: DefaultHashBuilder::default(),
        }
    }

    /// Returns the index of `list`, which is added if it is new.
    #[inline]
    pub fn intern(&mut self, list: &[T]) -> u32 {
        self.intern_hashed(list, self.hash(list))
    }

    /// Calls [`Self::intern`] with each list, and returns the indexes.
    ///
    /// A lookup in a large set waits for memory three times. This method lets the waits of several
    /// lookups overlap.
    pub fn intern_all(&mut self, all: &[&[T]]) -> Vec<u32> {
        let mut indexes = Vec::with_capacity(all.len());
        for group in all.chunks(OVERLAPPING_LOOKUPS) {
            let halves: [u32; OVERLAPPING_LOOKUPS] =
                std::array::from_fn(|i| group.get(i).map_or(0, |list| self.hash(list)));
            let candidates = halves.map(|half| self.index.find(widen(half), |_| true));
            for (_, index) in candidates.into_iter().flatten() {
                let list = self.lists.get(*index as usize);
                black_box((list.first().copied(), list.last().copied()));
            }
            indexes.extend(
                group.iter().zip(halves).map(|(list, half)| self.intern_hashed(list, half)),
            );
        }
        indexes
    }

    /// Returns the upper half of a list's hash.
    #[inline]
    fn hash(&self, list: &[T]) -> u32 {
        (self.hasher.hash_one(list) >> 32) as u32
    }

    #[inline]
    fn intern_hashed(&mut self, list: &[T], half: u32) -> u32 {
        let Self { lists, index, .. } = self;
        let is_equal = |entry: &(u32, u32)| entry.0 == half && lists.get(entry.1 as usize) == list;
        let entry = index.entry(widen(half), is_equal, |entry| widen(entry.0));
        entry.or_insert_with(|| (half, lists.push(list))).get().1
    }

    /// Returns whether the set has `list`.
    pub fn contains(&self, list: &[T]) -> bool {
        let half = self.hash(list);
        self.index.find(widen(half), |entry| self.lists.get(entry.1 as usize) == list).is_some()
    }

    /// Returns the distinct lists.
    pub fn lists(&self) -> &Lists<T> {
        &self.lists
    }

    /// Returns the distinct lists and frees the index.
    pub fn into_lists(self) -> Lists<T> {
        self.lists
    }
}

/// Returns the table hash for half of a list's hash. The table uses both its low and its high bits.
#[inline]
fn widen(half: u32) -> u64 {
    u64::from(half) << 32 | u64::from(half)
}
