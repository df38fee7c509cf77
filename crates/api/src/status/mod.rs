//! The status routes: build, process, blocks, targets. What
//! Varve does not do is answered truthfully with empty lists, after the
//! parameters have been checked as Prometheus checks them.

mod features;
mod flags;
mod self_metrics;
mod tsdb;
mod usage;

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use axum::routing::{MethodRouter, get};
use http::StatusCode;
use varve_promql::parse::{parse_metric_selector, quote};

use crate::json::{push_list, push_string, push_strings, push_utc};
use crate::params::{Form, integer};
use crate::reply::{ApiError, answer, success};
use crate::roles::QueryState;
use crate::routes::{AdminState, BuildInfo};
use crate::tenant::Tenant;

pub(crate) use features::features;
pub(crate) use flags::flags;
pub(crate) use self_metrics::self_metrics;
pub(crate) use tsdb::tsdb;
pub(crate) use usage::usage;

/// The Prometheus whose language and API this is: clients decide by it what
/// they may ask.
const PROMETHEUS_VERSION: &str = "3.16.0";

type Reply = Result<Response, ApiError>;

/// A route that always answers the same.
pub(crate) fn fixed(data: &'static str) -> MethodRouter {
    get(move || async move { success(|out| out.push_str(data)) })
}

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

/// With Mimir's `features`, by which Grafana finds that it can edit rules here.
pub(crate) async fn build_info(State(build): State<Arc<BuildInfo>>) -> Response {
    let mut data: serde_json::Value = build_fields(&build).into_iter().collect();
    data["features"] = serde_json::json!({"ruler_config_api": "true"});
    success(|out| out.push_str(&data.to_string()))
}

/// `/version`: the same without the envelope.
pub(crate) async fn version(State(build): State<Arc<BuildInfo>>) -> Response {
    crate::reply::json(StatusCode::OK, {
        let mut out = String::new();
        push_strings(&mut out, build_fields(&build));
        out
    })
}

pub(crate) async fn runtime_info(
    State(state): State<Arc<AdminState>>,
    Tenant(tenant): Tenant,
) -> Response {
    let (process, now) = (&state.process, state.clock.now_ms());
    let retention = flags::retention(&state.admin.settings(&tenant));
    // What Go counts as goroutines are tasks here.
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    success(|out| {
        out.push('{');
        let strings = [("CWD", &*process.folder), ("hostname", &*process.host)];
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

/// The blocks of the tenant, as Prometheus shows its own.
pub(crate) async fn blocks(state: QueryState, Tenant(tenant): Tenant) -> Reply {
    let result = state.querier.blocks(tenant).await?;
    Ok(answer(result, |out, blocks| {
        out.push_str("{\"blocks\":");
        push_list(out, &blocks, |out, b| {
            out.push_str("{\"ulid\":");
            push_string(out, &b.id);
            out.push_str(&format!(
                ",\"minTime\":{},\"maxTime\":{},\"stats\":{{\"numSamples\":{},\"numSeries\":{}}}",
                // Prometheus' end is exclusive.
                b.min_time,
                b.max_time.saturating_add(1),
                b.samples,
                b.series
            ));
            out.push_str(&format!(",\"compaction\":{{\"level\":{},\"sources\":", b.level + 1));
            push_list(out, &b.sources, |out, id| push_string(out, id));
            out.push_str("},\"version\":1");
            if let Some(reason) = &b.set_aside {
                out.push_str(",\"setAside\":");
                push_string(out, reason);
            }
            out.push('}');
        });
        out.push('}');
    }))
}

pub(crate) async fn config(State(state): State<Arc<AdminState>>) -> Response {
    let yaml = state.admin.config_yaml();
    success(|out| {
        out.push_str("{\"yaml\":");
        push_string(out, &yaml);
        out.push('}');
    })
}

/// Nothing is scraped, so there are no targets.
pub(crate) async fn targets(form: Form) -> Response {
    let state = form.get("state").to_lowercase();
    let dropped = matches!(&*state, "" | "any" | "dropped");
    success(|out| {
        out.push_str("{\"activeTargets\":[],\"droppedTargets\":[],\"droppedTargetCounts\":");
        out.push_str(if dropped { "{}}" } else { "null}" });
    })
}

pub(crate) async fn target_metadata(State(state): State<Arc<AdminState>>, form: Form) -> Reply {
    if !form.get("limit").is_empty() && integer(form.get("limit")).is_err() {
        return Err(ApiError::bad_data("limit must be a number"));
    }
    let target = form.get("match_target");
    if !target.is_empty() {
        parse_metric_selector(target, &state.language())
            .map_err(|e| ApiError::parameter("match_target", e))?;
    }
    // Empty, and then "metric" makes no difference.
    let _ = form.get("metric");
    Ok(success(|out| out.push_str("[]")))
}

/// There is no scrape pool of any name.
pub(crate) async fn scrape_pool_config(form: Form) -> Reply {
    let pool = form.get("scrapePool");
    if pool.is_empty() {
        return Err(ApiError::bad_data("no scrapePool parameter provided"));
    }
    let why = format!("error retrieving scrape config: scrape pool {} not found", quote(pool));
    Err(ApiError::bad_data(why))
}

pub(crate) async fn relabel_steps(form: Form) -> Reply {
    if !form.get("scrapePool").is_empty() && form.get("labels").is_empty() {
        return Err(ApiError::bad_data("no labels parameter provided"));
    }
    scrape_pool_config(form).await
}

/// Nobody is ever notified of anything.
pub(crate) async fn no_notifications() -> StatusCode {
    StatusCode::NO_CONTENT
}
