//! The command `varve tenants unused-metrics`.

use std::fmt::Write;

use serde::Deserialize;
use varve_model::{TenantId, literal_pattern};
use varve_runtime::config::HumanDuration;

use crate::format::{format_bytes, write_table};
use crate::{AdminClient, ClientError};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    values: Vec<Usage>,
    count: usize,
    total: Usage,
    all: Usage,
    caveats: Vec<String>,
    broad_selectors: Vec<BroadSelector>,
}

#[derive(Deserialize)]
struct BroadSelector {
    selector: String,
    metrics: usize,
}

#[derive(Deserialize)]
struct Usage {
    /// The metric name, which is empty in totals.
    #[serde(default)]
    value: String,
    series: u64,
    bytes: u64,
}

/// Passes the ranking of the tenant's unused metrics to `print`, and returns the relabeling rule that
/// drops the listed metrics.
///
/// # Errors
/// Fails if the request fails, if the tenant has no recent series, or if Varve may have missed reads
/// in the period.
pub async fn unused_metrics(
    client: &AdminClient,
    tenant: &TenantId,
    period: HumanDuration,
    limit: usize,
    print: impl Fn(&str) -> Result<(), ClientError>,
) -> Result<String, ClientError> {
    let query = [("period", period.to_string()), ("limit", limit.to_string())];
    let report: Report = client.unused_metrics(tenant, &query).await?;
    if report.all.series == 0 {
        return Err(format!("tenant {tenant} has no series in the last hour").into());
    }
    print(&ranking(&report, period))?;
    if !report.caveats.is_empty() {
        let caveats = report.caveats.join("\n  ");
        let summary = "no rule was generated, because these metrics may be in use";
        return Err(format!("{summary}:\n  {caveats}").into());
    }
    Ok(match report.values.is_empty() {
        true => "no rule was generated, because every metric is in use".to_owned(),
        false => drop_rule(report.values.iter().map(|metric| metric.value.as_str())),
    })
}

fn ranking(report: &Report, period: HumanDuration) -> String {
    let Report { values, count, total, all, broad_selectors, .. } = report;
    let mut out = format!(
        "{count} metrics have no recorded read in the last {period}: {} of {} series and {} of {} in \
         the last hour\n",
        total.series,
        all.series,
        format_bytes(total.bytes),
        format_bytes(all.bytes)
    );
    if !values.is_empty() {
        let mut rows = vec![["metric", "series", "bytes"].map(str::to_owned)];
        rows.extend(values.iter().map(|Usage { value, series, bytes }| {
            [value.escape_debug().to_string(), series.to_string(), format_bytes(*bytes)]
        }));
        out.push('\n');
        write_table(&rows, &mut out);
    }
    if let more @ 1.. = count.saturating_sub(values.len()) {
        let _ = writeln!(out, "and {more} more; raise --limit to include them");
    }
    if !broad_selectors.is_empty() {
        out.push_str(
            "\nThese selectors have no exact metric name, and keep metrics off the list. To list those \
             metrics,\nadd a metric name to the dashboard variable, query or rule:\n\n",
        );
        let mut rows = vec![["metrics", "selector"].map(str::to_owned)];
        rows.extend(broad_selectors.iter().map(|BroadSelector { selector, metrics }| {
            [metrics.to_string(), selector.replace(char::is_control, " ")]
        }));
        write_table(&rows, &mut out);
    }
    out
}

/// Returns the YAML for Prometheus that drops exactly the metrics `names`.
fn drop_rule<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut regex = String::new();
    // A quoted YAML string cannot contain all characters that a metric name can.
    for c in literal_pattern(names).chars() {
        match c.is_ascii_graphic() && c != '\'' {
            true => regex.push(c),
            false => regex.push_str(&format!("\\x{{{:x}}}", u32::from(c))),
        }
    }
    format!(
        "\n# Add this rule to each sender's remote_write entry for Varve, after any existing rules.\n\
         write_relabel_configs:\n  - source_labels: [__name__]\n    regex: '{regex}'\n    action: drop"
    )
}
