//! Handlers that list and forget the senders that write to Varve, and dismiss their gaps.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::response::Response;
use futures::TryStreamExt;
use serde::Serialize;
use varve_model::{AccessMatchers, TENANT_LABEL, TenantId, TimeRange};
use varve_service::TenantProgress;
use varve_wire::v1;

use super::rules::api_types::time;
use super::rules::visibility::HIDDEN;
use crate::readable_values::ReadableSenders;
use crate::request::form::Form;
use crate::request::identity::Access;
use crate::request::scope::RequestScope;
use crate::request::tenant::{Tenant, Tenants};
use crate::response::envelope::{ApiError, success_json};
use crate::response::tenant_list::{ListBody, fetch_each};
use crate::state::ProcessState;

type Reply = Result<Response, ApiError>;

/// The status of a sender, identified by its external labels.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Sender {
    /// The sender's tenant, if the request lists several.
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    cluster: String,
    prometheus: String,
    replica: String,
    /// Whether the sender has not written for `ruler.sender_down_after`.
    down: bool,
    newest_sample: String,
    /// Age of the newest sample, in seconds.
    lag: f64,
    last_write: String,
    samples_per_second: f64,
    /// Samples per second for each minute of up to one hour, ending with the current minute.
    rate_history: Vec<f32>,
    samples: u64,
    /// Number of refused samples by reason.
    refused: BTreeMap<String, u64>,
    last_refusal: String,
    /// Whether samples were refused in the last five minutes.
    recently_refused: bool,
    /// The periods that no replica has delivered.
    gaps: Vec<Gap>,
}

/// A gap, as the timestamps of the samples before and after it.
#[derive(Serialize)]
struct Gap {
    start: String,
    end: String,
}

impl Sender {
    fn new(sender: v1::Sender, tenant: Option<String>, now_ms: i64) -> Self {
        Self {
            tenant,
            cluster: sender.cluster,
            prometheus: sender.prometheus,
            replica: sender.replica,
            down: sender.down,
            newest_sample: time(sender.newest_ms),
            lag: (now_ms - sender.newest_ms) as f64 / 1_000.0,
            last_write: time(sender.seen_ms),
            samples_per_second: sender.rate,
            rate_history: sender.rate_history,
            samples: sender.samples,
            refused: sender.refused.into_iter().collect(),
            last_refusal: sender.last_refusal,
            recently_refused: sender.recently_refused,
            gaps: sender
                .gaps
                .iter()
                .map(|gap| Gap { start: time(gap.start_ms), end: time(gap.end_ms) })
                .collect(),
        }
    }
}

pub(crate) async fn list(
    State(state): State<Arc<ProcessState>>,
    Extension(scope): Extension<Arc<RequestScope>>,
    tenants: Tenants,
    Access(access): Access,
) -> Reply {
    let (state, access, now) = (&state, &access, state.clock.now_ms());
    let mut body = ListBody::new("", &tenants, &scope);
    let mut lists = fetch_each(&tenants.0, |tenant| async move {
        Ok((visible_senders(state, &tenant, access).await?, tenant))
    });
    while let Some((senders, tenant)) = lists.try_next().await? {
        for sender in senders {
            let tenant = tenants.has_several().then(|| tenant.to_string());
            body.push(&Sender::new(sender, tenant, now))?;
        }
    }
    Ok(body.finish(""))
}

/// Returns the tenant's senders that the user may see, without label values of hidden series.
async fn visible_senders(
    state: &ProcessState,
    tenant: &TenantId,
    access: &AccessMatchers,
) -> Result<Vec<v1::Sender>, ApiError> {
    let mut senders = state.senders()?.senders(tenant.clone()).await?;
    if access.is_unrestricted() {
        return Ok(senders);
    }
    let is_visible = visibility(state, tenant, access).await?;
    senders.retain(|sender| {
        is_visible(&sender.cluster, &sender.prometheus)
            && access.allows(labels(&sender.cluster, &sender.prometheus))
    });
    // The message quotes a series, which can even belong to another sender in the same request.
    for sender in senders.iter_mut().filter(|sender| !sender.last_refusal.is_empty()) {
        HIDDEN.clone_into(&mut sender.last_refusal);
    }
    Ok(senders)
}

/// Returns a function that decides whether the user may read series of the sender with a `cluster` and a
/// `prometheus` label.
async fn visibility<'a>(
    state: &ProcessState,
    tenant: &TenantId,
    access: &'a AccessMatchers,
) -> Result<impl Fn(&String, &String) -> bool + use<'a>, ApiError> {
    let is_hidden =
        access.rejects(TENANT_LABEL, tenant.as_str()) || state.hidden_local_label(access).is_some();
    let readable = match is_hidden {
        true => None,
        false => Some(ReadableSenders::load(state, tenant, access).await?),
    };
    Ok(move |cluster: &String, prometheus: &String| {
        let is_rejected =
            access.rejects("cluster", cluster) || access.rejects("prometheus", prometheus);
        !is_rejected
            && readable
                .as_ref()
                .is_some_and(|readable| readable.contains(labels(cluster, prometheus)))
    })
}

/// Returns a function that looks up the labels of a sender.
fn labels<'a>(cluster: &'a String, prometheus: &'a String) -> impl Fn(&str) -> Option<&'a String> {
    move |name| match name {
        "cluster" => Some(cluster),
        "prometheus" => Some(prometheus),
        _ => None,
    }
}

/// Returns the progress of the tenant's senders, which the rules of other clusters follow.
pub(crate) async fn progress(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    Access(access): Access,
) -> Reply {
    let mut progress = state.senders()?.progress(tenant.clone()).await;
    if !access.is_unrestricted() {
        let is_visible = visibility(&state, &tenant, &access).await?;
        let TenantProgress { senders, stale, forgotten, independent, unreachable: _ } =
            &mut progress;
        senders.retain(|sender| is_visible(&sender.cluster, &sender.prometheus));
        let has_sender = |cluster: &String| senders.iter().any(|sender| sender.cluster == *cluster);
        stale.retain(has_sender);
        independent.retain(has_sender);
        forgotten.retain(|cluster, _| is_visible(cluster, &String::new()));
    }
    Ok(success_json(&progress))
}

/// Returns the sender that the parameters of a request identify.
fn named_sender(tenant: &TenantId, form: &Form) -> v1::Sender {
    v1::Sender {
        tenant: tenant.to_string(),
        cluster: form.get("cluster").to_owned(),
        prometheus: form.get("prometheus").to_owned(),
        replica: form.get("replica").to_owned(),
        ..v1::Sender::default()
    }
}

pub(crate) async fn forget(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    form: Form,
) -> Reply {
    state.senders()?.forget_sender(named_sender(&tenant, &form)).await?;
    Ok(success_json(&()))
}

pub(crate) async fn dismiss_gaps(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    form: Form,
) -> Reply {
    let range = form.admin_range(state.clock.now_ms())?.unwrap_or(TimeRange::ALL);
    let gaps = vec![v1::Gap { start_ms: range.start, end_ms: range.end }];
    state.senders()?.dismiss_gaps(v1::Sender { gaps, ..named_sender(&tenant, &form) }).await?;
    Ok(success_json(&()))
}
