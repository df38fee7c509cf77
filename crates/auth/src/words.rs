//! Searches a settings file that is not valid YAML.

/// The words of a file, without its comments, quotes and punctuation.
pub(crate) struct Words<'a>(Vec<&'a str>);

impl<'a> Words<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let words = |line: &'a str| {
            let parts = line.split_whitespace().take_while(|part| !part.starts_with('#'));
            parts.flat_map(|part| part.split(['\u{feff}', '"', '\'', ':', ',', '{', '}', '[', ']']))
        };
        Self(text.lines().flat_map(words).filter(|word| !word.is_empty()).collect())
    }

    /// Returns whether the words of `text` occur in a row.
    pub(crate) fn has(&self, text: &str) -> bool {
        let wanted = Words::new(text).0;
        !wanted.is_empty() && self.0.windows(wanted.len()).any(|words| words == wanted)
    }

    /// Returns whether `value` follows `key`.
    pub(crate) fn has_pair(&self, key: &str, value: &str) -> bool {
        self.has(&format!("{key}: \"{value}\""))
    }
}
