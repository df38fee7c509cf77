//! The representation of a deletion in a manifest.

use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_model::{Deletion, MatchOp, Matcher, TimeRange};
use varve_runtime::block_in_place;

/// An active deletion: some blocks may still hold its samples.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "StoredDeletion", into = "StoredDeletion")]
pub struct ListedDeletion {
    /// The deletion's ID, which is also the name of its record in the bucket.
    pub id: Ulid,
    /// The samples to delete.
    pub deletion: Deletion,
}

/// The JSON form of a deletion.
#[derive(Serialize, Deserialize)]
struct StoredDeletion {
    name: String,
    start: i64,
    end: i64,
    version: u64,
    selectors: Vec<Vec<StoredMatcher>>,
}

/// A matcher as label name, PromQL operator, and value or pattern.
type StoredMatcher = (String, String, String);

impl From<ListedDeletion> for StoredDeletion {
    fn from(listed: ListedDeletion) -> Self {
        let Deletion { version, selectors, range } = listed.deletion;
        let matcher =
            |m: &Matcher| (m.name().to_owned(), m.op().as_str().to_owned(), m.value().to_owned());
        Self {
            name: listed.id.to_string(),
            start: range.start,
            end: range.end,
            version,
            selectors: selectors.iter().map(|all| all.iter().map(matcher).collect()).collect(),
        }
    }
}

impl TryFrom<StoredDeletion> for ListedDeletion {
    type Error = String;

    fn try_from(stored: StoredDeletion) -> Result<Self, String> {
        let StoredDeletion { name, start, end, version, selectors } = stored;
        let id =
            Ulid::from_string(&name).map_err(|e| format!("invalid deletion ID {name:?}: {e}"))?;
        let matcher = |(label, op, value): StoredMatcher| {
            let known = MatchOp::parse(&op)
                .ok_or_else(|| format!("deletion {name}: unknown operator {op:?}"))?;
            let compile = || Matcher::new(known, &label, &value);
            // A manifest can have many patterns, and a short pattern can take long to compile.
            let is_regex = matches!(known, MatchOp::Regex | MatchOp::NotRegex);
            let compiled = if is_regex { block_in_place(compile) } else { compile() };
            compiled.map_err(|e| format!("invalid matcher in deletion {name}: {e}"))
        };
        let selector = |all: Vec<StoredMatcher>| all.into_iter().map(matcher).collect();
        let selectors = selectors.into_iter().map(selector).collect::<Result<_, String>>()?;
        let deletion = Deletion { version, selectors, range: TimeRange::new(start, end) };
        Ok(Self { id, deletion })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn compilation_of_patterns_occupies_no_worker() {
        let (name, selectors) = (Ulid::nil().to_string(), [[("a", "=~", "a+b")]]);
        let stored =
            json!({"name": name, "start": 0, "end": 1, "version": 1, "selectors": selectors});
        varve_testkit::assert_frees_worker(move || {
            ListedDeletion::deserialize(&stored).unwrap();
        });
    }
}
