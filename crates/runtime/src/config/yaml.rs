//! Strict YAML parsing. Unknown keys are rejected with a suggestion, so that a typo never silently
//! leaves a setting at its default.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::document::{Document, ParseFailure, deserialize};
use super::suggestion::{all_keys, join, nearest, parse_unknown_field, suggest};
use super::tracking::{KeyPath, Tracker};
use super::{DeprecatedKey, Variables};

/// Maximum number of keys suggested for an unknown key.
const MAX_SUGGESTIONS: usize = 4;

/// An error in a configuration document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// A parsed settings file.
#[derive(Debug, Default)]
pub struct Settings<T> {
    /// The settings.
    pub value: T,
    /// One message for each deprecated key in the file, naming the key and its replacement.
    pub warnings: Vec<String>,
}

/// A callback that deserializes a document.
///
/// The deserializer is type-erased so that it is compiled once instead of once per configuration
/// type.
pub(super) type Consumer<'a> =
    &'a mut dyn FnMut(&mut dyn erased_serde::Deserializer<'_>) -> erased_serde::Result<()>;

/// Parses a YAML document. An empty document yields the default value.
///
/// Scalars such as `yes` and `1.10` keep their text unless the target is a boolean or a number.
///
/// Structs must have `#[serde(deny_unknown_fields)]`. Use [`parse_settings`] for Varve's own
/// settings files.
///
/// # Errors
/// Fails if the document is invalid or is followed by another document. The message includes the
/// line and, for an unknown key, the most similar key in the same section.
pub fn parse<T: DeserializeOwned + Default>(yaml: &str) -> Result<T, ConfigError> {
    let result = single_document(yaml).and_then(|document| to_value(&document));
    result.map_err(|failure| describe(failure, yaml.as_bytes()))
}

/// Parses the first document like [`parse`]. Also returns whether further content was ignored.
/// The input is UTF-8, or UTF-16 with a byte order mark.
///
/// # Errors
/// Fails if the first document is invalid.
pub fn parse_first_document<T: DeserializeOwned + Default>(
    yaml: impl AsRef<[u8]>,
) -> Result<(T, bool), ConfigError> {
    let describe = |failure| describe(failure, yaml.as_ref());
    let document = Document::parse(yaml.as_ref()).map_err(describe)?;
    Ok((to_value(&document).map_err(describe)?, document.trailing_content.is_some()))
}

/// Parses a settings file like [`parse`], and also accepts the keys in `deprecated_keys`.
///
/// # Errors
/// Fails if the document is invalid, or if it sets both a deprecated key and its replacement. The
/// message includes the full path of the offending key. For a misspelled or misplaced key, it
/// also includes the full path of the key that was probably meant.
pub fn parse_settings<T: DeserializeOwned + Default>(
    yaml: &str,
    deprecated_keys: &[DeprecatedKey],
) -> Result<Settings<T>, ConfigError> {
    parse_expanded_settings(yaml, deprecated_keys, &mut Variables::default())
}

/// Parses a settings file like [`parse_settings`], after expanding `variables` in its values.
///
/// # Errors
/// Also fails if a variable is not set, or if an empty variable without a default is the whole value
/// of an `Option`. The message never contains the value of a variable.
pub fn parse_expanded_settings<T: DeserializeOwned + Default>(
    yaml: &str,
    deprecated_keys: &[DeprecatedKey],
    variables: &mut Variables,
) -> Result<Settings<T>, ConfigError> {
    let error_for = |document: Value| {
        let mut deserializer = <dyn erased_serde::Deserializer<'_>>::erase(document);
        erased_serde::deserialize::<T>(&mut deserializer).err().map(|e| e.to_string())
    };
    let mut config = None;
    let warnings =
        read_settings(yaml, deprecated_keys, variables, &error_for, &mut |deserializer| {
            config = Some(erased_serde::deserialize(deserializer)?);
            Ok(())
        })?;
    Ok(Settings { value: config.unwrap_or_default(), warnings })
}

/// Serializes a configuration as YAML.
///
/// # Errors
/// Fails if a value cannot be represented in YAML, which indicates a bug in its type.
pub fn to_yaml<T: Serialize>(config: &T) -> Result<String, ConfigError> {
    let config: &dyn erased_serde::Serialize = config;
    let yaml = match serde_saphyr::to_string(&config) {
        // Parsers that descend from libyaml reject a block scalar that starts with a tab.
        Ok(yaml) if yaml.contains('\t') => {
            let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
            serde_saphyr::to_string_with_options(&config, options)
        }
        result => result,
    };
    yaml.map_err(|e| ConfigError(e.to_string()))
}

fn single_document(yaml: &str) -> Result<Document, ParseFailure> {
    let document = Document::parse(yaml.as_bytes())?;
    let cause = "expected a single YAML document, but found more content";
    document.trailing_content.map_or(Ok(document), |at| Err(ParseFailure::new(cause, at)))
}

