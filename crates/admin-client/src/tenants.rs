//! The subcommands of `varve tenants`. Each returns the text to print.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use reqwest::Method;
use serde::Deserialize;
use serde_json::Value;
use varve_model::TenantId;
use varve_model::date::CivilTime;
use varve_model::shell::operand;
use varve_runtime::config::HumanDuration;
use varve_wire::v1::{TenantUsage, UnreachableNode};

use crate::format::{format_bytes, format_unreachable, write_table};
use crate::{AdminClient, ClientError};

/// The fraction of a limit from which a tenant is marked, as in the alert `VarveTenantNearLimit`.
const NEAR_LIMIT: f64 = 0.8;

#[derive(Deserialize)]
struct TenantList {
    tenants: Vec<Tenant>,
    unreachable: Vec<UnreachableNode>,
}

#[derive(Deserialize)]
struct Tenant {
    tenant: String,
    usage: TenantUsage,
    limits: BTreeMap<String, Value>,
    deletion: Option<Deletion>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Deletion {
    state: String,
    purge_at_ms: i64,
}

/// Returns a table of all tenants, sorted by active series.
///
/// # Errors
/// Fails if the request fails.
pub async fn list(client: &AdminClient) -> Result<String, ClientError> {
    let mut list: TenantList = client.tenants(Method::GET, "", &[]).await?;
    list.tenants.sort_by_key(|tenant| Reverse(tenant.usage.active_series));
    let header =
        ["tenant", "counted series", "samples/s", "refused", "stored", "query cores", "state"];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(list.tenants.iter().map(|tenant| {
        [
            tenant.tenant.clone(),
            tenant.series(),
            format!("{:.0}", tenant.usage.samples_per_second),
            tenant.usage.rejected_samples.values().sum::<u64>().to_string(),
            tenant.stored(),
            format!("{:.2}", tenant.usage.query_cpu_cores),
            tenant.state(),
        ]
    }));
    let mut out = String::new();
    write_table(&rows, &mut out);
    Ok(out + &format_unreachable(&list.unreachable))
}

/// Returns the usage and all effective limits of a tenant.
///
/// # Errors
/// Fails if the request fails.
pub async fn show(client: &AdminClient, tenant: &TenantId) -> Result<String, ClientError> {
    let list: TenantList = client.tenants(Method::GET, &format!("/{tenant}"), &[]).await?;
    let tenant = list.first()?;
    let usage = &tenant.usage;
    let row = |name: &str, value: String| [name.to_owned(), value];
    let mut rows = vec![
        row("tenant", tenant.tenant.clone()),
        row("state", tenant.state()),
        row("counted series", tenant.series()),
        row("samples/s", format!("{:.0}", usage.samples_per_second)),
        row("  at the busiest distributor", tenant.rate()),
        row("stored", tenant.stored()),
        row("query cores", format!("{:.2}", usage.query_cpu_cores)),
        row("", String::new()),
        row("since the nodes started:", String::new()),
        row("  accepted samples", usage.accepted_samples.to_string()),
    ];
    let rejected: BTreeMap<_, _> = usage.rejected_samples.iter().collect();
    rows.extend(rejected.iter().map(|(why, n)| row(&format!("  refused: {why}"), n.to_string())));
    let (evaluations, failed) = (usage.rule_evaluations, usage.failed_rule_evaluations);
    rows.extend([
        row("  queries", usage.queries.to_string()),
        row("  query CPU", format!("{:.1} s", usage.query_cpu_seconds)),
        row("  read by queries", format_bytes(usage.query_read_bytes)),
        row("  rule evaluations", format!("{evaluations} ({failed} failed)")),
        row("", String::new()),
        row("effective limits:", String::new()),
    ]);
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    rows.extend(tenant.limits.iter().map(|(key, value)| row(&format!("  {key}"), text(value))));
    let mut out = String::new();
    write_table(&rows, &mut out);
    Ok(out + &format_unreachable(&list.unreachable))
}

/// Schedules the deletion of a tenant.
///
/// # Errors
/// Fails if a request fails. If `confirmed` is false, nothing is deleted, and the error describes
/// the tenant's data.
pub async fn delete(
    client: &AdminClient,
    tenant: &TenantId,
    grace_period: Option<HumanDuration>,
    confirmed: bool,
) -> Result<String, ClientError> {
    if !confirmed {
        let list: TenantList = client.tenants(Method::GET, &format!("/{tenant}"), &[]).await?;
        let (series, stored) = (list.first()?.usage.active_series, list.first()?.stored());
        return Err(format!(
            "{}this deletes tenant {tenant} with {series} series, {stored} of stored data, \
             its uploaded rules and its pushed metrics; add --yes to schedule the deletion",
            format_unreachable(&list.unreachable)
        )
        .into());
    }
    let mut query = vec![("confirm", tenant.to_string())];
    query.extend(grace_period.map(|period| ("grace_period", format!("{}ms", period.as_ms()))));
    let deletion: Deletion =
        client.tenants(Method::POST, &format!("/{tenant}/delete"), &query).await?;
    Ok(format!(
        "queries of tenant {tenant} are now rejected, and its data will be removed at {}; until \
         then, `varve tenants restore {}` cancels the deletion",
        deletion.purge_time(),
        operand(tenant.as_str())
    ))
}

/// Cancels a scheduled deletion, or allows the name of a deleted tenant to be used again.
///
/// # Errors
/// Fails if the tenant has no deletion, is being purged, or the request fails.
pub async fn restore(client: &AdminClient, tenant: &TenantId) -> Result<String, ClientError> {
    client.restore_tenant(tenant).await?;
    Ok(format!("tenant {tenant} accepts writes and queries again"))
}

impl TenantList {
    fn first(&self) -> Result<&Tenant, ClientError> {
        self.tenants.first().ok_or_else(|| "the response contains no tenant".into())
    }
}

impl Tenant {
    /// Returns the value of a numeric limit, or `None` if it is unlimited.
    fn limit(&self, key: &str) -> Option<f64> {
        self.limits.get(key)?.as_f64().filter(|limit| *limit > 0.0)
    }

