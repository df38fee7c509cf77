//! Pagination of sorted strings, such as label names and values.
//!
//! Each source adds its strings to a [`PageBuilder`] in any order. The builder keeps the smallest
//! strings after a cursor, up to a count and size limit. Pages from several sources are merged by
//! the same rule. All omitted strings sort after the last string of a page, so that string is the
//! cursor for the next page.

use crate::ListInterner;

/// One page of sorted, unique strings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The strings in ascending order.
    pub values: Vec<String>,
    /// Whether more strings follow the last one.
    pub more: bool,
}

/// A builder that collects the smallest strings after a cursor, up to a count and size limit.
#[derive(Clone, Debug)]
pub struct PageBuilder {
    after: String,
    count: usize,
    bytes: usize,
    /// The candidates in any order. They exceed the limits by at most a factor of two.
    members: ListInterner<u8>,
    /// The smallest string that may have been omitted from the page. Strings equal to or greater
    /// than the cutoff are rejected.
    cutoff: Option<String>,
}

impl Default for PageBuilder {
    /// Returns a builder without limits, which accepts every non-empty string.
    fn default() -> Self {
        Self::new("", usize::MAX, usize::MAX)
    }
}

impl PageBuilder {
    /// Creates a builder for strings greater than `after`.
    ///
    /// The page holds at most `count` strings and about `bytes` bytes. A single string may exceed
    /// the size limit.
    pub fn new(after: &str, count: usize, bytes: usize) -> Self {
        let after = after.to_owned();
        Self { after, count, bytes, members: ListInterner::default(), cutoff: None }
    }

    /// Returns the cursor. All strings in the page are greater than it.
    pub fn after(&self) -> &str {
        &self.after
    }

    /// Adds a string if it belongs in the page.
    ///
    /// Returns `false` if the string is past the end of the page, in which case a caller with
    /// sorted input can stop.
    pub fn add(&mut self, string: &str) -> bool {
        self.add_bytes(string.as_bytes())
    }

    fn add_bytes(&mut self, string: &[u8]) -> bool {
        if self.cutoff.as_ref().is_some_and(|cutoff| string >= cutoff.as_bytes()) {
            return false;
        }
        if string <= self.after.as_bytes() {
            return true;
        }
        self.members.intern(string);
        // The first overflow sets the cutoff, which stops a caller with sorted input.
        let slack = if self.cutoff.is_some() { 2 } else { 1 };
        let (count, text) = (self.members.lists().len(), self.members.lists().items().len());
        if !self.fits(count.div_ceil(slack), text / slack) {
            let all = std::mem::take(&mut self.members).into_lists();
            for string in self.select(all.iter().collect()) {
                self.members.intern(string);
            }
        }
        true
    }

    /// Returns whether `count` strings with `text` bytes in total are within the limits.
    fn fits(&self, count: usize, text: usize) -> bool {
        count <= self.count && (count == 1 || text + count * size_of::<String>() <= self.bytes)
    }

    /// Returns the sorted candidates that belong in the page, and lowers the cutoff to the next candidate.
    fn select<'a>(&mut self, mut all: Vec<&'a [u8]>) -> Vec<&'a [u8]> {
        all.retain(|string| self.cutoff.as_ref().is_none_or(|cutoff| *string < cutoff.as_bytes()));
        // Most sources add sorted runs, which the stable sort only merges.
        all.sort();
        let mut text = 0;
        let overflows = |(count, string): (usize, &&[u8])| {
            text += string.len();
            !self.fits(count, text)
        };
        if let Some(len) = (1..).zip(&all).position(overflows) {
            self.cutoff = Some(to_string(all[len]));
            all.truncate(len);
        }
        all
    }

    /// Merges a page that a source returned for the same cursor.
    pub fn merge(&mut self, page: &Page) {
        if page.more {
            // The source may have omitted any string after its last one, so end the page there.
            let last = page.values.last().unwrap_or(&self.after);
            self.truncate_at(format!("{last}\0"));
        }
        for value in &page.values {
            if !self.add(value) {
                break;
            }
        }
    }

    /// Adds the strings of a builder that has the same cursor and limits, without sorting them.
    pub fn absorb(&mut self, mut other: Self) {
        if other.candidates().len() > self.candidates().len() {
            std::mem::swap(self, &mut other);
        }
        if let Some(cutoff) = other.cutoff.take() {
            self.truncate_at(cutoff);
        }
        other.candidates().for_each(|string| _ = self.add_bytes(string));
    }

    /// Returns the strings that may belong in the page, in any order.
    pub fn candidates(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.members.lists().iter()
    }

    fn truncate_at(&mut self, bound: String) {
        if self.cutoff.as_ref().is_none_or(|cutoff| bound < *cutoff) {
            self.cutoff = Some(bound);
        }
    }

    /// Returns the finished page.
    pub fn into_page(mut self) -> Page {
        let all = std::mem::take(&mut self.members).into_lists();
        let values = self.select(all.iter().collect()).into_iter().map(to_string).collect();
        Page { values, more: self.cutoff.is_some() }
    }
}

fn to_string(member: &[u8]) -> String {
    std::str::from_utf8(member).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use proptest::prelude::*;

    #[test]
    fn page_keeps_one_string_even_above_the_size_limit() {
        let mut page = PageBuilder::new("a", 5, 1);
        assert!(page.add("a") && page.add("c") && page.add("bbbb"));
        assert!(!page.add("c"));
        assert_eq!(page.into_page(), Page { values: vec!["bbbb".to_owned()], more: true });
    }

    proptest! {
        #[test]
        fn merged_pages_return_every_string_once(
            sources in proptest::collection::vec(
                proptest::collection::vec("[ab]{0,6}", 0..40), 1..4),
            count in 1_usize..9,
            bytes in 1_usize..300,
            absorbs in any::<bool>(),
        ) {
            let all: BTreeSet<&String> =
                sources.iter().flatten().filter(|s| !s.is_empty()).collect();
            let (mut collected, mut after) = (Vec::new(), String::new());
            loop {
                let mut page = PageBuilder::new(&after, count, bytes);
                for source in &sources {
                    let mut own = PageBuilder::new(&after, count, bytes);
                    for s in source {
                        own.add(s);
                    }
                    if absorbs { page.absorb(own) } else { page.merge(&own.into_page()) }
                }
                let page = page.into_page();
                prop_assert!(page.values.len() <= count);
                collected.extend(page.values);
                if !page.more {
                    break;
                }
                prop_assert!(collected.last().is_some_and(|last| *last > after), "cursor must advance");
                after = collected.last().cloned().unwrap_or_default();
            }
            prop_assert_eq!(collected.iter().collect::<Vec<_>>(), all.into_iter().collect::<Vec<_>>());
        }
    }
}
