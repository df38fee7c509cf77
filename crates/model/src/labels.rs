//! Label sets: the sorted name-value pairs that identify a series.
//!
//! A label set is a single allocation in Prometheus' `stringlabels` encoding. Each string has a
//! length prefix: one byte for lengths below 255, otherwise the byte 255 and a three-byte
//! little-endian length. The encoding is canonical, so equal label sets have equal bytes. The
//! 64-bit hash used by `limit_ratio` and sharding matches Prometheus' hash.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The name of the label that holds the metric name.
pub const METRIC_NAME: &str = "__name__";

/// The names of the series that Prometheus and vmagent write about each scrape, even if it fails.
pub const SCRAPE_REPORTS: [&str; 5] = [
    "scrape_duration_seconds",
    "scrape_samples_post_metric_relabeling",
    "scrape_samples_scraped",
    "scrape_series_added",
    "up",
];

/// The maximum length of a label name or value, limited by the three-byte length prefix.
const MAX_STRING_LEN: usize = (1 << 24) - 1;

/// Returns whether a label describes the metric itself rather than its target. PromQL functions
/// that change the meaning of a value drop these labels.
pub fn is_metadata_label(name: &str) -> bool {
    matches!(name, METRIC_NAME | "__type__" | "__unit__")
}

/// A sorted, immutable label set.
///
/// * Names are unique, non-empty and sorted bytewise.
/// * Labels with empty values are dropped, because an empty label equals an absent one.
/// * Every string is valid UTF-8 and shorter than 16 MiB.
#[derive(Clone)]
pub struct Labels(Arc<[u8]>);

/// A hash map keyed by label set. Lookups also accept the bytes from [`Labels::as_bytes`].
pub type LabelMap<V> = HashMap<Labels, V, foldhash::fast::RandomState>;

/// A hash set of label sets.
pub type LabelSet = HashSet<Labels, foldhash::fast::RandomState>;

/// An error from building or decoding a label set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LabelsError {
    /// The encoding ends in the middle of a string.
    #[error("label set is truncated at byte {0}")]
    Truncated(usize),
    /// A name or value is not valid UTF-8.
    #[error("label set is not valid UTF-8 at byte {0}")]
    NotUtf8(usize),
    /// Two labels have the same name.
    #[error("label name {0:?} is used twice")]
    Duplicate(String),
    /// The names in the encoding are not sorted.
    #[error("label name {0:?} is out of order")]
    Unsorted(String),
    /// A label has an empty name.
    #[error("label name is empty (value {0:?})")]
    EmptyName(String),
    /// The encoding contains an empty value, which is not canonical.
    #[error("label {0:?} has an empty value")]
    EmptyValue(String),
    /// A name or value is 16 MiB or longer.
    #[error("label string of {0} bytes is longer than 16 MiB")]
    TooLong(usize),
}

/// A function that maps the stored labels of a series to the labels returned in query results.
pub type LabelRewriter = Arc<dyn Fn(&Labels) -> Labels + Send + Sync>;

impl Labels {
    /// Returns an empty label set.
    pub fn empty() -> Self {
        Self(Arc::from([]))
    }

