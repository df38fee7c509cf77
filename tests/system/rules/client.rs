//! A client for tests that use several users and tenants.

use serde_json::Value;
use varve_tests::http::{self, Response};
use varve_tests::remote_write::{body, series};
use varve_tests::varve::Varve;

use crate::access::token;

/// A user with a value for the tenant header.
#[derive(Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) varve: &'a Varve,
    pub(super) user: &'a str,
    pub(super) tenant: &'a str,
}

impl<'a> Client<'a> {
    pub(super) fn with_tenant(self, tenant: &'a str) -> Self {
        Self { tenant, ..self }
    }

    pub(super) fn with_user(self, user: &'a str) -> Self {
        Self { user, ..self }
    }

    fn send(self, request: reqwest::RequestBuilder) -> Response {
        http::send(request.bearer_auth(token(self.user)).header("X-Scope-OrgID", self.tenant))
    }

    pub(super) fn get(self, path: &str, params: &[(&str, &str)]) -> Response {
        self.send(http::client().get(self.varve.url(path)).query(params))
    }

    /// Returns the data of a successful request to a route under `/api/v1`.
    #[track_caller]
    pub(super) fn data(self, route: &str, params: &[(&str, &str)]) -> Value {
        let response = self.get(&format!("/api/v1/{route}"), params);
        assert_eq!(response.status, 200, "{route}: {}", response.body);
        response.json()["data"].take()
    }

    pub(super) fn post_yaml(self, path: &str, yaml: &str) -> Response {
        let request = http::client().post(self.varve.url(path)).body(yaml.to_owned());
        self.send(request.header("Content-Type", "application/yaml"))
    }

    /// Uploads a group to the namespace `ns`.
    pub(super) fn upload(self, group: &str) -> Response {
        self.post_yaml("/config/v1/rules/ns", group)
    }

    /// Writes the samples of one series.
    pub(super) fn write(self, labels: &[(&str, &str)], samples: &[(i64, f64)]) {
        let request = http::client().post(self.varve.write_url());
        let request = request.header("Content-Type", "application/x-protobuf");
        let request = request.header("Content-Encoding", "snappy");
        let response = self.send(request.body(body(vec![series(labels, samples)])));
        assert_eq!(response.status, 204, "{}", response.body);
    }

    /// Schedules the deletion of the client's tenant.
    pub(super) fn delete_tenant(self) {
        let path = format!("/api/v1/admin/tenants/{0}/delete?confirm={0}", self.tenant);
        let response = self.send(http::client().post(self.varve.url(&path)));
        assert_eq!(response.status, 200, "{}", response.body);
    }
}

/// Returns the string at the JSON `pointer` in each item of `list`, or "" if the item has none.
pub(super) fn column(list: &Value, pointer: &str) -> Vec<String> {
    let text = |item: &Value| item.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    list.as_array().into_iter().flatten().map(|item| text(item).unwrap_or_default()).collect()
}

#[track_caller]
pub(super) fn assert_error(response: &Response, status: u16, text: &str) {
    assert_eq!(response.status, status, "{}", response.body);
    assert!(response.body.contains(text), "{}", response.body);
}
