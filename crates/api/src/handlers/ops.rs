//! Handlers for health checks, metrics, the configuration, and manual shipping and compaction.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use prometheus::{Encoder, TextEncoder};
use varve_service::CompactionReport;

use crate::request::form::Form;
use crate::request::tenant::OptionalTenant;
use crate::response::envelope::{ApiError, success};
use crate::response::json::{push_list, push_string};
use crate::state::ProcessState;

pub(crate) async fn healthy() -> &'static str {
    "Varve is healthy.\n"
}

pub(crate) async fn ready(State(state): State<Arc<ProcessState>>) -> Response {
    match state.admin.ready().await {
        Ok(None) => "Varve is ready.\n".into_response(),
        Ok(Some(warning)) => format!("Varve is ready, but {warning}\n").into_response(),
        Err(reason) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")).into_response()
        }
    }
}

pub(crate) async fn metrics(State(state): State<Arc<ProcessState>>) -> Response {
    let encoder = TextEncoder::new();
    let mut body = Vec::new();
    match encoder.encode(&state.registry.gather(), &mut body) {
        Ok(()) => {
            let kind = encoder.format_type().to_owned();
            ([(CONTENT_TYPE, kind)], body).into_response()
        }
        Err(e) => {
            let message = format!("failed to encode metrics: {e}\n");
            (StatusCode::INTERNAL_SERVER_ERROR, message).into_response()
        }
    }
}

pub(crate) async fn config(State(state): State<Arc<ProcessState>>) -> Response {
    ([(CONTENT_TYPE, "application/yaml; charset=utf-8")], state.admin.config_yaml()).into_response()
}

pub(crate) async fn ship(State(state): State<Arc<ProcessState>>) -> Result<Response, ApiError> {
    let blocks = state.admin.ship().await?;
    Ok(success(|out| {
        out.push_str("{\"blocks\":");
        push_list(out, &blocks, |out, id| push_string(out, id));
        out.push('}');
    }))
}

/// Compacts the request's tenant, or all tenants if the request specifies none.
pub(crate) async fn compact(
    State(state): State<Arc<ProcessState>>,
    OptionalTenant(tenant): OptionalTenant,
    form: Form,
) -> Result<Response, ApiError> {
    form.check_syntax()?;
    let tenants = state.admin.compact(tenant, form.flag("force")?).await?;
    Ok(success(|out| {
        out.push_str("{\"tenants\":");
        push_list(out, &tenants, push_report);
        out.push('}');
    }))
}

fn push_report(out: &mut String, report: &CompactionReport) {
    out.push_str("{\"tenant\":");
    push_string(out, &report.tenant);
    for (name, ids) in
        [("replaced", &report.replaced), ("created", &report.created), ("expired", &report.expired)]
    {
        out.push_str(&format!(",\"{name}\":"));
        push_list(out, ids, |out, id| push_string(out, id));
    }
    out.push_str(",\"quarantined\":");
    push_list(out, &report.quarantined, |out, (id, reason)| {
        out.push_str("{\"ulid\":");
        push_string(out, id);
        out.push_str(",\"reason\":");
        push_string(out, reason);
        out.push('}');
    });
    out.push('}');
}
