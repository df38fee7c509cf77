//! Checks `openapi.yaml` against the route table, the router and the handlers.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::Body;
use http::{Method, Request};
use serde_json::Value;

use super::fakes::cost_fixture;
use super::{example_path, send};
use crate::handlers::openapi::DOCUMENT;
use crate::routes::{Endpoint, routes};

const METHODS: [Method; 4] = [Method::GET, Method::POST, Method::PUT, Method::DELETE];

/// Source files that read query parameters.
const PARAMETER_SOURCES: &[&str] = &[
    include_str!("../handlers/active_queries.rs"),
    include_str!("../handlers/cardinality.rs"),
    include_str!("../handlers/cluster.rs"),
    include_str!("../handlers/federate/mod.rs"),
    include_str!("../handlers/ops.rs"),
    include_str!("../handlers/profiling.rs"),
    include_str!("../handlers/query/cost.rs"),
    include_str!("../handlers/query/mod.rs"),
    include_str!("../handlers/query/params.rs"),
    include_str!("../handlers/rules/backfill.rs"),
    include_str!("../handlers/rules/list.rs"),
    include_str!("../handlers/senders.rs"),
    include_str!("../handlers/series.rs"),
    include_str!("../handlers/status/mod.rs"),
    include_str!("../handlers/status/self_metrics.rs"),
    include_str!("../handlers/status/tsdb.rs"),
    include_str!("../handlers/status/usage.rs"),
    include_str!("../handlers/tenants.rs"),
    include_str!("../request/params.rs"),
];

pub(super) fn document() -> Value {
    serde_saphyr::from_str(DOCUMENT).expect("openapi.yaml is valid YAML")
}

/// Returns the operations of the document, keyed by route path and method.
pub(super) fn operations(document: &Value) -> BTreeMap<(String, String), &Value> {
    let mut operations = BTreeMap::new();
    for (path, item) in document["paths"].as_object().expect("paths is an object") {
        let servers = item.get("servers").unwrap_or(&document["servers"]);
        let urls = servers.as_array().expect("servers is a list").iter();
        // The route table omits the optional tenant and `/prometheus` prefixes.
        let bases = urls.filter_map(|server| match server["url"].as_str()? {
            "/" => Some(""),
            "/api/v1" => Some("/api/v1"),
            _ => None,
        });
        for base in bases {
            for method in METHODS {
                if let Some(operation) = item.get(method.as_str().to_lowercase()) {
                    operations.insert((format!("{base}{path}"), method.to_string()), operation);
                }
            }
        }
    }
    operations
}

#[test]
fn document_lists_exactly_the_api_routes() {
    let mut in_table = BTreeSet::new();
    for route in routes().iter().filter(|route| !matches!(route.endpoint, Endpoint::Ui(_))) {
        in_table.extend(route.methods.iter().map(|m| (route.path.to_owned(), m.to_string())));
    }
    let documented: BTreeSet<_> = operations(&document()).into_keys().collect();
    let mismatches: Vec<_> = documented.symmetric_difference(&in_table).collect();
    assert!(mismatches.is_empty(), "only in openapi.yaml or the route table: {mismatches:?}");
}

#[tokio::test]
async fn router_serves_exactly_the_documented_methods() {
    let document = document();
    let operations = operations(&document);
    let paths: BTreeSet<&String> = operations.keys().map(|(path, _)| path).collect();
    for path in paths {
        for method in METHODS {
            let (router, _) = cost_fixture();
            let request = Request::builder().method(&method).uri(example_path(path));
            let got = send(&router, request.body(Body::empty()).unwrap()).await;
            let served = !matches!(got.status.as_u16(), 404 | 405);
            let documented = operations.contains_key(&(path.clone(), method.to_string()));
            assert_eq!(served, documented, "{method} {path}: {}", got.status);
        }
    }
}

#[test]
fn document_lists_exactly_the_parameters_that_handlers_read() {
    let document = document();
    let parameters = document["components"]["parameters"].as_object().expect("an object");
    let in_query = parameters.values().filter(|p| p["in"] == "query");
    let documented: BTreeSet<&str> = in_query.filter_map(|p| p["name"].as_str()).collect();
    let mut read = BTreeSet::new();
    for source in PARAMETER_SOURCES {
        let code = source.split("mod tests").next().unwrap_or_default();
        for call in ["get(\"", "all(\"", "number(\"", "time(\"", "flag(\"", "names(\""] {
            read.extend(code.split(call).skip(1).filter_map(|rest| rest.split('"').next()));
        }
    }
    assert_eq!(documented, read);
}
