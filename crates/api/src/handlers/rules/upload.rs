//! The Mimir-compatible ruler API, used by mimirtool, Grafana's rule editor and Alloy. Requests and
//! responses are YAML.

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use varve_model::ErrorKind;
use varve_runtime::config::expanded_size;

use crate::request::body::receive_body;
use crate::request::scope::RequestScope;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, json};
use crate::state::ProcessState;

/// Maximum size of a request body with rules, in bytes.
const MAX_BODY: usize = 4 << 20;
/// Number of copies of a YAML document that exist while it is deserialized.
const YAML_COPIES: usize = 2;

type Reply = Result<Response, ApiError>;
/// Path parameters by name. A map is needed because the path may also contain the tenant.
type PathParams = Path<HashMap<String, String>>;

fn accepted() -> Response {
    json(
        StatusCode::ACCEPTED,
        "{\"status\":\"success\",\"data\":null,\"errorType\":\"\",\"error\":\"\"}",
    )
}

pub(crate) async fn list(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    Path(mut params): PathParams,
) -> Reply {
    let (namespace, group) = (params.remove("namespace"), params.remove("group"));
    let yaml = state.rules()?.uploaded_yaml(tenant, namespace, group).await;
    let mut response = match yaml {
        Ok(yaml) => yaml.into_response(),
        // Return this error as plain text, because clients match on the message.
        Err(error) if error.kind == ErrorKind::NotFound => {
            return Ok(ApiError::from(error).into_text());
        }
        Err(error) => return Err(error.into()),
    };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/yaml"));
    Ok(response)
}

pub(crate) async fn upload(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    Path(mut params): PathParams,
    request: Request,
) -> Reply {
    let namespace = params.remove("namespace").unwrap_or_default();
    let (parts, body) = request.into_parts();
    let scope = RequestScope::of(&parts.extensions);
    let yaml = receive_yaml(&parts.headers, body, &scope).await?;
    Arc::clone(state.rules()?).upload(tenant, namespace, &yaml, scope.memory()).await?;
    Ok(accepted())
}

/// Reads a body with rules, and charges the memory for deserializing it.
pub(super) async fn receive_yaml(
    headers: &HeaderMap,
    body: Body,
    scope: &RequestScope,
) -> Result<String, ApiError> {
    let body = receive_body(headers, body, (MAX_BODY, ""), scope.memory()).await??;
    let yaml = String::from_utf8(body.into())
        .map_err(|_| ApiError::bad_data("request body is not valid UTF-8"))?;
    let limit = scope.limit() / YAML_COPIES;
    scope.parse(|memory| memory.charge(YAML_COPIES * expanded_size(&yaml, limit))).await??;
    Ok(yaml)
}

pub(crate) async fn remove(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    Path(mut params): PathParams,
) -> Reply {
    let namespace = params.remove("namespace").unwrap_or_default();
    Arc::clone(state.rules()?).remove(tenant, namespace, params.remove("group")).await?;
    Ok(accepted())
}
