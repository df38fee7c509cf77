//! Expansion of `${NAME}` in settings files.
//!
//! Variables are expanded in the values of the parsed document, so their content cannot change its
//! structure. Any variable may hold a secret. Each substitution is therefore recorded, and is
//! reverted in error messages and in the printed configuration.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use super::ConfigError;
use super::document::{Document, ParseFailure, replace_values};

/// Minimum length of a value that is hidden. Shorter values, such as `1`, cannot be secrets, and
/// would match unrelated text.
const MIN_SECRET_LEN: usize = 4;

/// The keys of a relabeling rule in which `${name}` refers to a group of its regular expression.
const TEMPLATE_KEYS: [&str; 2] = ["replacement", "target_label"];

/// The meaning of `${NAME}` in a file.
#[derive(Clone, Copy, Default)]
enum References {
    /// Ordinary text.
    #[default]
    Literal,
    /// An error, because the file supports expansion but expansion is disabled.
    Rejected,
    /// A variable, whose value the function returns.
    Expanded(fn(&str) -> Option<String>),
}

/// The variables that settings files may refer to. By default, `${NAME}` is ordinary text.
#[derive(Clone, Default)]
pub struct Variables {
    references: References,
    /// The text as it was written in a file, by expanded text.
    substitutions: BTreeMap<String, String>,
}

impl Variables {
    /// Enables the expansion of environment variables.
    pub fn from_environment() -> Self {
        Self { references: References::Expanded(environment_variable), ..Self::default() }
    }

    /// Rejects references to variables. An unexpanded bucket URL would start an empty cluster in
    /// the wrong location.
    pub fn disabled() -> Self {
        Self { references: References::Rejected, ..Self::default() }
    }

    /// Expands each `$(NAME)` in a whole file, as Thanos does in its objstore files. This expansion
    /// is always enabled, and precedes the parsing of the file.
    ///
    /// # Errors
    /// Fails if a variable is not set.
    pub fn expand_like_thanos(&mut self, text: &str) -> Result<String, String> {
        let mut parts = text.split("$(");
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let reference = part.split_once(')');
            let Some((name, rest)) = reference.filter(|(name, _)| is_name(name)) else {
                expanded.extend(["$(", part]);
                continue;
            };
            let value = environment_variable(name)
                .ok_or_else(|| format!("environment variable {name} is not set"))?;
            self.record(&value, &format!("$({name})"));
            expanded.extend([&value, rest]);
        }
        Ok(expanded)
    }

    /// Returns `message` with each expanded value replaced by its `${NAME}`.
    pub fn redact(&self, message: &str) -> String {
        let forms = self.substitutions.iter().flat_map(|(value, written)| {
            let quoted = format!("{value:?}");
            let escaped = quoted[1..quoted.len() - 1].to_owned();
            // A YAML parser reports an unquoted `*name` as an alias, without the asterisk.
            let alias = value.trim().strip_prefix('*').filter(|name| !name.is_empty());
            let forms =
                [escaped, value.trim().to_owned()].into_iter().chain(alias.map(str::to_owned));
            forms.map(move |form| (form, written))
        });
        let mut forms: Vec<_> = forms.collect();
        forms.sort_by_key(|(form, _)| Reverse(form.len()));
        forms.iter().fold(message.to_owned(), |message, (form, to)| message.replace(form, to))
    }

    /// Returns `yaml` with each expanded value as it was written in its file.
    ///
    /// # Errors
    /// Fails if `yaml` is invalid.
    pub fn redact_yaml(&self, yaml: &str) -> Result<String, ConfigError> {
        if self.substitutions.is_empty() {
            return Ok(yaml.to_owned());
        }
        replace_values(yaml, &|value| self.substitutions.get(value).cloned())
            .map_err(|failure| ConfigError(failure.cause))
    }

    /// Expands the values of `document`, if expansion is enabled.
    pub(super) fn expand_document(&mut self, document: &mut Document) -> Result<(), ParseFailure> {
        match self.references {
            References::Literal => Ok(()),
            References::Rejected => document.rewrite(&mut reject_references),
            References::Expanded(lookup) => {
                document.rewrite(&mut |_, text| self.expand(text, lookup))
            }
        }
    }

    /// Returns the expanded text, or `None` if it is empty because of a variable without a default.
    fn expand(
        &mut self,
        text: &str,
        lookup: fn(&str) -> Option<String>,
    ) -> Result<Option<String>, String> {
        let (mut expanded, mut rest, mut has_variable) = (String::new(), text, false);
        while let Some((before, after)) = rest.split_once("${") {
            expanded.push_str(before);
            rest = after;
            if !starts_with_name(after) {
                // A numbered group of a regular expression, such as `${1}`.
                expanded.push_str("${");
                continue;
            }
            if before.ends_with('$') {
                expanded.push('{');
                continue;
            }
            let (name, default, tail) = parse_reference(after).ok_or(
                "invalid variable reference: expected ${NAME} or ${NAME:-default}, without nesting",
            )?;
            rest = tail;
            match (lookup(name).filter(|value| default.is_none() || !value.is_empty()), default) {
                (Some(value), _) => {
                    self.record(&value, &format!("${{{name}}}"));
                    expanded.push_str(&value);
                    has_variable = true;
                }
                (None, Some(default)) => expanded.push_str(default),
                (None, None) => {
                    return Err(format!(
                        "environment variable {name} is not set (write $${{{name}}} to keep the \
                         text unexpanded)"
                    ));
                }
            }
        }
        expanded.push_str(rest);
        if has_variable {
            self.record(&expanded, text);
        }
        Ok(if has_variable && expanded.is_empty() { None } else { Some(expanded) })
    }

    fn record(&mut self, value: &str, written: &str) {
        if value.trim().len() >= MIN_SECRET_LEN && !matches!(value, "true" | "false") {
            self.substitutions.insert(value.to_owned(), written.to_owned());
        }
    }
}

