//! Handler of `/admin/rules/backfill`, which evaluates rules over a past time range.
//!
//! A backfill stops when its client disconnects. The exception is a backfill that replaces results,
//! because stopping it would leave a gap.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, Request, State};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use varve_model::{Error, ErrorKind, TenantId};
use varve_service::{BackfillProgress, BackfillReport, BackfillRequest, Rules};

use super::upload::receive_yaml;
use crate::handlers::deletions::require_admin_api;
use crate::request::form::{Form, has_form_body};
use crate::request::scope::RequestScope;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, success_json};
use crate::state::ProcessState;

/// The content type of a response with progress reports: one JSON object per line.
pub(crate) const PROGRESS_CONTENT_TYPE: &str = "application/x-ndjson";
/// Interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn backfill(
    State(state): State<Arc<ProcessState>>,
    Tenant(tenant): Tenant,
    request: Request,
) -> Result<Response, ApiError> {
    let (form, rules) = read_request(request).await?;
    let range = form.admin_range(state.clock.now_ms())?;
    let range = range.filter(|range| range.start > i64::MIN && range.end < i64::MAX);
    let range = range.ok_or_else(|| ApiError::bad_data("start and end are required"))?;
    if range.is_empty() {
        return Err(ApiError::bad_data("end must not be before start"));
    }
    let (replace, reports_progress) = (form.flag("replace")?, form.flag("progress")?);
    if replace {
        require_admin_api(&state, &tenant)?;
    }
    let groups = form.all("rule_group[]").map(str::to_owned).collect();
    let for_each = Some(form.get("for_each").to_owned()).filter(|label| !label.is_empty());
    let memory = form.scope.memory().clone();
    let request = BackfillRequest { range, groups, rules, for_each, replace, memory };
    let mut task = BackfillTask::spawn(Arc::clone(state.rules()?), tenant, request);
    // An invalid request ends without any progress, so it gets an error status in both modes.
    if reports_progress && task.progress.changed().await.is_ok() {
        return Ok(task.into_progress_response());
    }
    Ok(task.response().await)
}

/// Returns the parameters of a request, and the rules in its body.
async fn read_request(request: Request) -> Result<(Form, Option<String>), ApiError> {
    if has_form_body(request.headers()) {
        let form = Form::from_request(request, &()).await?;
        // curl declares any body as a form. Ignoring such rules would backfill all loaded groups.
        if form.check_syntax().is_err() || form.keys().any(|name| name.contains(':')) {
            let message = "the request body is not a valid form; to send rules, set the header \
                           Content-Type: application/yaml";
            return Err(ApiError::unsupported(message.to_owned()));
        }
        return Ok((form, None));
    }
    let (parts, body) = request.into_parts();
    let rules = receive_yaml(&parts.headers, body, &RequestScope::of(&parts.extensions)).await?;
    let form = Form::from_request(Request::from_parts(parts, Body::empty()), &()).await?;
    Ok((form, Some(rules).filter(|rules| !rules.is_empty())))
}

/// A running backfill.
struct BackfillTask {
    handle: JoinHandle<Result<BackfillReport, Error>>,
    progress: watch::Receiver<BackfillProgress>,
    stops_on_drop: bool,
}

impl BackfillTask {
    fn spawn(rules: Arc<dyn Rules>, tenant: TenantId, request: BackfillRequest) -> Self {
        let (sender, progress) = watch::channel(BackfillProgress::default());
        let stops_on_drop = !request.replace;
        let handle = tokio::spawn(async move {
            let publish = move |progress| sender.send_modify(|latest| *latest = progress);
            rules.backfill(tenant, request, &publish).await
        });
        Self { handle, progress, stops_on_drop }
    }

    /// Waits for the end of the backfill and returns its report or error.
    async fn response(&mut self) -> Response {
        let result = (&mut self.handle).await.unwrap_or_else(|error| {
            Err(Error::new(ErrorKind::Internal, format!("failed to backfill rules: {error}")))
        });
        match result {
            Ok(report) => success_json(&report),
            Err(error) => ApiError::from(error).into_response(),
        }
    }

    /// Returns a response with periodic progress lines. The last line is the body of
    /// [`Self::response`].
    fn into_progress_response(self) -> Response {
        let parts = stream::unfold(Some((self, Duration::ZERO)), |next| async move {
            let (mut task, delay) = next?;
            if let Ok(response) = tokio::time::timeout(delay, task.response()).await {
                return Some((response.into_body(), None));
            }
            let line = json!({"status": "running", "data": *task.progress.borrow()});
            Some((Body::from(line.to_string()), Some((task, PROGRESS_INTERVAL))))
        });
        let lines = parts.flat_map(|line| {
            line.into_data_stream().chain(stream::iter([Ok(Bytes::from_static(b"\n"))]))
        });
        let content_type = [(CONTENT_TYPE, HeaderValue::from_static(PROGRESS_CONTENT_TYPE))];
        (content_type, Body::from_stream(lines)).into_response()
    }
}

impl Drop for BackfillTask {
    fn drop(&mut self) {
        if self.stops_on_drop {
            self.handle.abort();
        }
    }
}
