//! The definition of the tiers. `tests/tiers.toml` describes the format.

use std::collections::BTreeMap;
use std::path::Path;

use globset::{Glob, GlobMatcher};
use serde::Deserialize;

use crate::Result;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The tests that run while no other test runs, except in the background.
    #[serde(default)]
    pub(crate) exclusive: Selection,
    /// The tests of which only one runs at a time, in addition to other tests.
    #[serde(default)]
    pub(crate) heavy: Selection,
    /// The tests that run at the lowest priority, in addition to all other tests.
    #[serde(default)]
    pub(crate) background: Selection,
    tiers: BTreeMap<String, Tier>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tier {
    pub(crate) tests: Selection,
    /// Whether the tier can contain tests with the `ignore` attribute.
    #[serde(default)]
    pub(crate) include_ignored: bool,
    /// The names of the tiers whose tests this tier omits.
    #[serde(default)]
    pub(crate) without: Vec<String>,
    /// The expected CPU time of all tests and their servers, in seconds.
    pub(crate) cpu_budget: Option<f64>,
    /// The number of seconds after which a test is killed.
    pub(crate) timeout: Option<u32>,
    /// The timeout of background tests, which can wait for the CPU until all other tests have ended.
    pub(crate) background_timeout: Option<u32>,
    /// Environment variables for the tests.
    #[serde(default)]
    pub(crate) env: BTreeMap<String, String>,
}

impl Config {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let parse = || -> Result<Self> { Ok(toml::from_str(&std::fs::read_to_string(path)?)?) };
        parse().map_err(|error| format!("failed to read {}: {error}", path.display()).into())
    }

    pub(crate) fn tier(&self, name: &str) -> Result<&Tier> {
        self.tiers.get(name).ok_or_else(|| {
            let names: Vec<&str> = self.tiers.keys().map(String::as_str).collect();
            format!("unknown tier {name:?}: the tiers are {}", names.join(", ")).into()
        })
    }
}

/// A list of patterns, of which the last matching one decides whether a test is selected.
#[derive(Default, Deserialize)]
pub(crate) struct Selection(Vec<Pattern>);

impl Selection {
    pub(crate) fn contains(&self, test_id: &str) -> bool {
        let last_match = self.0.iter().rfind(|pattern| pattern.glob.is_match(test_id));
        last_match.is_some_and(|pattern| !pattern.is_negated)
    }

    /// Returns the first pattern that should select tests, but matches none of `test_ids`.
    pub(crate) fn unused_pattern(&self, test_ids: &[&str]) -> Option<&str> {
        let mut globs = self.0.iter().filter(|p| !p.is_negated).map(|pattern| &pattern.glob);
        let unused = globs.find(|glob| !test_ids.iter().any(|id| glob.is_match(id)));
        unused.map(|glob| glob.glob().glob())
    }
}

/// A glob for test IDs. With the prefix `!`, the pattern excludes the matching tests.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Pattern {
    glob: GlobMatcher,
    is_negated: bool,
}

impl TryFrom<String> for Pattern {
    type Error = globset::Error;

    fn try_from(text: String) -> std::result::Result<Self, Self::Error> {
        let negated = text.strip_prefix('!');
        let glob = Glob::new(negated.unwrap_or(&text))?.compile_matcher();
        Ok(Self { glob, is_negated: negated.is_some() })
    }
}
