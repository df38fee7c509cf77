//! Dashboard variables, resolved to the values that Grafana would show initially.

use std::collections::BTreeMap;
use std::slice;

use serde_json::Value;
use varve_model::{METRIC_NAME, RequestMemory, compile_regex, compile_search};

use super::dashboards::Dashboard;
use super::server::{Range, Series, Server};
use crate::endpoint::label_text;

/// The variables of a dashboard by name. An unresolved variable has no value.
#[derive(Clone, Debug)]
pub(super) struct Variables(BTreeMap<String, Option<Selection>>);

/// The value of a variable.
#[derive(Clone, Debug)]
struct Selection {
    /// The selected options of a variable that allows several.
    options: Vec<String>,
    /// The text that replaces the variable without escaping, instead of the options.
    literal: Option<String>,
    /// Whether the query of the variable has returned no options.
    is_empty: bool,
}

impl Selection {
    fn literal(text: impl Into<String>) -> Self {
        Self { options: Vec::new(), literal: Some(text.into()), is_empty: false }
    }

    fn options(options: Vec<String>) -> Self {
        Self { options, literal: None, is_empty: false }
    }

    /// Returns the text for one of Grafana's variable formats, or `None` if the format is not
    /// supported. The default is a regular expression.
    fn format(&self, format: &str) -> Option<String> {
        let values = self.literal.as_ref().map_or(&self.options[..], slice::from_ref);
        let quoted = |quote: &str| {
            let escaped = values.iter().map(|value| value.replace(quote, &format!(r"\{quote}")));
            Vec::from_iter(escaped.map(|value| format!("{quote}{value}{quote}"))).join(",")
        };
        Some(match (format, values) {
            ("doublequote", _) => quoted("\""),
            ("singlequote", _) => quoted("'"),
            ("date:seconds", [ms]) => (ms.parse::<i64>().ok()? / 1000).to_string(),
            (_, [text]) if self.literal.is_some() => text.clone(),
            ("csv" | "raw", all) => all.join(","),
            ("pipe", all) => all.join("|"),
            ("" | "regex", [one]) => escape(one),
            ("" | "regex", all) => {
                format!("({})", Vec::from_iter(all.iter().map(|o| escape(o))).join("|"))
            }
            _ => return None,
        })
    }
}

impl Variables {
    /// Resolves the built-in variables and the variables of `dashboard` that `overrides` does not set.
    /// Query variables are resolved on `server`.
    pub(super) async fn new(
        dashboard: &Dashboard,
        overrides: &BTreeMap<String, String>,
        server: &Server,
        range: Range,
    ) -> Self {
        let seconds = |ms: i64| format!("{}s", ms / 1000);
        let length = range.end - range.start;
        // Grafana's `$__rate_interval` for a scrape interval of 30 s.
        let rate = (range.step + 30_000).max(120_000);
        let builtin = [
            ("__interval", seconds(range.step)),
            ("__interval_ms", range.step.to_string()),
            ("__rate_interval", seconds(rate)),
            ("__rate_interval_ms", rate.to_string()),
            ("__range", seconds(length)),
            ("__range_s", (length / 1000).to_string()),
            ("__range_ms", length.to_string()),
            ("__from", range.start.to_string()),
            ("__to", range.end.to_string()),
        ];
        let builtin = builtin.into_iter().map(|(name, value)| (name.to_owned(), value));
        let known = builtin
            .chain(overrides.clone())
            .map(|(name, value)| (name, Some(Selection::literal(value))));
        let mut variables = Self(known.collect());
        let names = dashboard.variables.iter().filter_map(|one| Some((one["name"].as_str()?, one)));
        let mut left: Vec<_> = names.filter(|(name, _)| !overrides.contains_key(*name)).collect();
        variables.0.extend(left.iter().map(|(name, _)| ((*name).to_owned(), None)));
        // A variable can depend on a later one.
        while let Some(at) =
            left.iter().position(|(_, one)| variables.interpolate(definition(one)).is_ok())
        {
            let (name, variable) = left.remove(at);
            let value = variables.resolve(variable, server, range).await;
            variables.0.insert(name.to_owned(), value);
        }
        variables
    }