    /// Builds a label set from name-value pairs in any order. Pairs with empty values are dropped.
    ///
    /// # Errors
    /// Fails on duplicate names, empty names and strings of 16 MiB or more.
    pub fn from_pairs<N: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (N, V)>,
    ) -> Result<Self, LabelsError> {
        let pairs: Vec<(N, V)> = pairs.into_iter().collect();
        let mut refs: Vec<(&str, &str)> =
            pairs.iter().map(|(n, v)| (n.as_ref(), v.as_ref())).collect();
        refs.sort_unstable();
        let mut previous = None;
        for (name, value) in &refs {
            if name.is_empty() {
                return Err(LabelsError::EmptyName((*value).to_owned()));
            }
            if previous == Some(name) {
                return Err(LabelsError::Duplicate((*name).to_owned()));
            }
            if let Some(long) = [name, value].into_iter().find(|s| s.len() > MAX_STRING_LEN) {
                return Err(LabelsError::TooLong(long.len()));
            }
            previous = Some(name);
        }
        Ok(Self::encode(refs.into_iter()))
    }

    /// Builds a label set from pairs that are known to be valid, such as those from another label
    /// set.
    ///
    /// The pairs must be sorted by name, without duplicates and without empty or oversized strings.
    pub fn from_sorted<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)> + Clone) -> Self {
        debug_assert!(pairs.clone().is_sorted_by(|a, b| a.0 < b.0), "pairs must be sorted by name");
        Self::encode(pairs)
    }

    /// Validates and copies the encoding produced by [`Labels::as_bytes`].
    ///
    /// # Errors
    /// Fails if the bytes are not the canonical encoding of a label set.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, LabelsError> {
        Self::validate(bytes).map(|()| Self::from_valid_bytes(bytes))
    }

    /// Copies bytes that are known to be a canonical encoding.
    pub(crate) fn from_valid_bytes(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// Checks that the bytes are the canonical encoding of a label set.
    pub(crate) fn validate(bytes: &[u8]) -> Result<(), LabelsError> {
        let (mut at, mut previous) = (0, &[][..]);
        // Most label sets are ASCII, including their length prefixes, so one check covers all strings.
        let is_ascii = bytes.is_ascii();
        let text = |string: &[u8]| String::from_utf8_lossy(string).into_owned();
        while at < bytes.len() {
            let name = take_checked(bytes, &mut at, is_ascii)?;
            let value = take_checked(bytes, &mut at, is_ascii)?;
            if name.is_empty() {
                return Err(LabelsError::EmptyName(text(value)));
            }
            if value.is_empty() {
                return Err(LabelsError::EmptyValue(text(name)));
            }
            match previous.iter().cmp(name) {
                Ordering::Less => previous = name,
                Ordering::Equal => return Err(LabelsError::Duplicate(text(name))),
                Ordering::Greater => return Err(LabelsError::Unsorted(text(name))),
            }
        }
        Ok(())
    }

    /// Returns the canonical encoding.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the name-value pairs, sorted by name.
    pub fn iter(&self) -> Iter<'_> {
        Iter { rest: &self.0 }
    }

    /// Like [`Self::iter`], but returns bytes. This is faster, because it validates no string.
    #[inline]
    pub fn byte_pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (name, after) = split(rest)?;
            let (value, after) = split(after)?;
            rest = after;
            Some((name, value))
        })
    }

    /// Returns the value of a label, or an empty string if it is absent.
    pub fn get(&self, name: &str) -> &str {
        let mut rest = &self.0[..];
        while let Some((n, after)) = split(rest) {
            let Some((value, after)) = split(after) else { break };
            match n.cmp(name.as_bytes()) {
                Ordering::Less => rest = after,
                Ordering::Equal => return std::str::from_utf8(value).unwrap_or_default(),
                Ordering::Greater => break,
            }
        }
        ""
    }

    /// Returns the metric name, or an empty string if it is absent.
    pub fn metric_name(&self) -> &str {
        self.get(METRIC_NAME)
    }

    /// Returns the number of labels.
    pub fn len(&self) -> usize {
        self.byte_pairs().count()
    }

    /// Returns whether the set has no labels.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the XXH64 hash of the encoding, which equals Prometheus' `Labels.Hash`.
    pub fn hash64(&self) -> u64 {
        xxhash_rust::xxh64::xxh64(&self.0, 0)
    }

    /// Returns the labels whose names satisfy `keep`.
    pub fn filter(&self, keep: impl FnMut(&str) -> bool) -> Self {
        let mut out = Vec::with_capacity(self.0.len());
        self.filter_into(keep, &mut out);
        Self(out.into())
    }

    /// Appends the encoding of the labels whose names satisfy `keep` to `out`.
    pub fn filter_into(&self, mut keep: impl FnMut(&str) -> bool, out: &mut Vec<u8>) {
        for (name, pair) in self.encoded_pairs() {
            if std::str::from_utf8(name).is_ok_and(&mut keep) {
                out.extend_from_slice(pair);
            }
        }
    }

    /// Returns the labels of both sets. For a name that both have, `other` provides the value.
    #[must_use]
    pub fn overlaid(&self, other: &Self) -> Self {
        let mut out = Vec::with_capacity(self.0.len() + other.0.len());
        let mut own = self.encoded_pairs().peekable();
        for (name, pair) in other.encoded_pairs() {
            while let Some((_, earlier)) = own.next_if(|(own, _)| *own < name) {
                out.extend_from_slice(earlier);
            }
            own.next_if(|(own, _)| *own == name);
            out.extend_from_slice(pair);
        }
        own.for_each(|(_, pair)| out.extend_from_slice(pair));
        Self(out.into())
    }

    /// Returns the name and the whole encoding of each pair.
    pub(crate) fn encoded_pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (name, after) = split(rest)?;
            let len = rest.len() - split(after)?.1.len();
            Some((name, rest.split_off(..len)?))
        })
    }

    /// Returns a builder initialized with the given labels.
    pub fn builder(&self) -> LabelsBuilder {
        LabelsBuilder { pairs: self.iter().map(|(n, v)| (n.to_owned(), v.to_owned())).collect() }
    }

    /// Returns the memory usage in bytes. Clones share this memory.
    pub fn memory(&self) -> usize {
        self.0.len() + 16
    }

    /// Returns whether a clone shares this label set's allocation.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    fn encode<'a>(sorted: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut out = Vec::with_capacity(512);
        for (name, value) in sorted.filter(|(_, v)| !v.is_empty()) {
            put(&mut out, name);
            put(&mut out, value);
        }
        Self(out.into())
    }
}

