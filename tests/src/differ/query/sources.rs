//! Adapts queries to data that is distributed over clusters or tenants.

use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::Generator;
use crate::differ::data::SOURCES;

impl Generator {
    /// Restricts some of the queries over distributed data to a single source.
    pub(super) fn choose_source_matcher(&mut self) {
        if self.is_distributed && self.random.percent(12) {
            self.source_matcher = Some(format!("a=\"{}\"", self.random.pick(&SOURCES)));
        }
    }
}

/// Renames the label `a` in a generated query.
pub(super) fn rename_label(text: &str, label: &str) -> String {
    // The only other use of the word is the regular expression `a.*`.
    static WORD: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\ba\b\.?").expect("the pattern is valid"));
    WORD.replace_all(text, |word: &Captures<'_>| if &word[0] == "a" { label } else { "a." }).into()
}