    /// Returns the saved selection as far as it is still valid, or else the first option.
    async fn resolve(&self, variable: &Value, server: &Server, range: Range) -> Option<Selection> {
        let mut saved: Vec<&str> = match &variable["current"]["value"] {
            Value::String(one) => vec![one],
            Value::Array(several) => several.iter().filter_map(Value::as_str).collect(),
            _ => Vec::new(),
        };
        let (query, has_all) =
            (self.interpolate(definition(variable)).ok()?, variable["includeAll"] == true);
        let options = match variable["type"].as_str() {
            Some("constant" | "textbox") => {
                let value = saved.first().map_or(Ok(query), |saved| self.interpolate(saved));
                return value.ok().map(Selection::literal);
            }
            Some("interval") if saved.iter().any(|one| one.starts_with("$__auto")) => {
                let seconds = (range.end - range.start).max(300_000) / 30_000;
                return Some(Selection::literal(format!("{seconds}s")));
            }
            Some("custom" | "interval") if query.is_empty() => None,
            Some("custom" | "interval") => {
                let value = |one: &str| one.rsplit(" : ").next().unwrap_or(one).trim().to_owned();
                Some(query.split(',').map(value).collect())
            }
            _ => query_options(&query, variable, server, range).await,
        };
        let is_all = saved.contains(&"$__all");
        saved.retain(|one| {
            !one.is_empty() && options.as_ref().is_none_or(|all| all.iter().any(|o| o == one))
        });
        let is_empty = options.as_ref().is_some_and(Vec::is_empty);
        let options = options.iter().flatten().map(String::as_str);
        let chosen: Vec<&str> = if is_all || (has_all && saved.is_empty()) {
            if let Some(custom) = variable["allValue"].as_str().filter(|all| !all.is_empty()) {
                let options = options.map(str::to_owned).collect();
                return Some(Selection { options, is_empty, ..Selection::literal(custom) });
            }
            options.collect()
        } else if saved.is_empty() {
            options.take(1).collect()
        } else {
            saved
        };
        match chosen[..] {
            // Grafana selects an empty value if the variable has no options.
            [] => is_empty.then(|| Selection { is_empty, ..Selection::literal("") }),
            [one] if !has_all && variable["multi"] != true => Some(Selection::literal(one)),
            _ => Some(Selection::options(chosen.into_iter().map(str::to_owned).collect())),
        }
    }

    /// Returns whether a variable of `dashboard` whose definition uses `name` has no value to select.
    pub(super) fn has_empty_dependent(&self, dashboard: &Dashboard, name: &str) -> bool {
        let dependents = dashboard.variables.iter().filter(|one| refers_to(definition(one), name));
        dependents
            .filter_map(|one| self.0.get(one["name"].as_str()?)?.as_ref())
            .any(|selection| selection.is_empty)
    }

    /// Returns the query of each copy of a panel that is repeated for the variables `repeats`.
    ///
    /// # Errors
    /// Returns the name of the first unresolved variable.
    pub(super) fn expand(&self, text: &str, repeats: &[String]) -> Result<Vec<String>, String> {
        let [name, inner @ ..] = repeats else { return Ok(vec![self.interpolate(text)?]) };
        let selection = self.0.get(name).and_then(Option::as_ref);
        let Some(selection) = selection.filter(|s| !s.options.is_empty() && refers_to(text, name))
        else {
            return self.expand(text, inner);
        };
        let (mut copy, mut queries) = (self.clone(), Vec::new());
        for option in &selection.options {
            copy.0.insert(name.clone(), Some(Selection::options(vec![option.clone()])));
            queries.extend(copy.expand(text, inner)?);
        }
        Ok(queries)
    }

    /// Replaces `$name`, `${name}`, `${name:format}` and `[[name]]` in `text` with their values.
    ///
    /// # Errors
    /// Returns the name of the first unresolved variable.
    fn interpolate(&self, text: &str) -> Result<String, String> {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find(['$', '[']) {
            out.push_str(&rest[..at]);
            rest = &rest[at..];
            let reference = parse_reference(rest);
            match reference.and_then(|found| Some((found, self.0.get(found.0)?))) {
                Some(((name, format, after), value)) => {
                    let formatted = value.as_ref().and_then(|value| value.format(format));
                    out.push_str(&formatted.ok_or(name)?);
                    rest = after;
                }
                None => {
                    // In `label_replace`, an undefined name can refer to a capture group.
                    if let Some((name, ..)) = reference
                        && name.starts_with(|c: char| c.is_alphabetic() || c == '_')
                        && !text.contains(&format!("<{name}>"))
                    {
                        return Err(name.to_owned());
                    }
                    out.push_str(&rest[..1]);
                    rest = &rest[1..];
                }
            }
        }
        Ok(out + rest)
    }
}

