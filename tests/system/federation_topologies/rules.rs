//! Checks the results that rules and backfills record.
//!
//! A rule records the oracle's result, or it fails and records nothing. Only a group with
//! `partial_response_strategy: warn` may record a result that lacks samples.

use rand::RngExt;
use serde_json::{Value, json};

use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;

use super::checker::{NEEDS_UPGRADE, Outcome, compare};
use super::queries::Expression;
use super::reads::data;
use super::requests::{READERS, Reader, Request};
use super::samples::{TENANTS, View};
use super::servers::TIMEOUT;
use super::topology::{Fault, HOUR_MS};
use super::{Run, choose};

const RULES_PER_GROUP: usize = 6;

struct Group {
    name: String,
    expressions: Vec<Expression>,
    allows_partial: bool,
}

impl Group {
    fn metric(&self, rule: usize) -> String {
        format!("{}:{rule}", self.name)
    }

    fn definition(&self, request: &Request, interval: &str) -> Value {
        let rule =
            |(at, one): (usize, &Expression)| json!({"record": self.metric(at), "expr": one.text});
        let mut group = json!({
            "name": self.name,
            "interval": interval,
            "partial_response_strategy": if self.allows_partial { "warn" } else { "abort" },
            "rules": Vec::from_iter(self.expressions.iter().enumerate().map(rule)),
        });
        if request.reader.tenants.len() > 1 {
            group["source_tenants"] = json!(request.reader.tenants);
        }
        group
    }
}