fn environment_variable(name: &str) -> Option<String> {
    std::env::var_os(name)?.into_string().ok()
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn reject_references(key: &str, text: &str) -> Result<Option<String>, String> {
    let is_reference = |after| starts_with_name(after) && parse_reference(after).is_some();
    if !TEMPLATE_KEYS.contains(&key) && text.split("${").skip(1).any(is_reference) {
        return Err(format!("--config-expand-env is required for the variable in `{key}`"));
    }
    Ok(Some(text.to_owned()))
}

fn starts_with_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
}

/// Parses the text after `${`. Returns the name, the default value and the remaining text.
fn parse_reference(text: &str) -> Option<(&str, Option<&str>, &str)> {
    let (inner, rest) = text.split_once('}')?;
    let (name, default) = inner.split_once(":-").map_or((inner, None), |(n, d)| (n, Some(d)));
    (is_name(name) && !inner.contains("${")).then_some((name, default, rest))
}

impl fmt::Debug for Variables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.substitutions.values()).finish()
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::config::{HumanDuration, parse, parse_expanded_settings, to_yaml};

    const SECRET: &str = "hu\"sh: #ü\n- ${PORT}\n";

    #[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
    #[serde(deny_unknown_fields, default)]
    struct Example {
        text: String,
        list: Vec<String>,
        port: u16,
        timeout: HumanDuration,
    }

    fn read(yaml: &str) -> Result<(Example, Variables), ConfigError> {
        let lookup = |name: &str| {
            let all = [("SECRET", SECRET), ("PORT", "80"), ("EMPTY", ""), ("KEY", "port")];
            all.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        };
        let mut variables =
            Variables { references: References::Expanded(lookup), ..Variables::default() };
        Ok((parse_expanded_settings(yaml, &[], &mut variables)?.value, variables))
    }

    #[test]
    fn only_named_references_in_values_are_expanded() {
        for (written, expected) in [
            ("${SECRET}", SECRET),
            ("${EMPTY}", ""),
            ("a:${PORT}/${PORT}${EMPTY}", "a:80/80"),
            ("${UNSET:-a b}${EMPTY:-c}${PORT:-1}", "a bc80"),
            (
                "$1 ${1}:${PORT} $${2} {{ $labels.job }} ^a$",
                "$1 ${1}:80 $${2} {{ $labels.job }} ^a$",
            ),
            ("$${group} $PORT", "${group} $PORT"),
        ] {
            let yaml = format!("# ${{UNSET}}\ntext: '{written}'\nport: ${{PORT}}");
            let (example, _) = read(&yaml).expect(written);
            assert_eq!((example.text.as_str(), example.port), (expected, 80));
        }
        let disabled = parse_expanded_settings("text: ${PATH}", &[], &mut Variables::default());
        assert_eq!(disabled.map(|s| s.value).map(|e: Example| e.text), Ok("${PATH}".to_owned()));
    }

    #[test]
    fn errors_name_the_variable_but_not_its_value() {
        for (yaml, expected) in [
            ("port: 1\ntext: ${UNSET}", "variable UNSET is not set"),
            ("port: 1\ntext: ${UNSET}", "at line 2"),
            ("text: ${PORT", "invalid variable reference"),
            ("text: ${UNSET:-${PORT}}", "without nesting"),
            ("text: ${PORT:1}", "invalid variable reference"),
            ("timeout: 1${SECRET}", "timeout: invalid duration \"1${SECRET}\""),
        ] {
            let error = read(yaml).expect_err(yaml).to_string();
            assert!(error.contains(expected) && !error.contains("sh: #"), "{yaml}: {error}");
        }
    }

    #[test]
    fn printed_settings_show_references_instead_of_values() {
        let yaml = "text: ${SECRET}\nlist: [ü, 'a${SECRET}', '${KEY}', b]\nport: 80";
        let (example, variables) = read(yaml).expect("valid");
        let printed = variables.redact_yaml(&to_yaml(&example).expect("YAML")).expect("YAML");
        assert_eq!(parse::<Example>(&printed), parse::<Example>(yaml), "{printed}");
        assert!(!format!("{variables:?}").contains("sh: #"));
    }
}
