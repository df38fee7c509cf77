//! The rule files, which both Varve and the Prometheus servers evaluate.

use std::borrow::Cow;

use serde_json::Value;
use varve_tests::guide::parse_yaml;

use super::scale::Scale;
use super::sites::{MAIN_TENANT, QUIET_TENANT, Site};

#[derive(Clone)]
pub(super) struct RuleFile {
    pub(super) name: &'static str,
    pub(super) tenant: &'static str,
    /// Whether Varve evaluates the file with `for_each: cluster`.
    pub(super) is_per_cluster: bool,
    text: Cow<'static, str>,
}

/// The handwritten files.
static FILES: [RuleFile; 3] = [
    RuleFile {
        name: "per-cluster",
        tenant: MAIN_TENANT,
        is_per_cluster: true,
        text: Cow::Borrowed(include_str!("per-cluster.yml")),
    },
    RuleFile {
        name: "global",
        tenant: MAIN_TENANT,
        is_per_cluster: false,
        text: Cow::Borrowed(include_str!("global.yml")),
    },
    RuleFile {
        name: "quiet",
        tenant: QUIET_TENANT,
        is_per_cluster: false,
        text: Cow::Borrowed(include_str!("quiet.yml")),
    },
];

/// A recording rule.
pub(super) struct Recording {
    pub(super) name: String,
    /// The expression, in which each recorded input is replaced by its own expression.
    pub(super) expr: String,
    pub(super) is_per_cluster: bool,
    /// An input from another group, which is evaluated at other times.
    pub(super) foreign_input: Option<String>,
    group: usize,
}

impl RuleFile {
    /// Returns the list of groups, with scaled durations.
    pub(super) fn groups(&self, scale: Scale) -> Value {
        parse_yaml(&scale.durations_in(&self.text))["groups"].take()
    }

    fn recordings(&self, scale: Scale) -> Vec<Recording> {
        let mut recordings: Vec<Recording> = Vec::new();
        for (group, content) in items(&self.groups(scale)).enumerate() {
            for rule in items(&content["rules"]) {
                let Some(name) = rule["record"].as_str() else { continue };
                let mut expr =
                    rule["expr"].as_str().expect("the rule has an expression").to_owned();
                let mut foreign_input = None;
                for input in &recordings {
                    if input.group != group && expr.contains(&input.name) {
                        foreign_input = Some(input.name.clone());
                    }
                    expr = expr.replace(&input.name, &format!("({})", input.expr));
                }
                let (name, is_per_cluster) = (name.to_owned(), self.is_per_cluster);
                recordings.push(Recording { name, expr, is_per_cluster, foreign_input, group });
            }
        }
        recordings
    }
}

/// Returns the handwritten files, and a file with the generated `slo_rules` of each cluster.
pub(super) fn files(slo_rules: Option<String>) -> Vec<RuleFile> {
    let file = |text: String| RuleFile {
        name: "slos",
        tenant: MAIN_TENANT,
        is_per_cluster: true,
        text: text.into(),
    };
    FILES.iter().cloned().chain(slo_rules.map(file)).collect()
}

/// Returns the handwritten recording rules that apply to the series of `site`.
pub(super) fn recordings(site: &Site, scale: Scale) -> Vec<Recording> {
    let files = FILES.iter().filter(|file| file.tenant == site.tenant);
    files.flat_map(|file| file.recordings(scale)).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
