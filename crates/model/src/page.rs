//! Pagination of sorted strings, such as label names and values.
//!
//! Each source adds its strings to a [`PageBuilder`] in any order. The builder keeps the smallest
//! strings after a cursor, up to a count and size limit. Pages from several sources are merged by
//! the same rule. All omitted strings sort after the last string of a page, so that string is the
//! cursor for the next page.

use std::collections::BTreeSet;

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
    members: BTreeSet<String>,
    /// Sorted strings that are greater than all `members`. Most sources are already sorted, so this
    /// avoids tree insertions.
    tail: Vec<String>,
    size: usize,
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
        Self {
            after,
            count,
            bytes,
            members: BTreeSet::new(),
            tail: Vec::new(),
            size: 0,
            cutoff: None,
        }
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
        if self.cutoff.as_deref().is_some_and(|cutoff| string >= cutoff) {
            return false;
        }
        if string <= &*self.after {
            return true;
        }
        let last = self.tail.last().or_else(|| self.members.last());
        if last.is_none_or(|last| string > last.as_str()) {
            self.tail.push(string.to_owned());
        } else {
            self.members.extend(self.tail.drain(..));
            if self.members.contains(string) {
                return true;
            }
            self.members.insert(string.to_owned());
        }
        self.size += memory(string);
        while self.len() > self.count || (self.size > self.bytes && self.len() > 1) {
            let Some(last) = self.tail.pop().or_else(|| self.members.pop_last()) else { break };
            self.size -= memory(&last);
            self.cutoff = Some(last);
        }
        true
    }

    fn len(&self) -> usize {
        self.members.len() + self.tail.len()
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

    fn truncate_at(&mut self, bound: String) {
        if self.cutoff.as_ref().is_none_or(|cutoff| bound < *cutoff) {
            self.members.extend(self.tail.drain(..));
            let beyond = self.members.split_off(&bound);
            self.size -= beyond.iter().map(|string| memory(string)).sum::<usize>();
            self.cutoff = Some(bound);
        }
    }

    /// Returns the finished page.
    pub fn into_page(self) -> Page {
        let values = self.members.into_iter().chain(self.tail).collect();
        Page { values, more: self.cutoff.is_some() }
    }
}

/// Returns the number of bytes that a string counts toward the size limit.
fn memory(string: &str) -> usize {
    string.len() + size_of::<String>()
}

#[cfg(test)]
mod tests {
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
                    page.merge(&own.into_page());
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
