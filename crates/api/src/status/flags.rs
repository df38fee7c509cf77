//! `/status/flags`: the settings in force under the names of the flags of
//! Prometheus that say the same, for linters and other clients that decide by them.
//! Flags of what Varve does not have are left out.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use varve_promql::parse::format_duration;

use crate::admin::Settings;
use crate::json::push_strings;
use crate::reply::success;
use crate::routes::AdminState;
use crate::tenant::Tenant;

/// For ever, as Prometheus has it: the longest retention that it takes. Zero
/// would be read as its default of 15 days.
const FOR_EVER: &str = "100y";

/// The length of a block.
const BLOCK: &str = "2h";

pub(crate) async fn flags(
    State(state): State<Arc<AdminState>>,
    Tenant(tenant): Tenant,
) -> Response {
    let settings = state.admin.settings(&tenant);
    let flags = [
        ("enable-feature", settings.features.join(",")),
        ("query.lookback-delta", duration(settings.lookback)),
        ("query.max-concurrency", settings.max_concurrent.to_string()),
        ("query.max-samples", settings.max_samples.to_string()),
        ("query.timeout", duration(settings.timeout)),
        ("storage.remote.read-max-bytes-in-frame", settings.read_frame.to_string()),
        ("storage.remote.read-sample-limit", settings.read_max_samples.to_string()),
        ("storage.tsdb.max-block-duration", BLOCK.to_owned()),
        ("storage.tsdb.min-block-duration", BLOCK.to_owned()),
        ("storage.tsdb.path", settings.data_dir.clone()),
        ("storage.tsdb.retention.size", format!("{}B", settings.retention_size)),
        ("storage.tsdb.retention.time", retention(&settings)),
        ("web.cors.origin", ".*".to_owned()),
        ("web.enable-admin-api", settings.admin_api.to_string()),
        ("web.enable-lifecycle", "false".to_owned()),
        ("web.enable-otlp-receiver", "true".to_owned()),
        ("web.enable-remote-write-receiver", state.writes.to_string()),
        ("web.listen-address", settings.listen.to_string()),
    ];
    success(|out| push_strings(out, flags.each_ref().map(|(name, value)| (*name, &**value))))
}

/// How long samples are kept, as Prometheus writes it.
pub(super) fn retention(settings: &Settings) -> String {
    if settings.retention.is_zero() { FOR_EVER.to_owned() } else { duration(settings.retention) }
}

fn duration(of: Duration) -> String {
    format_duration(i64::try_from(of.as_millis()).unwrap_or(i64::MAX))
}