    fn against_limit(&self, used: f64, key: &str) -> String {
        match self.limit(key) {
            Some(limit) => format!("{used:.0} of {limit} ({:.0}%)", 100.0 * used / limit),
            None => format!("{used:.0}"),
        }
    }

    fn series(&self) -> String {
        self.against_limit(self.usage.active_series as f64, "max_series")
    }

    fn rate(&self) -> String {
        self.against_limit(self.usage.max_distributor_samples_per_second, "ingestion_rate")
    }

    fn stored(&self) -> String {
        self.usage.stored_bytes.map_or_else(|| "-".to_owned(), format_bytes)
    }

    /// Returns whether the tenant has no samples, as is the case for a misspelled name.
    fn is_empty(&self) -> bool {
        let TenantUsage { active_series, accepted_samples, stored_bytes, .. } = self.usage;
        (active_series, accepted_samples, stored_bytes) == (0, 0, Some(0))
    }

    fn state(&self) -> String {
        let used = [
            ("max_series", self.usage.active_series as f64),
            ("ingestion_rate", self.usage.max_distributor_samples_per_second),
        ];
        let shares = used.iter().filter_map(|(key, n)| Some((key, n / self.limit(key)?)));
        match (&self.deletion, shares.max_by(|a, b| a.1.total_cmp(&b.1))) {
            (Some(deletion), _) if deletion.state == "scheduled" => {
                format!("deletion scheduled for {}", deletion.purge_time())
            }
            (Some(deletion), _) => deletion.state.clone(),
            (None, Some((key, share))) if share >= 1.0 => format!("at {key}"),
            (None, Some((key, share))) if share > NEAR_LIMIT => format!("near {key}"),
            (None, _) if self.is_empty() => "no data".to_owned(),
            (None, _) => "ok".to_owned(),
        }
    }
}

impl Deletion {
    fn purge_time(&self) -> String {
        format!("{}Z", CivilTime::from_unix(self.purge_at_ms / 1000))
    }
}
