//! Handler of `/features`, which lists supported features under their Prometheus names.

use std::collections::BTreeMap;

use axum::response::Response;
use varve_promql::functions;

use crate::request::tenant::Tenant;
use crate::response::envelope::success;
use crate::state::QueryState;

/// PromQL operators and aggregations that are not experimental.
const OPERATORS: [&str; 36] = [
    "!=",
    "!~",
    "%",
    "*",
    "+",
    "-",
    "/",
    "</",
    "<",
    "<=",
    "==",
    "=~",
    ">",
    ">/",
    ">=",
    "@",
    "^",
    "and",
    "atan2",
    "bitand",
    "bitor",
    "bitxor",
    "or",
    "unless",
    "avg",
    "bottomk",
    "count",
    "count_values",
    "group",
    "max",
    "min",
    "quantile",
    "stddev",
    "stdvar",
    "sum",
    "topk",
];

type Features = BTreeMap<&'static str, BTreeMap<&'static str, bool>>;

pub(crate) async fn features(state: QueryState, Tenant(tenant): Tenant) -> Response {
    let engine = state.querier.engine_options();
    let options = engine.parse;
    let experimental = options.experimental_functions;
    let settings = state.admin.settings(&tenant);
    let mut all = Features::from([
        (
            "api",
            BTreeMap::from([
                ("admin", settings.admin_api),
                ("exclude_alerts", true),
                ("label_values_match", true),
                ("lifecycle", false),
                ("metadata_default_time_range", settings.metadata_default_range.is_some()),
                ("openapi_3.1", true),
                ("openapi_3.2", false),
                ("otlp_write_receiver", true),
                ("query_cost", engine.query_cost),
                ("query_stats", true),
                ("query_warnings", true),
                ("remote_write_receiver", true),
                ("search", false),
                ("time_range_labels", true),
                ("time_range_series", true),
            ]),
        ),
        (
            "otlp_receiver",
            BTreeMap::from([
                ("delta_conversion", false),
                ("native_delta_ingestion", settings.otlp_deltas),
            ]),
        ),
        (
            "promql",
            BTreeMap::from([
                ("anchored", true),
                ("at_modifier", true),
                ("bool", true),
                ("by", true),
                ("delayed_name_removal", engine.delayed_name_removal),
                ("duration_expr", true),
                ("fill", options.binop_fill),
                ("fill_left", options.binop_fill),
                ("fill_right", options.binop_fill),
                ("group_left", true),
                ("group_right", true),
                ("ignoring", true),
                ("negative_offset", true),
                ("offset", true),
                ("on", true),
                ("per_query_lookback_delta", true),
                ("per_step_stats", engine.per_step_stats),
                ("smoothed", true),
                ("subqueries", true),
                ("type_and_unit_labels", engine.type_and_unit_labels),
                ("unquoted_utf8_names", true),
                ("without", true),
            ]),
        ),
        (
            "rules",
            BTreeMap::from([
                ("auto_recording_metadata", settings.features.contains(&"auto-recording-metadata")),
                ("concurrent_rule_eval", false),
                ("keep_firing_for", true),
                ("query_offset", true),
                ("recording_rule_metadata", true),
                ("type_and_unit_labels", engine.type_and_unit_labels),
            ]),
        ),
        ("tsdb", BTreeMap::from([("exemplar_storage", true), ("native_histograms", true)])),
    ]);
    let mut operators: BTreeMap<_, _> = OPERATORS.iter().map(|o| (*o, true)).collect();
    operators.extend([("limitk", experimental), ("limit_ratio", experimental)]);
    all.insert("promql_operators", operators);
    let function = |f: &functions::Function| (f.name, !f.experimental || experimental);
    all.insert("promql_functions", functions::all().iter().map(function).collect());
    let json = serde_json::to_string(&all).unwrap_or_default();
    success(|out| out.push_str(&json))
}