impl Run<'_> {
    fn draw_group(&mut self) -> Group {
        let draw = |_| Expression::draw(&mut self.random, self.checker.topology, &READERS[0], true);
        let expressions = (0..RULES_PER_GROUP).map(draw).collect();
        Group {
            name: format!("group{}", self.random.random::<u32>()),
            expressions,
            allows_partial: self.random.random_bool(0.3),
        }
    }

    /// Posts a group as the request's user. Returns `None` if a restricted user is refused, as required.
    fn post(
        &self,
        request: &Request,
        path: &str,
        group: &Value,
    ) -> Result<Option<Response>, String> {
        let user = Request {
            reader: Reader { tenants: &TENANTS[..1], ..request.reader },
            parameters: Vec::new(),
        };
        let post = http::client()
            .post(format!("{}{path}", self.url))
            .header("Content-Type", "application/yaml");
        let response = http::send(user.apply(post).body(group.to_string()));
        match (request.reader.forbidden, response.status) {
            (None, _) => Ok(Some(response)),
            (Some(_), 403) => Ok(None),
            (Some(_), status) => Err(format!("{path}: status {status} for a restricted user")),
        }
    }

    fn admin(&self, request: reqwest::RequestBuilder) -> Response {
        http::send(
            Request { reader: READERS[0], parameters: vec![("partial_response", "true")] }
                .apply(request),
        )
    }

    pub(super) fn rule(&mut self, request: &Request) -> Result<(), String> {
        let group = self.draw_group();
        let Some(response) =
            self.post(request, "/config/v1/rules/generated", &group.definition(request, "1s"))?
        else {
            return Ok(());
        };
        assert_eq!(response.status, 202, "{}", response.body);
        let rules = wait_for("the rules are evaluated", TIMEOUT, || {
            let list = http::client()
                .get(format!("{}/api/v1/rules", self.url))
                .query(&[("rule_group[]", &group.name)]);
            let rules = self.admin(list).json()["data"]["groups"][0]["rules"].as_array()?.clone();
            rules.iter().all(|rule| rule["health"] != "unknown").then_some(rules)
        });
        let errors =
            rules.iter().map(|rule| rule["lastError"].as_str().unwrap_or_default().to_owned());
        let result = self.check_results(request, &group, &Vec::from_iter(errors), None);
        let deleted =
            self.admin(http::client().delete(format!("{}/config/v1/rules/generated", self.url)));
        assert_eq!(deleted.status, 202, "{}", deleted.body);
        result
    }

    pub(super) fn backfill(&mut self, request: &Request) -> Result<(), String> {
        let (group, topology) = (self.draw_group(), self.checker.topology);
        let end_ms = choose(
            &mut self.random,
            &[topology.range.start + HOUR_MS, topology.range.end, topology.live_ms - HOUR_MS],
        );
        let path = format!(
            "/api/v1/admin/rules/backfill?start={}&end={}",
            end_ms / 1000 - 180,
            end_ms / 1000
        );
        let Some(response) = self.post(request, &path, &group.definition(request, "1m"))? else {
            return Ok(());
        };
        let is_hidden = !topology.served(0).contains(end_ms);
        if response.status == 400 && response.body.contains("are refused") {
            let is_expired = !topology.stores[0].data.is_raw() && end_ms <= topology.range.end;
            return if is_hidden || is_expired {
                Ok(())
            } else {
                Err(format!("{path}: {}", response.body))
            };
        }
        if is_hidden {
            return Err(format!("{path}: a time bound hides the results: {}", response.body));
        }
        let json = response.json();
        let messages =
            json["data"]["failures"].as_array().into_iter().flatten().chain([&json["error"]]);
        let messages: Vec<&str> = messages.filter_map(Value::as_str).collect();
        let error = |rule| {
            let own = |text: &&&str| response.status != 200 || text.contains(&group.metric(rule));
            messages.iter().filter(own).copied().collect()
        };
        self.check_results(
            request,
            &group,
            &Vec::from_iter((0..RULES_PER_GROUP).map(error)),
            Some(end_ms / 1000),
        )
    }

    /// Checks the series that each rule has recorded at `time`, given the rule's error.
    fn check_results(
        &mut self,
        request: &Request,
        group: &Group,
        errors: &[String],
        time: Option<i64>,
    ) -> Result<(), String> {
        for (at, (Expression { text, needs }, error)) in
            group.expressions.iter().zip(errors).enumerate()
        {
            let query = http::client()
                .get(format!("{}/api/v1/query", self.url))
                .query(&[("query", group.metric(at))]);
            let recorded =
                values(data(&self.admin(query.query(time.map(|time| ("time", time)).as_slice())))?);
            let partial = self.checker.fault.filter(|_| group.allows_partial);
            let expected =
                [None, partial].map(|fault| self.evaluate(&View { fault, ..request.view() }, text));
            let result = if error.is_empty() {
                let equals = |oracle: &Outcome| compare(&recorded, oracle.as_ref()?);
                let is_inexact = self.checker.lacks(*needs)
                    || (group.allows_partial && self.checker.blames_earlier_build(NEEDS_UPGRADE));
                if is_inexact {
                    Ok(())
                } else {
                    equals(&expected[0]).or_else(|_| equals(&expected[1]))
                }
            } else {
                let is_incomplete = matches!(self.checker.fault, Some(Fault::Incomplete(_)))
                    && error.contains("quarantined");
                let is_expected = expected.iter().any(Result::is_err)
                    || self.checker.explains(error, group.allows_partial)
                    || (!group.allows_partial
                        && (is_incomplete || self.checker.blames_earlier_build(error)));
                if is_expected && recorded["result"] == json!([]) {
                    Ok(())
                } else {
                    Err(error.clone())
                }
            };
            result.map_err(|error| {
                format!("{text} (warn: {}, time: {time:?}): {error}", group.allows_partial)
            })?;
        }
        Ok(())
    }

    /// Returns the oracle's result of a rule, with the label that the endpoint adds to its own series.
    fn evaluate(&mut self, view: &View, expression: &str) -> Outcome {
        let query = format!("label_replace({expression}, 'region', 'r0', 'region', '')");
        data(&http::get(
            &format!("{}/api/v1/query", self.checker.oracle(view)),
            &[("query", &query)],
        ))
        .map(values)
    }
}

/// Removes the metric names and the timestamps from an instant vector.
fn values(mut data: Value) -> Value {
    for series in data["result"].as_array_mut().into_iter().flatten() {
        series["metric"].as_object_mut().map(|labels| labels.remove("__name__"));
        series["value"][0] = Value::Null;
    }
    data
}
