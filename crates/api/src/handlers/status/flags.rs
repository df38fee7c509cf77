//! Handler of `/status/flags`, which reports settings under the names of the equivalent Prometheus
//! flags.
//!
//! Linters and other clients depend on these flags. Flags without a Varve equivalent are omitted.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use varve_promql::parse::format_duration;
use varve_service::Settings;

use crate::request::tenant::Tenants;
use crate::response::envelope::success;
use crate::response::json::push_strings;
use crate::services::AllowedOrigin;
use crate::state::ProcessState;

/// The value reported for unlimited retention: the maximum that Prometheus accepts. Clients would
/// interpret zero as the default of 15 days.
const UNLIMITED_RETENTION: &str = "100y";

const BLOCK_DURATION: &str = "2h";

pub(crate) async fn flags(State(state): State<Arc<ProcessState>>, tenants: Tenants) -> Response {
    let settings = settings(&state, &tenants);
    let flags = [
        ("enable-feature", settings.features.join(",")),
        ("query.lookback-delta", duration(settings.lookback)),
        ("query.max-concurrency", settings.max_concurrent.to_string()),
        ("query.max-samples", settings.max_samples.to_string()),
        ("query.timeout", duration(settings.timeout)),
        ("storage.remote.read-max-bytes-in-frame", settings.read_frame.to_string()),
        ("storage.remote.read-sample-limit", settings.read_max_samples.to_string()),
        ("storage.tsdb.max-block-duration", BLOCK_DURATION.to_owned()),
        ("storage.tsdb.min-block-duration", BLOCK_DURATION.to_owned()),
        ("storage.tsdb.path", settings.data_dir.clone()),
        ("storage.tsdb.retention.size", format!("{}B", settings.retention_size)),
        ("storage.tsdb.retention.time", retention(&settings)),
        ("web.cors.origin", origin_pattern(&state.cors_origins)),
        ("web.enable-admin-api", settings.admin_api.to_string()),
        ("web.enable-lifecycle", "false".to_owned()),
        ("web.enable-otlp-receiver", "true".to_owned()),
        ("web.enable-remote-write-receiver", state.accepts_writes.to_string()),
        ("web.listen-address", settings.listen.to_string()),
        (
            "web.metadata.default-time-range",
            duration(settings.metadata_default_range.unwrap_or_default()),
        ),
    ];
    success(|out| push_strings(out, flags.each_ref().map(|(name, value)| (*name, &**value))))
}

/// Returns the settings of the tenant with the shortest retention, for which all tenants have data.
pub(super) fn settings(state: &ProcessState, tenants: &Tenants) -> Settings {
    let all = tenants.0.iter().map(|tenant| state.admin.settings(tenant));
    all.min_by_key(|settings| (settings.retention.is_zero(), settings.retention))
        .expect("a request has at least one tenant")
}

/// Formats the allowed origins as the regular expression that Prometheus uses.
fn origin_pattern(origins: &[AllowedOrigin]) -> String {
    let origins = origins.iter().map(AllowedOrigin::as_str);
    match origins.clone().any(|origin| origin == "*") {
        true => ".*".to_owned(),
        false => varve_model::literal_pattern(origins),
    }
}

/// Formats the retention period as a Prometheus duration.
pub(super) fn retention(settings: &Settings) -> String {
    if settings.retention.is_zero() {
        UNLIMITED_RETENTION.to_owned()
    } else {
        duration(settings.retention)
    }
}

fn duration(value: Duration) -> String {
    format_duration(i64::try_from(value.as_millis()).unwrap_or(i64::MAX))
}