/// Returns whether `text` uses the variable `name`.
pub(super) fn refers_to(text: &str, name: &str) -> bool {
    let starts = text.match_indices(['$', '[']);
    starts.filter_map(|(at, _)| parse_reference(&text[at..])).any(|(found, ..)| found == name)
}

/// Returns the name and format of the variable at the start of `text`, and the remaining text.
fn parse_reference(text: &str) -> Option<(&str, &str, &str)> {
    let enclosed = |open: &str, close: &str| {
        let (name, after) = text.strip_prefix(open)?.split_once(close)?;
        let (name, format) = name.split_once(':').unwrap_or((name, ""));
        Some((name, format, after))
    };
    let plain = || {
        let name = text.strip_prefix('$')?;
        let end = name.find(|c: char| !c.is_alphanumeric() && c != '_');
        let (name, after) = name.split_at(end.unwrap_or(name.len()));
        Some((name, "", after))
    };
    enclosed("${", "}").or_else(|| enclosed("[[", "]]")).or_else(plain)
}

/// Escapes a value for a regular expression in a PromQL string. Like Grafana, keeps hyphens, so that
/// most values also work in an equality matcher.
fn escape(value: &str) -> String {
    let escaped = |c: char| match c {
        '\\' => r"\\\\".to_owned(),
        c if "$^*{}[]+?.()|".contains(c) => format!(r"\\{c}"),
        c => c.to_string(),
    };
    value.chars().map(escaped).collect()
}

/// Returns the query or the list of values that defines a variable.
fn definition(variable: &Value) -> &str {
    let texts = [&variable["query"]["query"], &variable["query"], &variable["definition"]];
    texts.into_iter().find_map(Value::as_str).unwrap_or_default()
}

/// Returns the options of a query variable, or `None` if they cannot be determined.
async fn query_options(
    query: &str,
    variable: &Value,
    server: &Server,
    range: Range,
) -> Option<Vec<String>> {
    let (function, arguments) = query.trim().strip_suffix(')')?.split_once('(')?;
    let mut options = match function.trim() {
        "label_values" => {
            // Split at the last comma, because the selector may contain commas.
            let (selector, label) = arguments.rsplit_once(',').unwrap_or(("", arguments));
            server.label_values(label.trim(), selector.trim(), range).await.ok()?
        }
        "query_result" => {
            let text = |mut series: Series| {
                let name = series.metric.remove(METRIC_NAME).unwrap_or_default();
                name + &label_text(&series.metric)
            };
            server.query(arguments, range.end).await.ok()?.into_iter().map(text).collect()
        }
        _ => return None,
    };
    if let Some(pattern) = variable["regex"].as_str().filter(|pattern| !pattern.is_empty()) {
        let regex = match pattern.strip_prefix('/').and_then(|inner| inner.rsplit_once('/')) {
            Some((inner, flags)) => {
                let mode = if flags.contains('i') { "(?i)" } else { "" };
                compile_search(&format!("{mode}{inner}"), &RequestMemory::default())
            }
            None => compile_regex(pattern),
        };
        let regex = regex.ok()?;
        let extract = |option: &String| {
            let groups = regex.captures(option.as_bytes())?;
            let group = groups.name("value").or(groups.get(1));
            String::from_utf8(group.map_or(option.as_bytes(), |m| m.as_bytes()).to_vec()).ok()
        };
        options = options.iter().filter_map(extract).collect();
    }
    // Grafana's odd sort orders ascend, and its even ones descend.
    match variable["sort"].as_u64() {
        None | Some(0) => {}
        Some(order) if order % 2 == 1 => options.sort(),
        Some(_) => options.sort_by(|a, b| b.cmp(a)),
    }
    Some(options)
}
