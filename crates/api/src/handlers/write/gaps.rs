//! Handler that lists the gaps of one sender for its repair. The response has only times, because the
//! caller may have no permission to read.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::response::Response;
use serde_json::json;
use varve_auth::Identity;
use varve_wire::v1;

use crate::request::form::Form;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, success_json};
use crate::state::WriteState;

pub(crate) async fn gaps(
    State(state): State<Arc<WriteState>>,
    Tenant(tenant): Tenant,
    caller: Option<Extension<Arc<Identity>>>,
    form: Form,
) -> Result<Response, ApiError> {
    // The user's labels replace the sender's labels, as in a write.
    let label = |name: &str| {
        let mut enforced = caller.iter().flat_map(|caller| caller.labels.iter());
        let enforced = enforced.find(|(label, _)| label == name);
        enforced.map_or(form.get(name), |(_, value)| value).to_owned()
    };
    let (tenant, cluster, prometheus) = (tenant.to_string(), label("cluster"), label("prometheus"));
    if cluster.is_empty() && prometheus.is_empty() {
        return Err(ApiError::bad_data(
            "gaps are tracked only for senders with the external label cluster or prometheus",
        ));
    }
    let sender =
        v1::Sender { tenant: tenant.clone(), cluster, prometheus, ..v1::Sender::default() };
    let v1::SenderGaps { checked_ms, gaps } = state.admin.sender_gaps(sender).await?;
    let gaps: Vec<_> = gaps.iter().map(|gap| [gap.start_ms, gap.end_ms]).collect();
    Ok(success_json(&json!({"checkedMs": checked_ms, "gaps": gaps, "tenant": tenant})))
}