fn to_value<T: DeserializeOwned + Default>(document: &Document) -> Result<T, ParseFailure> {
    let mut value = None;
    deserialize(document, &mut |deserializer| {
        value = Some(erased_serde::deserialize(deserializer)?);
        Ok(())
    })?;
    Ok(value.unwrap_or_default())
}

/// Formats a failure. For an unknown key, suggests the most similar key in the same section.
fn describe(failure: ParseFailure, input: &[u8]) -> ConfigError {
    let (location, spaces, cause) = (failure.location(), failure.space_hint(input), failure.cause);
    let unknown = parse_unknown_field(&cause);
    let similar = unknown.and_then(|(key, expected)| nearest(key, expected.into_iter()));
    let hint = similar.map(|key| format!(" (did you mean `{key}`?)")).unwrap_or_default();
    ConfigError(format!("{cause}{location}{hint}{spaces}"))
}

/// Implements [`parse_settings`] without being generic. Returns the deprecation warnings.
fn read_settings(
    yaml: &str,
    deprecated_keys: &[DeprecatedKey],
    variables: &mut Variables,
    error_for: &dyn Fn(Value) -> Option<String>,
    consume: Consumer<'_>,
) -> Result<Vec<String>, ConfigError> {
    let tracker = Tracker::new(deprecated_keys);
    let describe = |failure| describe(failure, yaml.as_bytes());
    let mut document = single_document(yaml).map_err(describe)?;
    variables.expand_document(&mut document).map_err(describe)?;
    let result = deserialize(&document, &mut |deserializer| {
        let tracked = tracker.track(deserializer, KeyPath::default());
        consume(&mut <dyn erased_serde::Deserializer<'_>>::erase(tracked))
    });
    let Err(failure) = result else {
        return Ok(tracker.warnings.take());
    };
    let spaces = failure.space_hint(yaml.as_bytes());
    let (location, cause) = (failure.location(), failure.cause);
    let path = tracker.failed_at.take().unwrap_or_default();
    let message = match parse_unknown_field(&cause) {
        Some((key, expected)) => {
            let hint = unknown_key_hint(&path, key, &expected, &all_keys(error_for));
            format!("unknown key `{}`{location} ({hint})", join(&path.concrete, key))
        }
        None if path.concrete.is_empty() => format!("{}{location}", variables.redact(&cause)),
        None => format!("{}: {}{location}", path.concrete, variables.redact(&cause)),
    };
    Err(ConfigError(message + &spaces))
}

/// Suggests replacements for the unknown `key` in `section`. If no key of the schema is similar,
/// lists the keys that the section accepts.
fn unknown_key_hint(section: &KeyPath, key: &str, expected: &[&str], schema: &[String]) -> String {
    let suggestions = suggest(&section.pattern, key, schema);
    if suggestions.is_empty() {
        return format!("expected one of: {}", expected.join(", "));
    }
    let quoted = suggestions.iter().take(MAX_SUGGESTIONS).map(|path| {
        // Show the user's own list indexes and map keys instead of `[]` and `*`.
        match path.strip_prefix(&section.pattern).filter(|rest| rest.starts_with('.')) {
            Some(rest) => format!("`{}{rest}`", section.concrete),
            None => format!("`{path}`"),
        }
    });
    let nesting = if key.contains('.') { " Write a dotted path as nested keys." } else { "" };
    format!("did you mean {}?{nesting}", quoted.collect::<Vec<_>>().join(" or "))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;
    use crate::config::{ByteSize, HumanDuration};

    #[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
    #[serde(deny_unknown_fields, default)]
    struct Store {
        seal_interval: HumanDuration,
        cache_size: ByteSize,
        zone: String,
    }

    #[derive(Debug, Default, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Tenant {
        retention: Option<HumanDuration>,
        status: Option<u16>,
    }

    #[derive(Debug, Default, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Peer {
        url: String,
    }

    #[derive(Debug, Default, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Root {
        store: Store,
        tenants: BTreeMap<String, Tenant>,
        federation: Vec<Peer>,
    }

    fn settings(yaml: &str) -> Result<Settings<Root>, ConfigError> {
        let key = |section, old, new| DeprecatedKey { section, old, new };
        let deprecated = [
            key("store", "seal", "seal_interval"),
            key("tenants.*", "code", "status"),
            key("federation[]", "address", "url"),
        ];
        parse_settings(yaml, &deprecated)
    }

    #[test]
    fn known_keys_round_trip() {
        let store: Store = parse("seal_interval: 10m\ncache_size: 64MiB\n").expect("valid");
        assert_eq!(store.cache_size, ByteSize(64 << 20));
        let yaml = to_yaml(&store).expect("serializable");
        assert_eq!(parse::<Store>(&yaml).expect("valid"), store);
        assert_eq!(parse::<Store>("# nothing\n").expect("valid"), Store::default());
    }

    #[test]
    fn unknown_key_error_suggests_the_most_similar_key() {
        let error = parse::<Store>("seal_intervall: 10m\n").expect_err("unknown key").to_string();
        assert!(error.contains("did you mean `seal_interval`?"), "{error}");
        assert_eq!(error.matches("at line").count(), 1, "{error}");
        let error = parse::<Store>("at: 10m\n").expect_err("unknown key").to_string();
        assert!(!error.contains("did you mean"), "{error}");
        let error = parse::<Store>("cache_size: lots\n").expect_err("not a size").to_string();
        assert!(error.contains("lots"), "{error}");
    }

    #[test]
    fn settings_errors_contain_full_paths() {
        for (yaml, offending, expected) in [
            ("store: {zones: a}", "`store.zones`", "did you mean `store.zone`?"),
            ("zone: a", "`zone`", "did you mean `store.zone`?"),
            ("store.zone: a", "`store.zone`", "did you mean `store.zone`?"),
            ("retention: 1d", "`retention`", "did you mean `tenants.*.retention`?"),
            ("retenton: 1d", "`retenton`", "did you mean `tenants.*.retention`?"),
            ("store: {url: a}", "`store.url`", "did you mean `federation[].url`?"),
            ("tenants: {a: {statu: 1}}", "`tenants.a.statu`", "did you mean `tenants.a.status`?"),
            ("federation: [{}, {urls: a}]", "`federation[1].urls`", "mean `federation[1].url`?"),
            ("store: {x: 1}", "`store.x`", "expected one of: seal_interval, cache_size, zone"),
            ("store: {seal_interval: 5}", "store.seal_interval: ", "invalid duration"),
        ] {
            let error = settings(yaml).expect_err(yaml).to_string();
            assert!(error.contains(offending) && error.contains(expected), "{yaml}: {error}");
        }
    }

    #[test]
    fn errors_identify_a_no_break_space() {
        for (yaml, position) in [
            ("store:\n  zone:\u{a0}a\n", "line 2, column 8"),
            ("store:\n  zone:\u{a0}a\n\n  cache_size: 1MiB\n", "line 2, column 8"),
            ("store:\n  cache_size: 1MiB\n  zone:\u{a0}a\n", "line 3, column 8"),
            ("store:\u{a0}\n  zone: a\n", "line 1, column 7"),
            ("store:\n  zone\u{a0}: a\n", "line 2, column 7"),
            ("store:\n\u{a0}\u{a0}zone: a\n", "line 2, column 1"),
            ("store: {zone: a, seal_interval:\u{a0}1m}", "line 1, column 32"),
        ] {
            let expected = format!("{position} has a no-break space (U+00A0)");
            for error in [settings(yaml).unwrap_err(), parse::<Root>(yaml).unwrap_err()] {
                assert!(error.0.contains(&expected), "{yaml:?}: {error}");
            }
        }
        let unrelated = settings("#\u{a0}a\nstore:\n  zone: a\u{a0}b\n  x: 1\n").unwrap_err();
        assert!(!unrelated.0.contains("no-break"), "{unrelated}");
    }

    #[test]
    fn deprecated_keys_are_renamed_and_reported() {
        let yaml = "store: {seal: 1500ms}\ntenants: {a: {code: 429}, b: {code: 503}}\n\
                    federation: [{address: x}]\n";
        let Settings { value, warnings } = settings(yaml).expect("valid");
        assert_eq!(value.store.seal_interval, HumanDuration::from_millis(1500));
        assert_eq!([value.tenants["a"].status, value.tenants["b"].status], [Some(429), Some(503)]);
        assert_eq!(value.tenants["a"].retention, None);
        assert_eq!(value.federation[0].url, "x");
        let expected = [
            "`store.seal` is deprecated; use `store.seal_interval` instead",
            "`tenants.a.code` is deprecated; use `tenants.a.status` instead",
            "`tenants.b.code` is deprecated; use `tenants.b.status` instead",
            "`federation[0].address` is deprecated; use `federation[0].url` instead",
        ];
        assert_eq!(warnings, expected);
    }

    #[test]
    fn deprecated_key_conflicts_with_its_replacement() {
        for keys in ["seal: 1s, seal_interval: 1s", "seal_interval: 1s, seal: 1s"] {
            let error = settings(&format!("store: {{{keys}}}")).expect_err(keys).to_string();
            let expected = "`store.seal` and its replacement `store.seal_interval` are both set";
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn scalars_keep_their_text_when_the_setting_is_a_string() {
        let Settings { value, warnings } = settings("store: {zone: 010}").expect("valid");
        assert_eq!(value.store.zone, "010");
        assert!(warnings.is_empty());
    }
}
