//! Numbers distinct strings and counts their uses.
//!
//! A block can have millions of label values, so all strings share one buffer.

use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use hashbrown::HashTable;

/// A set of strings, numbered in the order of their first use.
#[derive(Default)]
pub(super) struct Interner {
    text: String,
    entries: Vec<Entry>,
    ids: HashTable<u32>,
    hasher: RandomState,
}

struct Entry {
    /// The end of the string in `Interner::text`. The string starts at the previous entry's end.
    end: usize,
    uses: u64,
}

impl Interner {
    /// Counts one use of a UTF-8 string, and returns the string's ID.
    pub(super) fn add(&mut self, string: &[u8]) -> u32 {
        let Self { text, entries, ids, hasher } = self;
        let hash = hasher.hash_one(string);
        if let Some(&id) = ids.find(hash, |id| get(text, entries, *id).as_bytes() == string) {
            entries[id as usize].uses += 1;
            return id;
        }
        let id = entries.len() as u32;
        text.push_str(&String::from_utf8_lossy(string));
        entries.push(Entry { end: text.len(), uses: 1 });
        ids.insert_unique(hash, id, |id| hasher.hash_one(get(text, entries, *id).as_bytes()));
        id
    }

    /// Returns all IDs in ascending order.
    pub(super) fn ids(&self) -> std::ops::Range<u32> {
        0..self.entries.len() as u32
    }

    /// Returns all IDs in the order of their strings.
    pub(super) fn sorted_ids(&self) -> Vec<u32> {
        let mut ids: Vec<u32> = self.ids().collect();
        ids.sort_unstable_by_key(|id| self.get(*id));
        ids
    }

    /// Returns all strings in the order of their IDs.
    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.ids().map(|id| self.get(id))
    }

    pub(super) fn get(&self, id: u32) -> &str {
        get(&self.text, &self.entries, id)
    }

    pub(super) fn uses(&self, id: u32) -> u64 {
        self.entries[id as usize].uses
    }
}

fn get<'a>(text: &'a str, entries: &[Entry], id: u32) -> &'a str {
    let start = id.checked_sub(1).map_or(0, |previous| entries[previous as usize].end);
    &text[start..entries[id as usize].end]
}