/// Appends a string with its length prefix.
pub(crate) fn put(out: &mut Vec<u8>, s: &str) {
    match u8::try_from(s.len()) {
        Ok(n) if n < 255 => out.push(n),
        _ => {
            out.push(255);
            out.extend_from_slice(&(s.len() as u32).to_le_bytes()[..3]);
        }
    }
    out.extend_from_slice(s.as_bytes());
}

/// Splits one length-prefixed string off the front. Returns `None` if `bytes` is too short.
#[inline]
pub(crate) fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&first, rest) = bytes.split_first()?;
    let (len, rest) = if first < 255 {
        (usize::from(first), rest)
    } else {
        let (n, rest) = rest.split_at_checked(3)?;
        (usize::from(n[0]) | usize::from(n[1]) << 8 | usize::from(n[2]) << 16, rest)
    };
    rest.split_at_checked(len)
}

#[inline]
fn take_checked<'a>(
    bytes: &'a [u8],
    at: &mut usize,
    is_ascii: bool,
) -> Result<&'a [u8], LabelsError> {
    let start = *at;
    let (s, rest) = split(&bytes[start..]).ok_or(LabelsError::Truncated(start))?;
    // The long length prefix is canonical only for strings of 255 bytes or more.
    if bytes[start] == 255 && s.len() < 255 {
        return Err(LabelsError::Truncated(start));
    }
    *at = bytes.len() - rest.len();
    if is_ascii || std::str::from_utf8(s).is_ok() {
        Ok(s)
    } else {
        Err(LabelsError::NotUtf8(start))
    }
}

/// An iterator over the name-value pairs of a label set, sorted by name.
pub struct Iter<'a> {
    rest: &'a [u8],
}

impl<'a> Iter<'a> {
    fn take(&mut self) -> Option<&'a str> {
        let (s, rest) = split(self.rest)?;
        self.rest = rest;
        std::str::from_utf8(s).ok()
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a str, &'a str);

    fn next(&mut self) -> Option<Self::Item> {
        Some((self.take()?, self.take()?))
    }
}

impl<'a> IntoIterator for &'a Labels {
    type Item = (&'a str, &'a str);
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl Eq for Labels {}

impl Hash for Labels {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

/// Allows map lookups by encoding. This is consistent with `Eq` and `Hash` because the encoding is
/// canonical.
impl Borrow<[u8]> for Labels {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

/// Orders label sets as Prometheus does: bytewise by the first differing pair, name before value. A
/// label set that is a prefix of another sorts first.
impl Ord for Labels {
    fn cmp(&self, other: &Self) -> Ordering {
        let (mut a, mut b) = (&self.0[..], &other.0[..]);
        // Label sets that sort next to each other share a long prefix. Find the prefix first, and
        // skip comparing the strings inside it.
        let lines = a.as_chunks::<16>().0.iter().zip(b.as_chunks::<16>().0);
        let common = 16 * lines.take_while(|(a, b)| a == b).count();
        loop {
            match (split(a), split(b)) {
                (Some((x, after_x)), Some((y, after_y))) => {
                    let at = self.0.len() - after_x.len();
                    if at > common {
                        match x.cmp(y) {
                            Ordering::Equal => {}
                            order => return order,
                        }
                    }
                    (a, b) = (after_x, after_y);
                }
                (x, y) => return x.is_some().cmp(&y.is_some()),
            }
        }
    }
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Default for Labels {
    fn default() -> Self {
        Self::empty()
    }
}

/// Formats like Prometheus' `Labels.String`: `{a="b", c="d"}`. Values are quoted as in Go. Names
/// are quoted unless they are valid legacy label names.
impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::promql::label_set(self.iter()))
    }
}

/// Serializes the bytes from [`Labels::as_bytes`].
impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.as_bytes())
    }
}

