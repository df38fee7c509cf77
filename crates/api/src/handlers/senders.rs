//! Handlers that list and forget the senders that write to Varve.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use serde::Serialize;
use varve_model::{Error, TenantId};
use varve_wire::v1;

use super::rules::api_types::time;
use super::rules::visibility::HIDDEN;
use crate::readable_values::ReadableSenders;
use crate::request::form::Form;
use crate::request::identity::AccessMatchers;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, success_json};
use crate::state::ProcessState;

type Reply = Result<Response, ApiError>;

/// The status of a sender, identified by its external labels.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Sender {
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
}

pub(crate) async fn list(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    access: AccessMatchers,
) -> Reply {
    let now = state.clock.now_ms();
    let senders = state.senders()?.senders(tenant.clone()).await?;
    let senders = visible_senders(&state, &tenant, &access, senders).await?;
    let statuses = senders.into_iter().map(|sender| Sender {
        cluster: sender.cluster,
        prometheus: sender.prometheus,
        replica: sender.replica,
        down: sender.down,
        newest_sample: time(sender.newest_ms),
        lag: (now - sender.newest_ms) as f64 / 1_000.0,
        last_write: time(sender.seen_ms),
        samples_per_second: sender.rate,
        rate_history: sender.rate_history,
        samples: sender.samples,
        refused: sender.refused.into_iter().collect(),
        last_refusal: sender.last_refusal,
    });
    Ok(success_json(&statuses.collect::<Vec<_>>()))
}

/// Returns the senders that the user may see, without label values of hidden series.
async fn visible_senders(
    state: &ProcessState,
    tenant: &TenantId,
    access: &AccessMatchers,
    mut senders: Vec<v1::Sender>,
) -> Result<Vec<v1::Sender>, Error> {
    if access.is_unrestricted() {
        return Ok(senders);
    }
    let readable = ReadableSenders::load(state, tenant, access).await?;
    senders.retain(|sender| {
        let label = |name: &str| match name {
            "cluster" => Some(&sender.cluster),
            "prometheus" => Some(&sender.prometheus),
            _ => None,
        };
        access.allows(label) && readable.contains(label)
    });
    // The message quotes a series, which can even belong to another sender in the same request.
    for sender in senders.iter_mut().filter(|sender| !sender.last_refusal.is_empty()) {
        HIDDEN.clone_into(&mut sender.last_refusal);
    }
    Ok(senders)
}

pub(crate) async fn forget(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    form: Form,
) -> Reply {
    let sender = v1::Sender {
        tenant: tenant.to_string(),
        cluster: form.get("cluster").to_owned(),
        prometheus: form.get("prometheus").to_owned(),
        replica: form.get("replica").to_owned(),
        ..v1::Sender::default()
    };
    state.senders()?.forget_sender(sender).await?;
    Ok(success_json(&()))
}
