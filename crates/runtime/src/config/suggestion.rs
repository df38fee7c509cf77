//! Suggestions for misspelled and misplaced configuration keys.
//!
//! Serde has no reflection, but a struct with `deny_unknown_fields` lists its fields when it
//! rejects a key. [`all_keys`] uses that to discover the whole schema, so the suggestions cannot
//! get out of sync with the configuration types.

use serde_json::{Value, json};

/// Minimum Jaro-Winkler similarity for a name to count as a likely misspelling.
const MIN_SIMILARITY: f64 = 0.7;
/// Amount subtracted from the similarity of a candidate key that is in a different section than the
/// unknown key.
const OTHER_SECTION_PENALTY: f64 = 0.1;
/// Minimum similarity for suggesting a key in a different section.
const MIN_OTHER_SECTION_SIMILARITY: f64 = 0.9;
/// A key that no configuration type accepts. Deserializing it makes serde list the valid keys.
const PROBE_KEY: &str = "?";

/// Returns the known name that `unknown` is most likely a misspelling of, if any is similar.
pub fn nearest<'a>(unknown: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let score = |k: &str| strsim::jaro_winkler(unknown, k);
    known.filter(|k| score(k) > MIN_SIMILARITY).max_by(|a, b| score(a).total_cmp(&score(b)))
}

/// Extracts the rejected key and the expected keys from serde's "unknown field" message.
pub(super) fn parse_unknown_field(message: &str) -> Option<(&str, Vec<&str>)> {
    let (_, rest) = message.split_once("unknown field `")?;
    let (unknown, rest) = rest.split_once('`')?;
    let (_, expected) = rest.split_once("expected ")?;
    let expected = expected.trim_start_matches("one of ").split([',', ' ']);
    let expected = expected.map(|key| key.trim_matches('`'));
    Some((unknown, expected.filter(|key| !["", "or"].contains(key)).collect()))
}

/// Joins a section path, which is empty at the top level, and a key.
pub(super) fn join(section: &str, key: &str) -> String {
    if section.is_empty() { key.to_owned() } else { format!("{section}.{key}") }
}

/// Returns the path of every key of a configuration type, in breadth-first order.
///
/// `error_for` deserializes a document into that type and returns the error message, if any. In
/// the returned paths, `[]` denotes a list element and `*` a map key.
pub(super) fn all_keys(error_for: &dyn Fn(Value) -> Option<String>) -> Vec<String> {
    let keys_in = |section: &str| -> Option<Vec<String>> {
        let message = error_for(document_with(&join(section, PROBE_KEY)))?;
        let (unknown, expected) = parse_unknown_field(&message)?;
        (unknown == PROBE_KEY).then(|| expected.iter().map(|key| join(section, key)).collect())
    };
    let mut keys = keys_in("").unwrap_or_default();
    let mut next = 0;
    while let Some(key) = keys.get(next) {
        // The value may be a struct, a list of structs or a map of structs.
        let children = ["", "[]", ".*"].iter().find_map(|shape| keys_in(&format!("{key}{shape}")));
        keys.extend(children.unwrap_or_default());
        next += 1;
    }
    keys
}

/// Builds a document that contains only the key at `path`.
fn document_with(path: &str) -> Value {
    path.rsplit('.').fold(Value::Null, |value, segment| match segment.strip_suffix("[]") {
        Some(key) => json!({ key: [value] }),
        None => json!({ segment: value }),
    })
}

/// Returns the paths in `keys` that the user most likely meant by writing `unknown` in `section`.
///
/// Keys with exactly that name take precedence over similar names. If several sections have such a
/// key, the result contains the keys closest to `section`.
pub(super) fn suggest<'a>(section: &str, unknown: &str, keys: &'a [String]) -> Vec<&'a str> {
    let split = |path: &'a str| path.rsplit_once('.').unwrap_or(("", path));
    let keys = || keys.iter().map(String::as_str);
    let with_name = |name: &str| -> Vec<&'a str> {
        let suffix = format!(".{name}");
        let shared_depth = |path: &str| {
            path.split('.').zip(section.split('.')).take_while(|(a, b)| a == b).count()
        };
        let mut paths: Vec<_> = keys().filter(|k| *k == name || k.ends_with(&suffix)).collect();
        let best = paths.iter().map(|path| shared_depth(path)).max();
        paths.retain(|path| Some(shared_depth(path)) == best);
        paths
    };
    let exact = with_name(unknown);
    if !exact.is_empty() {
        return exact;
    }
    let score = |path: &'a str| {
        let (parent, name) = split(path);
        let similarity = strsim::jaro_winkler(unknown, name);
        if parent == section {
            (similarity > MIN_SIMILARITY).then_some(similarity)
        } else {
            (similarity > MIN_OTHER_SECTION_SIMILARITY)
                .then_some(similarity - OTHER_SECTION_PENALTY)
        }
    };
    let scored = keys().filter_map(|path| Some((score(path)?, path)));
    match scored.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((_, path)) if split(path).0 == section => vec![path],
        Some((_, path)) => with_name(split(path).1),
        None => Vec::new(),
    }
}