/// Validates the bytes with [`Labels::from_bytes`]. The format must support borrowed bytes.
impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_bytes(<&[u8]>::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Checks an entry of a list of replica labels. An entry that matches no label would silently leave
/// the series of an HA pair doubled.
///
/// # Errors
/// Returns a message that quotes `name` if it is evidently a list or a pattern.
pub fn check_replica_label(name: &str) -> Result<(), String> {
    match name.contains(|c: char| c.is_whitespace() || ",;|*".contains(c)) {
        true => Err(format!("{name:?} is not one label name; specify each exact name separately")),
        false => Ok(()),
    }
}

/// A builder for [`Labels`]. Setting an empty value removes the label.
#[derive(Clone, Debug, Default)]
pub struct LabelsBuilder {
    pairs: std::collections::BTreeMap<String, String>,
}

impl LabelsBuilder {
    /// Sets a label, or removes it when the value is empty. A string of 16 MiB or more is truncated
    /// to the longest length that a label set can encode.
    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        let [name, value] = [name, value].map(|s| &s[..s.floor_char_boundary(MAX_STRING_LEN)]);
        if value.is_empty() {
            self.pairs.remove(name);
        } else {
            self.pairs.insert(name.to_owned(), value.to_owned());
        }
        self
    }

    /// Removes a label.
    pub fn remove(&mut self, name: &str) -> &mut Self {
        self.pairs.remove(name);
        self
    }

    /// Returns the value of a label, or an empty string if it is absent.
    pub fn get(&self, name: &str) -> &str {
        self.pairs.get(name).map_or("", String::as_str)
    }

    /// Builds the label set. A label with an empty name is dropped.
    pub fn build(&self) -> Labels {
        let pairs = self.pairs.iter().map(|(n, v)| (n.as_str(), v.as_str()));
        Labels::encode(pairs.filter(|(n, _)| !n.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        Labels::from_pairs(pairs.iter().copied()).expect("valid labels")
    }

    #[test]
    fn builder_keeps_the_encoding_valid_for_oversized_values() {
        let built = labels(&[("b", "2")]).builder().set("a", &"é".repeat(1 << 23)).build();
        assert_eq!((built.get("a").len(), built.get("b")), (MAX_STRING_LEN - 1, "2"));
    }

    #[test]
    fn from_pairs_sorts_validates_and_drops_empty_values() {
        let l = labels(&[("b", "2"), ("a", "1"), ("c", "")]);
        assert_eq!(l.to_string(), r#"{a="1", b="2"}"#);
        assert_eq!(l.get("b"), "2");
        assert_eq!(l.get("c"), "");
        assert!(Labels::from_pairs([("a", "1"), ("a", "2")]).is_err());
        assert!(Labels::from_pairs([("", "1")]).is_err());
    }

    #[test]
    fn ordering_matches_prometheus() {
        let order = [
            labels(&[]),
            labels(&[("a", "1")]),
            labels(&[("a", "1"), ("b", "1")]),
            labels(&[("a", "10")]),
            labels(&[("a", "2")]),
            labels(&[("aa", "1")]),
            labels(&[("b", "0")]),
        ];
        assert!(order.is_sorted());
    }

    proptest! {
        #[test]
        fn encoding_round_trips(pairs in proptest::collection::btree_map(".{1,6}", ".{0,300}", 0..6)) {
            let l = Labels::from_pairs(pairs.iter()).expect("unique names");
            prop_assert_eq!(Labels::from_bytes(l.as_bytes()), Ok(l.clone()));
            prop_assert_eq!(l.builder().build(), l);
        }

        #[test]
        fn ordering_matches_pairwise_comparison(
            all in proptest::collection::vec(
                proptest::collection::btree_map("[ab]{1,9}", "[ab]{0,12}", 0..4), 0..12),
        ) {
            let mut all: Vec<Labels> =
                all.iter().map(|p| Labels::from_pairs(p.iter()).expect("unique names")).collect();
            all.sort();
            let pairs = |l: &Labels| l.iter().map(|(n, v)| (n.to_owned(), v.to_owned())).collect();
            let pairs: Vec<Vec<(String, String)>> = all.iter().map(pairs).collect();
            prop_assert!(pairs.is_sorted(), "{pairs:?}");
        }

        #[test]
        fn from_bytes_accepts_only_canonical_encodings(bytes in proptest::collection::vec(0u8..8, 0..40)) {
            if let Ok(l) = Labels::from_bytes(&bytes) {
                prop_assert_eq!(Labels::from_pairs(l.iter()), Ok(l));
            }
        }
    }
}
