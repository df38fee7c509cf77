//! Dashboard variables, resolved to the values that Grafana would show initially.

use std::collections::BTreeMap;

use serde_json::Value;
use varve_model::{METRIC_NAME, RequestMemory, compile_regex, compile_search};

use super::dashboards::Dashboard;
use super::server::{Range, Series, Server};
use crate::endpoint::selector;

/// The variables of a dashboard by name. An unresolved variable has no value.
#[derive(Debug)]
pub(super) struct Variables(BTreeMap<String, Option<String>>);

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
            ("__range", seconds(length)),
            ("__range_s", (length / 1000).to_string()),
            ("__range_ms", length.to_string()),
            ("__from", range.start.to_string()),
            ("__to", range.end.to_string()),
        ];
        let builtin = builtin.into_iter().map(|(name, value)| (name.to_owned(), value));
        let known = builtin.chain(overrides.clone()).map(|(name, value)| (name, Some(value)));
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
    async fn resolve(&self, variable: &Value, server: &Server, range: Range) -> Option<String> {
        let mut saved: Vec<&str> = match &variable["current"]["value"] {
            Value::String(one) => vec![one],
            Value::Array(several) => several.iter().filter_map(Value::as_str).collect(),
            _ => Vec::new(),
        };
        let (query, has_all) =
            (self.interpolate(definition(variable)).ok()?, variable["includeAll"] == true);
        let options = match variable["type"].as_str() {
            Some("constant" | "textbox") => {
                return Some(saved.first().map_or(query, |one| (*one).to_owned()));
            }
            Some("interval") if saved.iter().any(|one| one.starts_with("$__auto")) => {
                return Some(format!("{}s", (range.end - range.start).max(300_000) / 30_000));
            }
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
        let options = options.iter().flatten().map(String::as_str);
        let chosen: Vec<&str> = if is_all || (has_all && saved.is_empty()) {
            if let Some(custom) = variable["allValue"].as_str().filter(|all| !all.is_empty()) {
                return Some(custom.to_owned());
            }
            options.collect()
        } else if saved.is_empty() {
            options.take(1).collect()
        } else {
            saved
        };
        match chosen[..] {
            [] => None,
            [one] if !has_all && variable["multi"] != true => Some(one.to_owned()),
            [one] => Some(escape(one)),
            _ => Some(format!("({})", Vec::from_iter(chosen.into_iter().map(escape)).join("|"))),
        }
    }

    /// Replaces `$name`, `${name}`, `${name:format}` and `[[name]]` in `text` with their values.
    ///
    /// # Errors
    /// Returns the name of the first unresolved variable.
    pub(super) fn interpolate(&self, text: &str) -> Result<String, String> {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find(['$', '[']) {
            out.push_str(&rest[..at]);
            rest = &rest[at..];
            let enclosed = |open: &str, close: &str| {
                let (name, after) = rest.strip_prefix(open)?.split_once(close)?;
                Some((name.split(':').next().unwrap_or(name), after))
            };
            let plain = || {
                let name = rest.strip_prefix('$')?;
                let end = name.find(|c: char| !c.is_alphanumeric() && c != '_');
                Some(name.split_at(end.unwrap_or(name.len())))
            };
            let reference = enclosed("${", "}").or_else(|| enclosed("[[", "]]")).or_else(plain);
            let value =
                reference.and_then(|(name, after)| Some((self.0.get_key_value(name)?, after)));
            match value {
                Some(((name, value), after)) => {
                    out.push_str(value.as_ref().ok_or_else(|| name.clone())?);
                    rest = after;
                }
                None => {
                    out.push_str(&rest[..1]);
                    rest = &rest[1..];
                }
            }
        }
        Ok(out + rest)
    }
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
                name + &selector(
                    series.metric.iter().map(|(name, value)| format!("{name}={value:?}")),
                )
            };
            server.query(arguments, range.end).await.ok()?.into_iter().map(text).collect()
        }
        _ => return None,
    };
    if let Some(pattern) = variable["regex"].as_str().filter(|pattern| !pattern.is_empty()) {
        let regex = match pattern.strip_prefix('/').and_then(|inner| inner.rsplit_once('/')) {
            Some((inner, _flags)) => compile_search(inner, &RequestMemory::default()),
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
