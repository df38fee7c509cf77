//! Handlers for the CPU profile and the memory breakdown of this process.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::HeaderName;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};

use crate::request::form::Form;
use crate::response::envelope::{ApiError, success_json};
use crate::state::ProcessState;

/// Default duration of a profile in seconds, as in Go.
const DEFAULT_SECONDS: u64 = 30;
/// Maximum duration of a profile in seconds.
const MAX_SECONDS: u64 = 120;
/// `go tool pprof` prints the body of an error only if the response has this header.
const GO_PPROF: HeaderName = HeaderName::from_static("x-go-pprof");

pub(crate) async fn cpu_profile(State(state): State<Arc<ProcessState>>, form: Form) -> Response {
    let profile = async { Ok::<_, ApiError>(state.admin.cpu_profile(duration(&form)?).await?) };
    match profile.await {
        Ok(profile) => {
            let file = (CONTENT_DISPOSITION, "attachment; filename=\"profile\"");
            ([(CONTENT_TYPE, "application/octet-stream"), file], profile).into_response()
        }
        Err(error) => ([(GO_PPROF, "1")], error.into_text()).into_response(),
    }
}

fn duration(form: &Form) -> Result<Duration, ApiError> {
    form.check_syntax()?;
    let seconds = match form.get("seconds") {
        "" => Some(DEFAULT_SECONDS),
        text => text.parse().ok().filter(|seconds| (1..=MAX_SECONDS).contains(seconds)),
    };
    seconds.map(Duration::from_secs).ok_or_else(|| {
        ApiError::parameter("seconds", format!("must be a whole number from 1 to {MAX_SECONDS}"))
    })
}

pub(crate) async fn memory(State(state): State<Arc<ProcessState>>) -> Response {
    success_json(&state.admin.memory())
}
