//! Label filters, which prove that a block has no series for a selector without reading the block.
//!
//! The catalog entry holds a filter of bounded size. If some labels have too many values for it,
//! the block also has a filter file with all values. Filters have false positives but no false
//! negatives, and a missing or damaged filter excludes nothing.

pub(crate) mod bloom;
pub(crate) mod file;

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use varve_model::{MAX_PRUNING_MATCHERS, Matcher};

use self::bloom::LabelKeys;

/// The name of the file that holds the filter of all label values of a large block.
pub const FILTER_FILE: &str = "filter.bin";

/// The Bloom filter of label names and values in a catalog entry. Clones share the bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct LabelFilter(Arc<[u8]>);

impl LabelFilter {
    /// Returns the filter that `segment` encodes, or `None` if the segment is damaged.
    pub(crate) fn new(segment: Vec<u8>) -> Option<Self> {
        bloom::is_intact(&segment, 0).then(|| Self(segment.into()))
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    fn contains(&self, key: u64) -> bool {
        bloom::contains(&self.0, key)
    }
}

impl fmt::Debug for LabelFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LabelFilter({} bytes)", self.size())
    }
}

impl Serialize for LabelFilter {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&STANDARD.encode(&self.0))
    }
}

/// Deserializes a filter. A damaged filter is dropped, because its block is still readable.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    d: D,
) -> Result<Option<LabelFilter>, D::Error> {
    let text = Option::<String>::deserialize(d)?;
    Ok(text.and_then(|text| LabelFilter::new(STANDARD.decode(text).ok()?)))
}

/// The result of checking a selector against the filter in a catalog entry. The variants are
/// ordered by the amount of reading that they require.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FilterMatch {
    /// The block has no matching series.
    No,
    /// The filter lacks the values of a selected label. The filter file may exclude the block.
    Undecided,
    /// No filter can exclude the block.
    Possible,
}

/// The matchers of a selector, hashed once for lookups in the filters of many blocks.
pub struct FilterQuery(Vec<Condition>);

/// A matcher that only series with the label can satisfy.
struct Condition {
    included: u64,
    omitted: u64,
    /// The keys of all values that the matcher accepts, if they are known.
    values: Option<Vec<u64>>,
}

impl FilterQuery {
    /// Prepares the lookups for a selector. Matchers that accept the empty value are ignored,
    /// because they also select the series without the label.
    pub fn new(matchers: &[Matcher]) -> Self {
        let condition = |matcher: &Matcher| {
            let keys = LabelKeys::new(matcher.name());
            let values = matcher.set_matches();
            let values = values.map(|all| all.iter().map(|value| keys.value(value)).collect());
            Condition { included: keys.included(), omitted: keys.omitted(), values }
        };
        let required = matchers.iter().filter(|m| !m.matches_empty());
        Self(required.take(MAX_PRUNING_MATCHERS).map(condition).collect())
    }

    /// Checks the selector against the filter of a catalog entry, if the entry has one.
    pub fn check(&self, filter: Option<&LabelFilter>) -> FilterMatch {
        let mut result = FilterMatch::Possible;
        for Condition { included, omitted, values } in &self.0 {
            match filter.filter(|filter| !filter.contains(*omitted)) {
                Some(filter) => {
                    let has_any = |keys: &Vec<u64>| keys.iter().any(|key| filter.contains(*key));
                    if !(filter.contains(*included) && values.as_ref().is_none_or(has_any)) {
                        return FilterMatch::No;
                    }
                }
                None if values.is_some() => result = FilterMatch::Undecided,
                None => {}
            }
        }
        result
    }
}
