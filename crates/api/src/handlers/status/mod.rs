//! Handlers for build and runtime information, blocks and scrape targets.
//!
//! Routes for features that Varve lacks validate their parameters like Prometheus and return empty
//! lists.

mod features;
mod flags;
mod self_metrics;
mod tsdb;
mod usage;

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use varve_promql::parse::{parse_metric_selector_within, quote};

use crate::request::form::Form;
use crate::request::params::integer;
use crate::request::tenant::{HasTenantList, Tenant, Tenants};
use crate::response::envelope::{ApiError, json, query_success, success};
use crate::response::json::{push_list, push_string, push_strings, push_utc};
use crate::services::BuildInfo;
use crate::state::ProcessState;
use crate::state::QueryState;

pub(crate) use features::features;
pub(crate) use flags::flags;
pub(crate) use self_metrics::self_metrics;
pub(crate) use tsdb::tsdb;
pub(crate) use usage::{unused_metrics, usage};

/// The Prometheus version whose PromQL and API Varve implements. Clients use it to detect features.
const PROMETHEUS_VERSION: &str = "3.17.0";

type Reply = Result<Response, ApiError>;

fn build_fields(build: &BuildInfo) -> [(&'static str, &str); 8] {
    [
        ("application", "Varve"),
        ("version", PROMETHEUS_VERSION),
        ("varveVersion", &build.version),
        ("revision", &build.revision),
        ("branch", ""),
        ("buildUser", ""),
        ("buildDate", ""),
        ("goVersion", ""),
    ]
}

/// Returns build information, with Mimir's `features` field so that Grafana enables rule editing.
///
/// The ruler configuration API accepts only one tenant. For a tenant list, the feature is disabled, so
/// that Grafana shows the rules read-only and does not call that API.
pub(crate) async fn build_info(
    State(state): State<Arc<ProcessState>>,
    HasTenantList(has_list): HasTenantList,
) -> Response {
    let mut data: serde_json::Value = build_fields(&state.build).into_iter().collect();
    data["features"] = serde_json::json!({"ruler_config_api": (!has_list).to_string()});
    success(|out| out.push_str(&data.to_string()))
}

/// Returns build information without the response envelope.
pub(crate) async fn version(State(state): State<Arc<ProcessState>>) -> Response {
    json(StatusCode::OK, {
        let mut out = String::new();
        push_strings(&mut out, build_fields(&state.build));
        out
    })
}

pub(crate) async fn runtime_info(
    State(state): State<Arc<ProcessState>>,
    tenants: Tenants,
) -> Response {
    let (process, now) = (&state.process, state.clock.now_ms());
    let retention = flags::retention(&flags::settings(&state, &tenants));
    // Report Tokio tasks as goroutines.
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    success(|out| {
        out.push('{');
        let strings = [("CWD", &*process.working_dir), ("hostname", &*process.host)];
        let times = [
            ("startTime", state.started_ms),
            ("serverTime", now),
            ("lastConfigTime", state.started_ms),
        ];
        for (name, ms) in times {
            push_string(out, name);
            out.push(':');
            out.push('"');
            push_utc(out, ms);
            out.push_str("\",");
        }
        for (name, value) in strings {
            push_string(out, name);
            out.push(':');
            push_string(out, value);
            out.push(',');
        }
        let cores = process.cores;
        out.push_str("\"reloadConfigSuccess\":true,\"corruptionCount\":0,");
        out.push_str(&format!("\"goroutineCount\":{tasks},\"GOMAXPROCS\":{cores},"));
        out.push_str("\"GOMEMLIMIT\":9223372036854775807,\"GOGC\":\"\",\"GODEBUG\":\"\",");
        out.push_str("\"storageRetention\":");
        push_string(out, &retention);
        out.push('}');
    })
}

/// Lists the tenant's blocks in Prometheus' format, with their size, resolution and quarantine
/// reason as additional fields.
pub(crate) async fn blocks(state: QueryState, Tenant(tenant): Tenant) -> Reply {
    let result = state.querier.blocks(tenant).await?;
    Ok(query_success(result, |out, blocks| {
        out.push_str("{\"blocks\":");
        push_list(out, &blocks, |out, b| {
            out.push_str("{\"ulid\":");
            push_string(out, &b.id);
            out.push_str(&format!(
                ",\"minTime\":{},\"maxTime\":{},\"stats\":{{\"numSamples\":{},\"numSeries\":{}}}",
                // `maxTime` is exclusive in Prometheus.
                b.min_time,
                b.max_time.saturating_add(1),
                b.samples,
                b.series
            ));
            out.push_str(&format!(",\"compaction\":{{\"level\":{},\"sources\":", b.level + 1));
            push_list(out, &b.sources, |out, id| push_string(out, id));
            out.push_str(&format!(
                "}},\"version\":1,\"sizeBytes\":{},\"resolutionMs\":{}",
                b.size_bytes, b.resolution_ms
            ));
            if let Some(reason) = &b.quarantine_reason {
                out.push_str(",\"quarantineReason\":");
                push_string(out, reason);
            }
            out.push('}');
        });
        out.push('}');
    }))
}

pub(crate) async fn config(State(state): State<Arc<ProcessState>>) -> Response {
    let yaml = state.admin.config_yaml();
    success(|out| {
        out.push_str("{\"yaml\":");
        push_string(out, &yaml);
        out.push('}');
    })
}

/// Returns no targets, because Varve does not scrape.
pub(crate) async fn targets(form: Form) -> Response {
    let state = form.get("state").to_lowercase();
    let dropped = matches!(&*state, "" | "any" | "dropped");
    success(|out| {
        out.push_str("{\"activeTargets\":[],\"droppedTargets\":[],\"droppedTargetCounts\":");
        out.push_str(if dropped { "{}}" } else { "null}" });
    })
}

pub(crate) async fn target_metadata(State(state): State<Arc<ProcessState>>, form: Form) -> Reply {
    if !form.get("limit").is_empty() && integer(form.get("limit")).is_err() {
        return Err(ApiError::bad_data("limit must be a number"));
    }
    let target = form.get("match_target");
    if !target.is_empty() {
        let options = state.parse_options();
        let parse = |memory: &_| parse_metric_selector_within(target, &options, memory);
        form.scope.parse(parse).await?.map_err(|e| ApiError::parameter("match_target", e))?;
    }
    // The result is always empty, so `metric` is accepted and ignored.
    let _ = form.get("metric");
    Ok(success(|out| out.push_str("[]")))
}

/// Always fails, because there are no scrape pools.
pub(crate) async fn scrape_pool_config(form: Form) -> Reply {
    let pool = form.get("scrapePool");
    if pool.is_empty() {
        return Err(ApiError::bad_data("no scrapePool parameter provided"));
    }
    let message = format!("error retrieving scrape config: scrape pool {} not found", quote(pool));
    Err(ApiError::bad_data(message))
}

pub(crate) async fn relabel_steps(form: Form) -> Reply {
    if !form.get("scrapePool").is_empty() && form.get("labels").is_empty() {
        return Err(ApiError::bad_data("no labels parameter provided"));
    }
    scrape_pool_config(form).await
}

/// Returns 204 instead of an event stream, because there are no notifications.
pub(crate) async fn live_notifications() -> StatusCode {
    StatusCode::NO_CONTENT
}

pub(crate) async fn notifications() -> Response {
    success(|out| out.push_str("[]"))
}

pub(crate) async fn scrape_pools() -> Response {
    success(|out| out.push_str("{\"scrapePools\":[]}"))
}

/// Reports that no WAL replay is in progress. Use `/-/ready` to wait for startup.
pub(crate) async fn wal_replay() -> Response {
    success(|out| out.push_str("{\"min\":0,\"max\":0,\"current\":0}"))
}
