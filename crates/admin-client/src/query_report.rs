//! The output of `varve cluster queries`.

use std::fmt::Write;

use varve_wire::v1::{QueryActivity, QueryLoad, QueryRecord};

use crate::format::{format_bytes, format_unreachable, write_table};

/// Formats the load and the individual queries as tables of at most `limit` rows.
pub(crate) fn format_queries(activity: &QueryActivity, limit: usize) -> String {
    let QueryActivity { running, slowest, tenants, dashboards, queries, minutes, .. } = activity;
    let mut report = Report { out: String::new(), limit };
    let title = |subject: &str| format!("load by {subject} in the last {minutes} min");

    let header = ["tenant", "cpu", "queued", "read", "requests", "failed", "blocked"];
    report.add(&title("tenant"), header, tenants, |row| {
        let [cpu, queued, read, count, failed, blocked] = totals(row);
        [cell(&row.tenant), cpu, queued, read, count, failed, blocked]
    });
    let header = ["tenant", "dashboard", "cpu", "read", "requests", "failed", "blocked", "user"];
    report.add(&title("dashboard"), header, dashboards, |row| {
        let [cpu, _, read, count, failed, blocked] = totals(row);
        let (tenant, dashboard) = (cell(&row.tenant), cell(&row.dashboard));
        [tenant, dashboard, cpu, read, count, failed, blocked, cell(&row.user)]
    });
    let header = ["tenant", "dashboard", "panel", "cpu", "read", "requests", "blocked", "query"];
    report.add(&title("query"), header, queries, |row| {
        let [cpu, _, read, count, _, blocked] = totals(row);
        let [tenant, panel, query] = [&row.tenant, &row.panel, &row.query].map(|text| cell(text));
        let dashboard = origin(&row.dashboard, row.from_rules > 0, row.from_builtins > 0);
        [tenant, dashboard, panel, cpu, read, count, blocked, query]
    });

    let header = |first| [first, "tenant", "dashboard", "user", "time", "cpu", "read", "query"];
    report.add("running queries", header("id"), running, |query| request(&query.id, query));
    report.add("slowest queries of the last hour", header("outcome"), slowest, |query| {
        request(&query.outcome, query)
    });
    report.out + &format_unreachable(&activity.unreachable)
}

struct Report {
    out: String,
    /// Maximum number of rows per table.
    limit: usize,
}

impl Report {
    /// Adds a table with one row for each of the first items.
    fn add<T, const N: usize>(
        &mut self,
        title: &str,
        header: [&str; N],
        items: &[T],
        row: impl Fn(&T) -> [String; N],
    ) {
        let Self { out, limit } = self;
        if !out.is_empty() {
            out.push('\n');
        }
        if items.is_empty() {
            let _ = writeln!(out, "{title}: none");
            return;
        }
        let _ = writeln!(out, "{title}:");
        let mut rows = vec![header.map(str::to_owned)];
        rows.extend(items.iter().take(*limit).map(row));
        write_table(&rows, out);
        if let more @ 1.. = items.len().saturating_sub(*limit) {
            let _ = writeln!(out, "and {more} more; raise --limit to show them");
        }
    }
}

/// Returns the CPU time, the time in the queue, the bytes read, and the numbers of all, failed and
/// blocked requests.
fn totals(row: &QueryLoad) -> [String; 6] {
    let cost = row.cost.unwrap_or_default();
    let [count, failed, blocked] = [row.count, row.failed, row.blocked].map(|n| n.to_string());
    let read = format_bytes(cost.bytes_read);
    [seconds(cost.cpu_seconds), seconds(cost.queue_seconds), read, count, failed, blocked]
}

/// Returns the row of a request, with `first` in its first column.
fn request(first: &str, query: &QueryRecord) -> [String; 8] {
    let cost = query.cost.unwrap_or_default();
    let text = match query.call.as_str() {
        "query" | "query_range" => query.query.clone(),
        call => format!("{call}: {}", query.query),
    };
    [
        cell(first),
        cell(&query.tenant),
        origin(&query.dashboard, query.is_rule, query.is_builtin),
        cell(&query.user),
        seconds(cost.seconds),
        seconds(cost.cpu_seconds),
        format_bytes(cost.bytes_read),
        cell(&text),
    ]
}

/// Returns the cell of the `dashboard` column, which also marks Varve's own queries.
fn origin(dashboard: &str, is_rule: bool, is_builtin: bool) -> String {
    cell(match (is_rule, is_builtin) {
        (true, _) => "(rule)",
        (_, true) => "(built-in)",
        _ => dashboard,
    })
}

fn seconds(value: f64) -> String {
    format!("{value:.2} s")
}

/// Returns a client's text as one line. Control characters could otherwise send commands to the
/// operator's terminal.
fn cell(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.replace(char::is_control, " ") }
}
