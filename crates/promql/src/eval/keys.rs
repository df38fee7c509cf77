//! Numbers the keys of aggregation groups and joins. A key is a subset of a series' labels.

use std::sync::Arc;

use varve_model::{LabelMap, Labels, ListInterner, is_metadata_label};

use crate::plan::KeyNames;
use crate::source::{Rank, SeriesLabels};

/// The distinct keys found so far, numbered in the order of their first series.
pub(super) struct Keys<'a> {
    names: KeyNames<'a>,
    texts: KeyTexts,
    /// The keys of each select, as lists of pair IDs.
    coded: Vec<CodedKeys>,
    text_buffer: Vec<u8>,
    id_buffer: Vec<u32>,
}

#[derive(Default)]
struct KeyTexts {
    numbers: LabelMap<usize>,
    all: Vec<Labels>,
}

impl KeyTexts {
    fn number(&mut self, key: Labels) -> usize {
        *self.numbers.entry(key).or_insert_with_key(|key| {
            self.all.push(key.clone());
            self.all.len() - 1
        })
    }
}

/// The keys of the label sets that are like `first`.
struct CodedKeys {
    first: SeriesLabels,
    /// Whether each pair belongs to the key.
    mask: Vec<bool>,
    lists: ListInterner<u32>,
    /// For each list, the added labels of its latest series, and the resulting key number.
    numbers: Vec<(Option<Arc<Labels>>, usize)>,
}

impl<'a> Keys<'a> {
    pub(super) fn new(names: KeyNames<'a>) -> Self {
        let (texts, coded, text_buffer, id_buffer) = Default::default();
        Self { names, texts, coded, text_buffer, id_buffer }
    }

    /// Returns the number of a series' key. A new key gets the next unused number.
    #[inline]
    pub(super) fn of(&mut self, labels: &SeriesLabels) -> usize {
        if self.names.keeps_listed && self.names.listed.is_empty() && !self.texts.all.is_empty() {
            return 0;
        }
        match labels.parts() {
            Some((rank, added)) => self.of_rank(rank, added),
            None => self.of_text(labels),
        }
    }

    pub(super) fn of_text(&mut self, labels: &Labels) -> usize {
        let is_key = |name: &str| self.names.contains(name);
        self.text_buffer.clear();
        labels.filter_into(is_key, &mut self.text_buffer);
        let known = self.texts.numbers.get(self.text_buffer.as_slice()).copied();
        known.unwrap_or_else(|| self.texts.number(labels.filter(is_key)))
    }

    fn of_rank(&mut self, set: Rank<'_>, added: Option<&Arc<Labels>>) -> usize {
        let at =
            self.coded.iter().rposition(|keys| set.is_like(&keys.first)).unwrap_or_else(|| {
                let is_key = |name: &str| {
                    self.names.contains(name) && (set.has_name || !is_metadata_label(name))
                };
                let (mask, (lists, numbers)) =
                    (set.all.ranked.pair_mask(is_key), Default::default());
                self.coded.push(CodedKeys { first: set.labels(), mask, lists, numbers });
                self.coded.len() - 1
            });
        let (CodedKeys { mask, lists, numbers, .. }, table) =
            (&mut self.coded[at], set.all.ranked.table());
        self.id_buffer.clear();
        self.id_buffer
            .extend(table.sets().get(set.rank as usize).iter().filter(|id| mask[**id as usize]));
        let list = lists.intern(&self.id_buffer) as usize;
        if let Some((_, number)) = numbers.get(list).filter(|(known, _)| known.as_ref() == added) {
            return *number;
        }
        let own = table.filter(set.rank, |id| mask[id as usize]);
        let key = added
            .iter()
            .fold(own, |own, added| own.overlaid(&added.filter(|name| self.names.contains(name))));
        let number = self.texts.number(key);
        numbers.resize(lists.lists().len(), (None, 0));
        numbers[list] = (added.cloned(), number);
        number
    }

    /// Returns the labels of a key.
    pub(super) fn labels(&self, number: usize) -> &Labels {
        &self.texts.all[number]
    }
}
