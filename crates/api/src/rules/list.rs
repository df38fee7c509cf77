//! `/rules`, `/alerts` and `/alertmanagers` as Prometheus answers them.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use varve_model::{Matcher, TenantId};
use varve_promql::parse::quote;
use varve_wire::v1;

use super::RulesState;
use super::shown::{Alert, Group};
use crate::access::Sight;
use crate::params::{Form, parse_bool, parse_int};
use crate::reply::{ApiError, success};
use crate::tenant::Tenant;

type Reply = Result<Response, ApiError>;

pub(super) fn json(data: &impl Serialize) -> Response {
    success(|out| out.push_str(&serde_json::to_string(data).unwrap_or_default()))
}

/// Which groups and rules are asked for.
struct Wanted<'a> {
    form: &'a Form,
    selectors: Vec<Vec<Matcher>>,
    kind: String,
}

impl Wanted<'_> {
    /// Whether a name is among those of a parameter, or none are given.
    fn names(&self, parameter: &str, name: &str) -> bool {
        let mut names = self.form.all(parameter).peekable();
        names.peek().is_none() || names.any(|wanted| wanted == name)
    }

    fn takes(&self, rule: &v1::Rule) -> bool {
        // What a template makes is not known.
        let value = |name: &str| rule.labels.get(name).filter(|value| !value.contains("{{"));
        let fits = |m: &Matcher| m.matches(value(m.name()).map_or("", String::as_str));
        let kind = if rule.alerting { "alert" } else { "record" };
        (self.kind.is_empty() || self.kind == kind)
            && self.names("rule_name[]", &rule.name)
            && (self.selectors.is_empty() || self.selectors.iter().any(|s| s.iter().all(fits)))
    }
}

/// The groups of a tenant, with the alerts that the caller sees.
async fn groups(
    state: &RulesState,
    tenant: TenantId,
    sight: &Sight,
) -> Result<Vec<v1::RuleGroup>, ApiError> {
    let Some(rules) = state.rules()? else { return Ok(Vec::new()) };
    let mut groups = rules.groups(tenant).await?;
    for rule in groups.iter_mut().flat_map(|group| &mut group.rules) {
        rule.alerts.retain(|alert| sight.has(|name| alert.labels.get(name)));
        if !sight.is_whole() && !rule.last_error.is_empty() {
            "it may name series that the caller does not see".clone_into(&mut rule.last_error);
        }
    }
    Ok(groups)
}

pub(super) async fn rules(
    State(state): State<Arc<RulesState>>,
    Tenant(tenant): Tenant,
    sight: Sight,
    form: Form,
) -> Reply {
    form.whole()?;
    let selectors = form.selectors(&state.admin.language()).map_err(ApiError::bad_data)?;
    let kind = form.get("type").to_lowercase();
    if !matches!(&*kind, "" | "alert" | "record") {
        let why = format!("not supported value {}", quote(&kind));
        return Err(ApiError::parameter("type", why));
    }
    let exclude = form.get("exclude_alerts").to_lowercase();
    let shows_alerts = match &*exclude {
        "" => true,
        text => !parse_bool(text).map_err(|e| {
            ApiError::parameter("exclude_alerts", format!("error converting exclude_alerts: {e}"))
        })?,
    };
    let (limit, token) = page(&form)?;
    let wanted = Wanted { form: &form, selectors, kind };
    let mut groups = groups(&state, tenant, &sight).await?.into_iter().peekable();
    if !token.is_empty() {
        while groups.next_if(|group| place(group) != token).is_some() {}
        if groups.peek().is_none() {
            let why = format!("invalid group_next_token '{token}'. were rule groups changed?");
            return Err(ApiError::parameter("group_next_token", why));
        }
    }
    let mut shown = Vec::new();
    let mut next = None;
    for mut group in groups {
        if !wanted.names("rule_group[]", &group.name) || !wanted.names("file[]", &group.file) {
            continue;
        }
        let place = place(&group);
        group.rules.retain(|rule| wanted.takes(rule));
        if group.rules.is_empty() {
            continue;
        }
        if shown.len() == limit {
            next = Some(place);
            break;
        }
        shown.push(Group::new(group, shows_alerts));
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Found {
        groups: Vec<Group>,
        #[serde(skip_serializing_if = "Option::is_none")]
        group_next_token: Option<String>,
    }
    Ok(json(&Found { groups: shown, group_next_token: next }))
}

/// Where a page of groups begins.
fn place(group: &v1::RuleGroup) -> String {
    URL_SAFE_NO_PAD.encode(format!("{};{}", group.file, group.name))
}

/// How many groups are wanted at most, and the first.
fn page(form: &Form) -> Result<(usize, &str), ApiError> {
    let (limit, token) = (form.get("group_limit"), form.get("group_next_token"));
    if limit.is_empty() {
        if !token.is_empty() {
            let why = "group_limit needs to be present in order to paginate over the groups";
            return Err(ApiError::parameter("group_next_token", why));
        }
        return Ok((usize::MAX, token));
    }
    let groups = parse_int::<i32>("ParseInt", limit)
        .map_err(|e| format!("group_limit needs to be a valid number: {e}"))
        .and_then(|n| match usize::try_from(n) {
            Ok(n @ 1..) => Ok(n),
            _ => Err("group_limit needs to be greater than 0".to_owned()),
        });
    Ok((groups.map_err(|why| ApiError::parameter("group_limit", why))?, token))
}

pub(super) async fn alerts(
    State(state): State<Arc<RulesState>>,
    Tenant(tenant): Tenant,
    sight: Sight,
) -> Reply {
    #[derive(Serialize)]
    struct Found {
        alerts: Vec<Alert>,
    }
    let groups = groups(&state, tenant, &sight).await?;
    let alerts = groups.into_iter().flat_map(|group| group.rules).flat_map(|rule| rule.alerts);
    Ok(json(&Found { alerts: alerts.map(Alert::from).collect() }))
}

pub(super) async fn alertmanagers(State(state): State<Arc<RulesState>>) -> Reply {
    #[derive(Serialize)]
    struct Address {
        url: String,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Found {
        active_alertmanagers: Vec<Address>,
        dropped_alertmanagers: Vec<Address>,
    }
    let urls = state.rules()?.map(|rules| rules.alertmanagers()).unwrap_or_default();
    let active_alertmanagers = urls.into_iter().map(|url| Address { url }).collect();
    Ok(json(&Found { active_alertmanagers, dropped_alertmanagers: Vec::new() }))
}
