//! Checks that every setting named in a message, the web UI, the Helm chart or the documentation
//! exists.
//!
//! A mention is a dotted path that starts with a top-level section of the configuration, such as
//! `querier.timeout`.

use regex::Regex;

use super::configuration::{Setting, settings};
use super::source::{File, files, production_code, string_literals};

/// File extensions. A dotted name that ends in one of them, such as `ingester.rs`, is a file name
/// and not a setting.
const FILE_EXTENSIONS: [&str; 9] = ["json", "log", "md", "proto", "rs", "sh", "ts", "yaml", "yml"];

/// Span attributes from the OpenTelemetry conventions that look like settings.
const SPAN_ATTRIBUTES: [&str; 2] = ["rpc.system", "server.address"];

struct Checker {
    settings: Vec<Setting>,
    mention: Regex,
}

impl Checker {
    fn new() -> Self {
        let settings = settings();
        let mut sections: Vec<&str> =
            settings.iter().filter_map(|s| Some(s.path.split_once('.')?.0)).collect();
        sections.dedup();
        // Group 2 captures the setting name. Groups 1 and 3 capture an adjacent character which
        // shows that the text is not a setting, but part of a URL, a path, a flag of another
        // program, a function call or a wildcard. In the Helm chart's values, settings have the
        // prefix `config.`.
        let pattern = format!(
            r"([\w./$-])?\b(?:config\.)?((?:{})(?:(?:\[\d*\])?\.[a-z][a-z0-9_]*)+)([A-Z(*/-])?",
            sections.join("|")
        );
        Self { mention: Regex::new(&pattern).expect("valid regex"), settings }
    }

    fn exists(&self, mention: &str) -> bool {
        let without_indexes = |path: &str| -> String {
            let names = path.split('.').map(|name| name.split('[').next().unwrap_or(name));
            names.collect::<Vec<_>>().join(".")
        };
        let mention = without_indexes(mention);
        self.settings.iter().any(|setting| {
            let rest = mention.strip_prefix(&without_indexes(&setting.path));
            rest.is_some_and(|rest| rest.is_empty() || (setting.is_map && rest.starts_with('.')))
        })
    }

    /// Returns the mentions in `text` that are not settings.
    fn unknown_settings<'a>(&self, text: &'a str) -> Vec<&'a str> {
        let is_file =
            |path: &str| path.rsplit('.').next().is_some_and(|e| FILE_EXTENSIONS.contains(&e));
        self.mention
            .captures_iter(text)
            .filter(|groups| groups.get(1).is_none() && groups.get(3).is_none())
            .filter_map(|groups| Some(groups.get(2)?.as_str()))
            .filter(|path| !is_file(path) && !SPAN_ATTRIBUTES.contains(path) && !self.exists(path))
            .collect()
    }
}

/// Returns all user-visible text, by file.
fn user_visible_text() -> Vec<File> {
    let mut texts = files("docs", &[".md"]);
    texts.extend(files("README.md", &[".md"]));
    texts.extend(files("charts", &[".yaml", ".json", ".txt"]));
    texts.extend(files("crates/api/src", &[".yaml"]));

    let placeholder = Regex::new(r"\$?\{[^{}]*\}").expect("valid regex");
    let ui_string = Regex::new(r#""(?:[^"\\\n]|\\.)*"|`[^`]*`"#).expect("valid regex");
    for File { path, text } in files("ui/src", &[".ts"]) {
        let strings: Vec<_> = ui_string.find_iter(&text).map(|string| string.as_str()).collect();
        texts.push(File { path, text: placeholder.replace_all(&strings.join("\n"), " ").into() });
    }
    // Remove failpoint names, because they are dotted names that look like settings.
    let failpoint = Regex::new(r#"failpoint!\(\s*"[^"]*""#).expect("valid regex");
    for File { path, text } in production_code() {
        let text = failpoint.replace_all(&text, "");
        let strings: Vec<_> =
            string_literals(&text).into_iter().map(|string| string.text).collect();
        texts.push(File { path, text: strings.join("\n") });
    }
    texts
}

#[test]
fn every_mentioned_setting_exists() {
    let checker = Checker::new();
    let mut unknown = Vec::new();
    for File { path, text } in user_visible_text() {
        unknown
            .extend(checker.unknown_settings(&text).iter().map(|name| format!("{path}: {name}")));
    }
    assert!(unknown.is_empty(), "these settings do not exist:\n{}", unknown.join("\n"));
}

#[test]
fn checker_reports_only_unknown_settings() {
    let text = "See auth.users, (auth.inline.users), config.server.timeout, `querier.timeout`, \
                federation.clusters[0].url, bucket.client.options.aws_region, ingester.rs, \
                -distributor.replication-factor and https://auth.example.org.";
    assert_eq!(Checker::new().unknown_settings(text), ["auth.users", "server.timeout"]);
}
