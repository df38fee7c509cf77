//! Generates the rule files: 350 groups whose alerts never fire, and groups that detect incidents.

use std::fmt::Write;
use std::io;
use std::path::Path;

use serde_json::{Value, json};

/// The name and the number of Prometheus replicas of each cluster.
pub(super) const CLUSTERS: [(&str, u32); 4] = [("eu-1", 2), ("eu-2", 1), ("us-1", 1), ("us-2", 1)];
/// Number of quiet groups, after `for_each` is expanded.
pub(super) const QUIET_GROUPS: usize = 350;
/// Number of quiet groups that are evaluated for each cluster.
const QUIET_GROUPS_PER_CLUSTER: usize = 75;
/// Number of alerting rules of each [`Detection`]. Each rule has its own group and evaluation times.
pub(super) const DETECTORS: usize = 6;

/// The way in which rules detect an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detection {
    /// An alert in a `for_each: cluster` group reads the samples.
    ForEach,
    /// An alert in a group over all clusters reads the samples.
    Plain,
    /// An alert reads a recording rule of another group.
    Recorded,
}

impl Detection {
    pub(super) const ALL: [Self; 3] = [Self::ForEach, Self::Plain, Self::Recorded];

    /// Returns the name of the metric that is 1 during the incidents of one detector.
    pub(super) fn metric(self, detector: usize) -> String {
        format!("condition_{}_{detector}", self as u8)
    }

    pub(super) fn description(self) -> &'static str {
        match self {
            Self::ForEach => "`for_each` groups",
            Self::Plain => "groups over all clusters",
            Self::Recorded => "alerts on another group's recording rule",
        }
    }
}

/// The groups of one server, in YAML.
#[derive(Default)]
pub(super) struct RuleFiles {
    for_each: String,
    plain: String,
}

impl RuleFiles {
    /// Returns groups with one recording rule and two alerts that never fire.
    pub(super) fn quiet() -> Self {
        let mut files = Self::default();
        let plain = QUIET_GROUPS - CLUSTERS.len() * QUIET_GROUPS_PER_CLUSTER;
        for n in 0..plain + QUIET_GROUPS_PER_CLUSTER {
            let rules = [
                format!("record: 'requests:rate{n}', expr: 'sum(rate(requests_total[5m]))'"),
                format!("alert: Overloaded{n}, expr: 'requests:rate{n} > 1e9', for: 5m"),
                format!("alert: TargetDown{n}, expr: 'up == 0', for: 5m"),
            ];
            let file = if n < plain { &mut files.plain } else { &mut files.for_each };
            add_group(file, &format!("quiet-{n}"), &rules);
        }
        files
    }

    /// Returns the groups that detect incidents. Their alerts have no `for`.
    pub(super) fn detecting() -> Self {
        let Self { mut for_each, mut plain } = Self::default();
        let alert = |file: &mut String, metric: &str| {
            add_group(file, metric, &[format!("alert: Incident, expr: '{metric} > 0'")]);
        };
        for n in 0..DETECTORS {
            alert(&mut for_each, &Detection::ForEach.metric(n));
            alert(&mut plain, &Detection::Plain.metric(n));
            let (input, output) = (Detection::Recorded.metric(n), format!("incident:max{n}"));
            let rule = format!("record: '{output}', expr: 'max by (incident) ({input})'");
            add_group(&mut for_each, &input, &[rule]);
            alert(if n % 2 == 0 { &mut for_each } else { &mut plain }, &output);
        }
        Self { for_each, plain }
    }

    /// Writes the files to `dir`, and returns the value of `ruler.rule_files`.
    pub(super) fn write(&self, dir: &Path) -> io::Result<Value> {
        std::fs::create_dir_all(dir)?;
        let (for_each, plain) = (dir.join("for-each.yml"), dir.join("plain.yml"));
        std::fs::write(&for_each, format!("groups:\n{}", self.for_each))?;
        std::fs::write(&plain, format!("groups:\n{}", self.plain))?;
        Ok(json!([{"path": for_each, "for_each": "cluster"}, plain]))
    }
}

fn add_group(file: &mut String, name: &str, rules: &[String]) {
    let _ = writeln!(file, "- name: '{name}'\n  rules: [{{{}}}]", rules.join("}, {"));
}
