//! Dashboard variables, resolved to the values that Grafana would show initially.

use std::collections::BTreeMap;

use serde_json::Value;

use super::dashboards::Dashboard;
use super::server::{Range, Server};

/// Variable values by name.
#[derive(Debug)]
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Resolves the built-in variables and the variables of `dashboard`. Query variables are resolved on
    /// `server`.
    pub(super) async fn new(dashboard: &Dashboard, server: &Server, range: Range) -> Self {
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
        let mut variables = Self(builtin.collect());
        for variable in &dashboard.variables {
            let Some(name) = variable["name"].as_str() else { continue };
            let value = match variables.selected(variable) {
                Some(value) => value,
                None => variables.first(variable, server, range).await.unwrap_or_default(),
            };
            variables.0.insert(name.to_owned(), value);
        }
        variables
    }

    /// Returns the selection that is saved in the dashboard, if any.
    fn selected(&self, variable: &Value) -> Option<String> {
        let all = || variable["allValue"].as_str().filter(|all| !all.is_empty()).unwrap_or(".*");
        let selected: Vec<&str> = match &variable["current"]["value"] {
            Value::String(one) => vec![one],
            Value::Array(several) => several.iter().filter_map(Value::as_str).collect(),
            _ => Vec::new(),
        };
        match selected[..] {
            [] | [""] if variable["includeAll"] == true => Some(all().to_owned()),
            [] | [""] => None,
            _ if selected.contains(&"$__all") => Some(all().to_owned()),
            [one] => Some(one.to_owned()),
            _ => Some(format!("({})", selected.join("|"))),
        }
    }

    /// Returns the variable's first option.
    async fn first(&self, variable: &Value, server: &Server, range: Range) -> Option<String> {
        let query = [&variable["query"]["query"], &variable["query"], &variable["definition"]];
        let query = self.interpolate(query.into_iter().find_map(Value::as_str)?);
        let Some(arguments) = query.trim().strip_prefix("label_values(") else {
            // A custom or interval variable is a comma-separated list.
            return query.split(',').next().map(|first| first.trim().to_owned());
        };
        let arguments = arguments.trim_end().strip_suffix(')')?;
        // Split at the last comma, because the selector may contain commas.
        let (selector, label) = arguments.rsplit_once(',').unwrap_or(("", arguments));
        server.label_values(label.trim(), selector.trim(), range).await.into_iter().next()
    }

    /// Replaces `$name`, `${name}`, `${name:format}` and `[[name]]` in `text` with their values.
    pub(super) fn interpolate(&self, text: &str) -> String {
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
            let value = reference.and_then(|(name, after)| Some((self.0.get(name)?, after)));
            match value {
                Some((value, after)) => {
                    out.push_str(value);
                    rest = after;
                }
                None => {
                    out.push_str(&rest[..1]);
                    rest = &rest[1..];
                }
            }
        }
        out + rest
    }
}
