//! Prometheus-compatible handlers of `/rules`, `/alerts` and `/alertmanagers`. Each accepts several
//! tenants.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::TryStreamExt;
use serde::Serialize;
use varve_model::{AccessMatchers, Matcher, TenantId};
use varve_promql::parse::quote;
use varve_runtime::TimeSlice;
use varve_wire::v1;

use super::api_types::{Alert, Group};
use super::tenant_names::{add_tenant, split_tenant};
use super::visibility::visible_groups;
use crate::request::form::Form;
use crate::request::identity::Access;
use crate::request::params::{parse_bool, parse_int};
use crate::request::scope::RequestScope;
use crate::request::tenant::Tenants;
use crate::response::envelope::{ApiError, success_json};
use crate::response::tenant_list::{ListBody, fetch_each};
use crate::state::ProcessState;

type Reply = Result<Response, ApiError>;

/// The filters of a `/rules` request.
struct RuleFilter<'a> {
    form: &'a Form,
    selectors: Vec<Vec<Matcher>>,
    kind: String,
    /// Whether file names start with their tenant.
    has_several_tenants: bool,
}

impl RuleFilter<'_> {
    /// Returns whether `name` passes the filter in `parameter`. An absent parameter allows every
    /// name.
    fn in_names(&self, parameter: &str, name: &str) -> bool {
        let mut names = self.form.all(parameter).peekable();
        names.peek().is_none() || names.any(|listed| listed == name)
    }

    /// Returns whether the group passes the filters. A file name matches with or without its tenant.
    fn matches_group(&self, group: &v1::RuleGroup) -> bool {
        let split = split_tenant(&group.file).filter(|_| self.has_several_tenants);
        self.in_names("rule_group[]", &group.name)
            && (self.in_names("file[]", &group.file)
                || split.is_some_and(|(_, file)| self.in_names("file[]", file)))
    }

    async fn matches_rule(&self, rule: &v1::Rule, slice: &mut TimeSlice) -> bool {
        let kind = if rule.alerting { "alert" } else { "record" };
        if !(self.kind.is_empty() || self.kind == kind) || !self.in_names("rule_name[]", &rule.name)
        {
            return false;
        }
        for matchers in &self.selectors {
            if slice.run(Matcher::all_in_steps(matchers, |name| static_label(rule, name))).await {
                return true;
            }
        }
        self.selectors.is_empty()
    }
}

/// Returns the value of a rule's label. A templated value is unknown until evaluation, and is ignored.
fn static_label<'a>(rule: &'a v1::Rule, name: &str) -> &'a str {
    rule.labels.get(name).filter(|value| !value.contains("{{")).map_or("", String::as_str)
}

/// Returns the parts of the rule groups of `tenant` that the user may read. `requested` has all tenants
/// of the request.
async fn groups(
    state: &ProcessState,
    requested: &Tenants,
    tenant: TenantId,
    access: &AccessMatchers,
) -> Result<Vec<v1::RuleGroup>, ApiError> {
    let Some(rules) = state.optional_rules()? else { return Ok(Vec::new()) };
    let mut groups = rules.groups(tenant.clone()).await?;
    // As in a query, the user's matchers also apply to the tenant label.
    if requested.has_several() {
        groups.iter_mut().for_each(|group| add_tenant(group, &tenant));
    }
    Ok(visible_groups(state, &tenant, access, groups).await?)
}

pub(crate) async fn rules(
    State(state): State<Arc<ProcessState>>,
    tenants: Tenants,
    Access(access): Access,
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
    let has_several_tenants = tenants.has_several();
    let filter = RuleFilter { form: &form, selectors, kind, has_several_tenants };
    let mut body = ListBody::new("{\"groups\":", &tenants, &form.scope);
    let (mut has_started, mut slice) = (token.is_empty(), TimeSlice::default());
    let remaining = &tenants.0[first_tenant(&tenants, token)..];
    let mut lists = fetch_each(remaining, |tenant| groups(&state, &tenants, tenant, &access));
    while let Some(list) = lists.try_next().await? {
        for mut group in list {
            has_started = has_started || page_token(&group) == token;
            if !has_started || !filter.matches_group(&group) {
                continue;
            }
            for rule in std::mem::take(&mut group.rules) {
                slice.checkpoint().await;
                if filter.matches_rule(&rule, &mut slice).await {
                    group.rules.push(rule);
                }
            }
            if group.rules.is_empty() {
                continue;
            }
            if body.len() == limit {
                return Ok(
                    body.finish(&format!(",\"groupNextToken\":\"{}\"}}", page_token(&group)))
                );
            }
            body.push(&Group::new(group, include_alerts))?;
        }
        if !has_started {
            let message = format!("invalid group_next_token '{token}'. were rule groups changed?");
            return Err(ApiError::parameter("group_next_token", message));
        }
    }
    Ok(body.finish("}"))
}

/// Returns the index of the tenant at which the page of `token` starts, or 0 if the token names none.
fn first_tenant(tenants: &Tenants, token: &str) -> usize {
    let decoded = URL_SAFE_NO_PAD.decode(token).unwrap_or_default();
    let named = str::from_utf8(&decoded).ok().and_then(split_tenant).map(|(tenant, _)| tenant);
    tenants.0.iter().position(|tenant| Some(tenant.as_str()) == named).unwrap_or(0)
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
    Extension(scope): Extension<Arc<RequestScope>>,
    tenants: Tenants,
    Access(access): Access,
) -> Reply {
    let mut body = ListBody::new("{\"alerts\":", &tenants, &scope);
    let mut lists = fetch_each(&tenants.0, |tenant| groups(&state, &tenants, tenant, &access));
    while let Some(list) = lists.try_next().await? {
        for alert in list.into_iter().flat_map(|group| group.rules).flat_map(|rule| rule.alerts) {
            body.push(&Alert::from(alert))?;
        }
    }
    Ok(body.finish("}"))
}

pub(crate) async fn alertmanagers(
    State(state): State<Arc<ProcessState>>,
    Tenants(tenants): Tenants,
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
    let mut urls = Vec::new();
    if let Some(rules) = state.optional_rules()? {
        for url in tenants.iter().flat_map(|tenant| rules.alertmanagers(tenant)) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
    }
    let active_alertmanagers = urls.into_iter().map(|url| Address { url }).collect();
    Ok(success_json(&AlertmanagerDiscovery {
        active_alertmanagers,
        dropped_alertmanagers: Vec::new(),
    }))
}
