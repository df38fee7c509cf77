//! Prometheus-compatible handlers of `/rules`, `/alerts` and `/alertmanagers`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use varve_model::{Matcher, TenantId};
use varve_promql::parse::quote;
use varve_wire::v1;

use super::api_types::{Alert, Group};
use super::visibility::visible_groups;
use crate::request::form::Form;
use crate::request::identity::AccessMatchers;
use crate::request::params::{parse_bool, parse_int};
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, success_json};
use crate::state::ProcessState;

type Reply = Result<Response, ApiError>;

/// The filters of a `/rules` request.
struct RuleFilter<'a> {
    form: &'a Form,
    selectors: Vec<Vec<Matcher>>,
    kind: String,
}

impl RuleFilter<'_> {
    /// Returns whether `name` passes the filter in `parameter`. An absent parameter allows every
    /// name.
    fn in_names(&self, parameter: &str, name: &str) -> bool {
        let mut names = self.form.all(parameter).peekable();
        names.peek().is_none() || names.any(|listed| listed == name)
    }

    fn matches_rule(&self, rule: &v1::Rule) -> bool {
        // Ignore templated label values, which are unknown until evaluation.
        let value = |name: &str| rule.labels.get(name).filter(|value| !value.contains("{{"));
        let is_match = |m: &Matcher| m.matches(value(m.name()).map_or("", String::as_str));
        let kind = if rule.alerting { "alert" } else { "record" };
        (self.kind.is_empty() || self.kind == kind)
            && self.in_names("rule_name[]", &rule.name)
            && (self.selectors.is_empty() || self.selectors.iter().any(|s| s.iter().all(is_match)))
    }
}

/// Returns the parts of the tenant's rule groups that the user may read.
async fn groups(
    state: &ProcessState,
    tenant: TenantId,
    access: &AccessMatchers,
) -> Result<Vec<v1::RuleGroup>, ApiError> {
    let Some(rules) = state.optional_rules()? else { return Ok(Vec::new()) };
    let groups = rules.groups(tenant.clone()).await?;
    Ok(visible_groups(state, &tenant, access, groups).await?)
}

pub(crate) async fn rules(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    access: AccessMatchers,
    form: Form,
) -> Reply {
    form.check_syntax()?;
    let selectors = form.selectors(&state.parse_options()).await?.map_err(ApiError::bad_data)?;
    let kind = form.get("type").to_lowercase();
    if !matches!(&*kind, "" | "alert" | "record") {
        let message = format!("not supported value {}", quote(&kind));
        return Err(ApiError::parameter("type", message));
    }
    let exclude = form.get("exclude_alerts").to_lowercase();
    let include_alerts = match &*exclude {
        "" => true,
        text => !parse_bool(text).map_err(|e| {
            ApiError::parameter("exclude_alerts", format!("error converting exclude_alerts: {e}"))
        })?,
    };
    let (limit, token) = page(&form)?;
    let filter = RuleFilter { form: &form, selectors, kind };
    let mut groups = groups(&state, tenant, &access).await?.into_iter().peekable();
    if !token.is_empty() {
        while groups.next_if(|group| page_token(group) != token).is_some() {}
        if groups.peek().is_none() {
            let message = format!("invalid group_next_token '{token}'. were rule groups changed?");
            return Err(ApiError::parameter("group_next_token", message));
        }
    }
    let mut selected = Vec::new();
    let mut next = None;
    for mut group in groups {
        if !filter.in_names("rule_group[]", &group.name) || !filter.in_names("file[]", &group.file)
        {
            continue;
        }
        let group_token = page_token(&group);
        group.rules.retain(|rule| filter.matches_rule(rule));
        if group.rules.is_empty() {
            continue;
        }
        if selected.len() == limit {
            next = Some(group_token);
            break;
        }
        selected.push(Group::new(group, include_alerts));
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct RuleDiscovery {
        groups: Vec<Group>,
        #[serde(skip_serializing_if = "Option::is_none")]
        group_next_token: Option<String>,
    }
    Ok(success_json(&RuleDiscovery { groups: selected, group_next_token: next }))
}

/// Returns the pagination token of a page that starts at `group`.
fn page_token(group: &v1::RuleGroup) -> String {
    URL_SAFE_NO_PAD.encode(format!("{};{}", group.file, group.name))
}

/// Parses the page size and the pagination token.
fn page(form: &Form) -> Result<(usize, &str), ApiError> {
    let (limit, token) = (form.get("group_limit"), form.get("group_next_token"));
    if limit.is_empty() {
        if !token.is_empty() {
            let message = "group_limit needs to be present in order to paginate over the groups";
            return Err(ApiError::parameter("group_next_token", message));
        }
        return Ok((usize::MAX, token));
    }
    let groups = parse_int::<i32>("ParseInt", limit)
        .map_err(|e| format!("group_limit needs to be a valid number: {e}"))
        .and_then(|n| match usize::try_from(n) {
            Ok(n @ 1..) => Ok(n),
            _ => Err("group_limit needs to be greater than 0".to_owned()),
        });
    Ok((groups.map_err(|message| ApiError::parameter("group_limit", message))?, token))
}

pub(crate) async fn alerts(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    access: AccessMatchers,
) -> Reply {
    #[derive(Serialize)]
    struct AlertDiscovery {
        alerts: Vec<Alert>,
    }
    let groups = groups(&state, tenant, &access).await?;
    let alerts = groups.into_iter().flat_map(|group| group.rules).flat_map(|rule| rule.alerts);
    Ok(success_json(&AlertDiscovery { alerts: alerts.map(Alert::from).collect() }))
}

pub(crate) async fn alertmanagers(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
) -> Reply {
    #[derive(Serialize)]
    struct Address {
        url: String,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct AlertmanagerDiscovery {
        active_alertmanagers: Vec<Address>,
        dropped_alertmanagers: Vec<Address>,
    }
    let urls =
        state.optional_rules()?.map(|rules| rules.alertmanagers(&tenant)).unwrap_or_default();
    let active_alertmanagers = urls.into_iter().map(|url| Address { url }).collect();
    Ok(success_json(&AlertmanagerDiscovery {
        active_alertmanagers,
        dropped_alertmanagers: Vec::new(),
    }))
}
