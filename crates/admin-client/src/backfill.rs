//! `varve rules backfill`: runs a backfill on a server and prints its progress and outcome.

use std::collections::BTreeMap;

use futures::future::LocalBoxFuture;
use serde::Deserialize;
use varve_model::TenantId;
use varve_model::date::CivilTime;

use crate::{AdminClient, ClientError};

/// Maximum number of alerts that are listed.
const MAX_LISTED_ALERTS: usize = 20;

/// The parameters of a backfill.
#[derive(Clone, Debug)]
pub struct BackfillOptions {
    /// The tenant, or `None` for the server's default.
    pub tenant: Option<TenantId>,
    /// The first evaluation time, in milliseconds since the epoch.
    pub start: i64,
    /// The last evaluation time, in milliseconds since the epoch.
    pub end: i64,
    /// Names of the groups to evaluate. An empty list selects all groups.
    pub groups: Vec<String>,
    /// A rule file or a single group, as YAML, to evaluate instead of the loaded groups.
    pub rules: Option<String>,
    /// The `for_each` label of the groups in `rules`.
    pub for_each: Option<String>,
    /// Whether the stored results in the time range are deleted first.
    pub replace: bool,
}

/// A line of the response.
#[derive(Deserialize)]
#[serde(tag = "status", rename_all = "lowercase")]
enum Line {
    Running { data: Report },
    Success { data: Report },
    Error { error: String },
}

/// The progress or the outcome of a backfill.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Report {
    completed: f64,
    evaluations: u64,
    stored_samples: u64,
    existing_samples: u64,
    refused_samples: u64,
    refusals: BTreeMap<String, u64>,
    failures: Vec<String>,
    alerts: Vec<Alert>,
    omitted_alerts: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Alert {
    labels: BTreeMap<String, String>,
    starts_ms: i64,
    ends_ms: Option<i64>,
}

/// Runs a backfill, and passes each line of its progress and outcome to `print`.
///
/// # Errors
/// Fails if the request fails, a rule fails, samples are refused or the rules have no results.
pub fn backfill(
    client: &AdminClient,
    options: BackfillOptions,
    print: fn(&str) -> Result<(), ClientError>,
) -> LocalBoxFuture<'_, Result<(), ClientError>> {
    Box::pin(async move {
        let BackfillOptions { tenant, start, end, groups, rules, for_each, replace } = options;
        let [start, end] = [start, end].map(|ms| {
            format!("{}.{:03}Z", CivilTime::from_unix(ms.div_euclid(1_000)), ms.rem_euclid(1_000))
        });
        let mut query = vec![("start", start), ("end", end), ("replace", replace.to_string())];
        query.extend(groups.into_iter().map(|name| ("rule_group[]", name)));
        query.extend(for_each.map(|label| ("for_each", label)));
        let mut response = client.backfill(tenant.as_ref(), &query, rules).await?;
        let mut received = Vec::new();
        let interrupted = "the connection ended before the backfill; run the command again";
        while let Some(chunk) = response.chunk().await.map_err(|_| interrupted)? {
            received.extend_from_slice(&chunk);
            while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
                match serde_json::from_slice(received.drain(..=end).as_slice())? {
                    Line::Running { data } => print(&data.counts())?,
                    Line::Success { data } => {
                        print(&data.details().join("\n"))?;
                        return data.outcome();
                    }
                    Line::Error { error } => return Err(escape_controls(&error).into()),
                }
            }
        }
        Err(interrupted.into())
    })
}

impl Report {
    fn counts(&self) -> String {
        let Self { evaluations, stored_samples, existing_samples, refused_samples, .. } = self;
        format!(
            "{:3.0}%  {evaluations} evaluations, {stored_samples} samples stored, \
             {existing_samples} already existed, {refused_samples} refused",
            (self.completed * 100.0).floor()
        )
    }

    fn details(&self) -> Vec<String> {
        let mut lines = vec![self.counts()];
        let time = |ms: i64| format!("{}Z", CivilTime::from_unix(ms.div_euclid(1_000)));
        for Alert { labels, starts_ms, ends_ms } in self.alerts.iter().take(MAX_LISTED_ALERTS) {
            let end = ends_ms.map_or_else(|| "the end".to_owned(), time);
            let (labels, start) = (varve_model::promql::label_set(labels), time(*starts_ms));
            lines.push(format!("alert {labels} fired from {start} to {end}"));
        }
        let unlisted = (self.alerts.len() + self.omitted_alerts).saturating_sub(MAX_LISTED_ALERTS);
        if unlisted > 0 {
            lines.push(format!("{unlisted} more alerts fired"));
        }
        if self.existing_samples > 0 {
            lines.push("existing samples were kept; use --replace to overwrite them".to_owned());
        }
        let refusal = |(limit, samples)| format!("refused: {samples} samples ({limit})");
        lines.extend(self.refusals.iter().map(refusal));
        lines.extend(self.failures.iter().map(|failure| format!("failed: {failure}")));
        lines.iter().map(|line| escape_controls(line)).collect()
    }

    fn outcome(&self) -> Result<(), ClientError> {
        if self.refused_samples > 0 || !self.failures.is_empty() {
            return Err("the backfill is incomplete".into());
        }
        match self.stored_samples + self.existing_samples {
            0 => Err("nothing was stored, because the rules have no results in this range".into()),
            _ => Ok(()),
        }
    }
}

/// Escapes the control characters in the names of rules and groups, which a terminal would interpret.
fn escape_controls(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        if c.is_control() { escaped.extend(c.escape_default()) } else { escaped.push(c) }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_rule_names_are_escaped() {
        let report =
            Report { failures: vec!["rule ü\u{1b}[2J\n".to_owned()], ..Report::default() };
        assert_eq!(report.details()[1], r"failed: rule ü\u{1b}[2J\n");
    }
}
