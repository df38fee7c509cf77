//! Generates `docs/reference/http-api.md` from the route table and `openapi.yaml`.

use std::fmt::Write;
use std::path::Path;

use serde_json::Value;

use super::openapi::{document, operations};
use crate::permission::{Permission, is_control};
use crate::routes::{Endpoint, Route, routes};

const INTRODUCTION: &str = r#"# HTTP API

<!-- Generated from crates/api/src/routes.rs and crates/api/openapi.yaml by `make reference`. Do not edit. -->

Varve implements the [Prometheus HTTP API](https://prometheus.io/docs/prometheus/latest/querying/api/) and adds routes for ingestion and administration. Every process serves an OpenAPI document with response schemas at `/api/v1/openapi.yaml`.

## Conventions

- **Prefixes.** Routes are also served under `/prometheus`, `/tenant/{tenant}` and `/tenant/{tenant}/prometheus`, except for the routes whose permission is "all tenants". Every route is served under `server.path_prefix` if it is set.
- **Tenant.** A tenant header (`X-Scope-OrgID`, `THANOS-TENANT` or `server.tenant_header`) or the `/tenant/{tenant}` prefix selects the tenant. All that are present must agree. The default is `anonymous`.
- **Parameters.** Parameters go in the query string or, with POST, in a form-encoded body.
- **Responses.** Unless noted otherwise, responses use the JSON envelope of Prometheus, with `status` and either `data` or `errorType` and `error`.
- **Roles.** A process returns 404 for the routes of roles that it does not run, and 503 while a role is starting. Rules, Pushgateway and sender routes require the querier or ruler role.

Without authentication, routes marked "loopback" accept only [direct loopback clients](../operations/security.md#access-without-authentication). With authentication, these permissions apply:

| Permission | Requirement |
|---|---|
| none | No authentication. |
| authenticated | Any valid credentials. |
| `read`, `write`, `rules`, `admin` | The user has this right and may access the tenant. `admin` includes `rules`. |
| all series | The user has no `matchers` or `labels` restriction. |
| all tenants | The user has no `matchers` or `labels` restriction and may access all tenants. |
"#;

#[test]
fn http_api_page_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/http-api.md");
    let page = render();
    if std::env::var_os("VARVE_BLESS").is_some() {
        std::fs::write(&path, &page).expect("the page is writable");
    }
    let committed = std::fs::read_to_string(&path).expect("the page exists");
    assert!(committed == page, "docs/reference/http-api.md is out of date: run `make reference`");
}

/// Renders the page with one section per OpenAPI tag. Routes keep the order of the route table.
fn render() -> String {
    let (document, routes) = (document(), routes());
    let operations = operations(&document);
    let (ui, api): (Vec<_>, Vec<_>) =
        routes.iter().partition(|route| matches!(route.endpoint, Endpoint::Ui(_)));
    let mut out = INTRODUCTION.to_owned();
    let mut rendered = 0;
    for tag in list(&document["tags"]) {
        writeln!(out, "\n## {}\n\n{}", text(&tag["name"]), text(&tag["description"])).unwrap();
        for route in &api {
            let key = |method: &http::Method| (route.path.to_owned(), method.to_string());
            let variants: Vec<&Value> = route.methods.iter().map(|m| operations[&key(m)]).collect();
            if variants[0]["tags"][0] == tag["name"] {
                render_route(&mut out, route, &variants, &document);
                rendered += 1;
            }
        }
    }
    assert_eq!(rendered, api.len(), "every operation must have one of the document's tags");
    let paths: Vec<String> = ui.iter().map(|route| format!("`{}`", route.path)).collect();
    let paths = paths.join(", ");
    writeln!(out, "\n## Web UI\n\nThese GET routes require no authentication: {paths}.").unwrap();
    out
}

/// Renders one route. `variants` holds its OpenAPI operation for each method.
fn render_route(out: &mut String, route: &Route, variants: &[&Value], document: &Value) {
    let methods: Vec<&str> = route.methods.iter().map(|method| method.as_str()).collect();
    writeln!(out, "\n### {} `{}`\n", methods.join(", "), route.path).unwrap();
    if variants.iter().all(|variant| variant["summary"] == variants[0]["summary"]) {
        writeln!(out, "{}", text(&variants[0]["summary"])).unwrap();
    } else {
        for (method, variant) in methods.iter().zip(variants) {
            writeln!(out, "- {method}: {}", text(&variant["summary"])).unwrap();
        }
    }
    if let Some(description) = variants[0]["description"].as_str() {
        writeln!(out, "\n{description}").unwrap();
    }
    let role = match route.endpoint {
        Endpoint::Querier(_) => " Role: querier.",
        Endpoint::Distributor(_) => " Role: distributor.",
        Endpoint::Process(_) | Endpoint::Ui(_) => "",
    };
    let permission = describe(route.permission.for_method(&route.methods[0]));
    let is_closed = route.permission.is_admin() && is_control(route.path, &route.methods[0]);
    let loopback = if is_closed { ", loopback" } else { "" };
    writeln!(out, "\nPermission: {permission}{loopback}.{role}").unwrap();
    let parameters = parameters(variants, document);
    if !parameters.is_empty() {
        out.push_str("\n| Parameter | Description |\n|---|---|\n");
    }
    for (name, description) in parameters {
        writeln!(out, "| {name} | {} |", description.replace('|', "\\|")).unwrap();
    }
}

/// Returns the name and description of each parameter. Form fields usually duplicate the declared
/// parameters, so they are used only if none of the `variants` declares any.
fn parameters<'a>(variants: &[&'a Value], document: &'a Value) -> Vec<(String, &'a str)> {
    if let Some(declared) = variants.iter().find_map(|variant| variant.get("parameters")) {
        let row = |parameter: &'a Value| {
            let parameter = match parameter["$ref"].as_str() {
                Some(target) => document.pointer(&target[1..]).expect("the $ref resolves"),
                None => parameter,
            };
            let suffix = if parameter["in"] == "header" { " (header)" } else { "" };
            (format!("`{}`{suffix}", text(&parameter["name"])), text(&parameter["description"]))
        };
        return list(declared).iter().map(row).collect();
    }
    let form = &variants[0]["requestBody"]["content"]["application/x-www-form-urlencoded"];
    let fields = form["schema"]["properties"].as_object().into_iter().flatten();
    let row = |(name, field): (&'a String, &'a Value)| {
        let shared = &document["components"]["parameters"][name];
        (format!("`{name}`"), text(field.get("description").unwrap_or(&shared["description"])))
    };
    // The order of a JSON object depends on the features that `serde_json` is built with.
    let mut rows: Vec<_> = fields.map(row).collect();
    rows.sort();
    rows
}

fn describe(permission: Permission) -> String {
    let (right, scope) = match permission {
        Permission::Public => return "none".to_owned(),
        Permission::Authenticated => return "authenticated".to_owned(),
        Permission::Tenant(right) => (right, ""),
        Permission::AllSeries(right) => (right, ", all series"),
        Permission::AllTenants(right) => (right, ", all tenants"),
        Permission::RuleConfig => unreachable!("resolved by Permission::for_method"),
    };
    format!("`{right:?}`{scope}").to_lowercase()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("expected a string in openapi.yaml, got {value}"))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("expected a list in openapi.yaml, got {value}"))
}
