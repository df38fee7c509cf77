//! Checks queries, lists, exemplars and remote read.

use rand::RngExt;
use serde_json::{Value, json};
use varve_tests::http::{self, Response};
use varve_tests::remote_read::{self, RawResponse, SAMPLES, STREAMED};

use super::checker::{Claim, Outcome};
use super::queries::{Detail, Expression, draw_hour, draw_matchers};
use super::requests::Request;
use super::samples::{ALL_SERIES, Scope, View};
use super::topology::REGIONS;
use super::{Run, choose};

type Params = Vec<(&'static str, String)>;

/// Returns the `data` field of a successful response.
pub(super) fn data(response: &Response) -> Outcome {
    if response.status == 200 {
        Ok(response.json()["data"].take())
    } else {
        Err(response.body.clone())
    }
}

impl Run<'_> {
    fn get(&self, request: &Request, path: &str, params: &Params) -> Response {
        self.client.exchange(
            request
                .apply(self.client.request(&format!("{}/api/v1/{path}", self.url)))
                .query(params),
        )
    }

    /// Sends a request to the endpoint and to the oracle, and compares the responses.
    fn compare(
        &mut self,
        request: &Request,
        path: &str,
        params: &Params,
        may_estimate: bool,
    ) -> Result<(), String> {
        let (response, client) = (self.get(request, path, params), self.client);
        // The statistics count windows instead of samples, and concurrent writes change them.
        let counts_samples = !self.checker.lacks(Detail::Raw)
            && !params.iter().any(|(_, text)| text.contains("live"));
        let mut forwarded = request.parameters.clone();
        forwarded
            .retain(|(name, _)| *name == "lookback_delta" || (*name == "stats" && counts_samples));
        let expected = |url: &str| {
            let request = client.request(&format!("{url}/api/v1/{path}")).query(params);
            data(&client.exchange(request.query(&forwarded)))
        };
        let result = self.checker.check_response(request, &response, may_estimate, &expected);
        result.map_err(|error| format!("{path} {params:?}: {error}"))
    }

    pub(super) fn query(&mut self, request: &Request) -> Result<(), String> {
        let (topology, random) = (self.checker.topology, &mut self.random);
        let Expression { text, mut needs } = match random.random_range(0..20) {
            0..3 if topology.has_writes && self.checker.fault.is_none() => {
                Expression::draw_live(random, topology)
            }
            _ => Expression::draw(random, topology, &request.reader, false),
        };
        let (hour, shift) = (draw_hour(random, topology), choose(random, &[0, 0, 0, 0, 1_033]));
        if shift != 0 {
            needs = Detail::Raw;
        }
        let (path, times) = match random.random_bool(0.5) {
            true => ("query", vec![("time", hour + shift)]),
            false => (
                "query_range",
                vec![("start", hour + shift - 4 * 3600), ("end", hour + 2 * 3600), ("step", 3600)],
            ),
        };
        let params: Params = times
            .into_iter()
            .map(|(name, time)| (name, time.to_string()))
            .chain([("query", text)])
            .collect();
        if request.get("explain").is_some()
            || (request.get("analyze").is_some() && request.reader.needs_cluster_label())
        {
            return self.check_plan(request, &self.get(request, path, &params));
        }
        let is_coarse = request.get("max_source_resolution").is_some_and(|limit| limit != "0s")
            && needs == Detail::Raw;
        self.compare(request, path, &params, is_coarse || self.checker.lacks(needs))
    }

    /// Checks the response to a request for a query plan.
    fn check_plan(&self, request: &Request, response: &Response) -> Result<(), String> {
        match response.status {
            403 if request.reader.needs_cluster_label() => Ok(()),
            503 if self
                .checker
                .explains(response.json()["error"].as_str().unwrap_or_default(), false) =>
            {
                Ok(())
            }
            200 => request.reader.check_hidden(&response.body),
            status => Err(format!("query plan: status {status}: {}", response.body)),
        }
    }

    fn range(&self) -> Params {
        let range = self.checker.topology.range;
        vec![("start", (range.start / 1000).to_string()), ("end", (range.end / 1000).to_string())]
    }

    pub(super) fn list(&mut self, request: &Request) -> Result<(), String> {
        let paths = [
            "series",
            "series",
            "labels",
            "label/instance/values",
            "label/region/values",
            "label/namespace/values",
        ];
        let (path, matchers) = (choose(&mut self.random, &paths), draw_matchers(&mut self.random));
        let selector = ALL_SERIES.replace('}', &matchers.replace('{', ","));
        self.compare(request, path, &[self.range(), vec![("match[]", selector)]].concat(), false)
    }

    pub(super) fn exemplars(&mut self, request: &Request) -> Result<(), String> {
        let query = format!("requests_total{}", draw_matchers(&mut self.random));
        self.compare(
            request,
            "query_exemplars",
            &[self.range(), vec![("query", query)]].concat(),
            false,
        )
    }

    pub(super) fn remote_read(&mut self, request: &Request) -> Result<(), String> {
        let range = self.checker.topology.range;
        let matchers = vec![remote_read::matcher(
            "__name__",
            choose(&mut self.random, &["load", "requests_total"]),
        )];
        let body = remote_read::request(
            &[choose(&mut self.random, &[SAMPLES, STREAMED])],
            matchers,
            (range.start, range.end),
        );
        let post = |url: &str| http::client().post(format!("{url}/api/v1/read")).body(body.clone());
        let response = remote_read::exchange(request.apply(post(&self.url)));
        // Remote read adds neither a tenant label nor a cluster label.
        let hides_local = request.reader.forbidden == Some(("region", REGIONS[0]));
        if request.reader.tenants.len() > 1 || hides_local {
            return if response.status / 100 == 4 {
                Ok(())
            } else {
                Err(format!("remote read: status {}", response.status))
            };
        }
        let (is_raw, allows_rollups) = (
            self.checker.topology.stores[0].data.is_raw(),
            request.get("partial_response") == Some("true"),
        );
        if response.status != 200 {
            let error = String::from_utf8_lossy(&response.body);
            let is_expected = self.checker.explains(&error, self.checker.allows_partial(request))
                || (!is_raw && !allows_rollups && error.contains("the result is incomplete"));
            return if is_expected { Ok(()) } else { Err(format!("remote read: {error}")) };
        }
        if response.coverage["complete"] == false && !self.checker.allows_partial(request) {
            return Err(format!("an incomplete remote read has succeeded: {}", response.coverage));
        }
        let list = |response: &RawResponse| -> Value {
            remote_read::decode(response)
                .into_iter()
                .map(|(labels, samples)| json!([labels, samples.floats]))
                .collect()
        };
        let (data, coverage) = (list(&response), response.coverage);
        request.reader.check_hidden(&data.to_string())?;
        if coverage["downsampled"] == true
            && coverage["complete"] == false
            && !is_raw
            && allows_rollups
        {
            return Ok(());
        }
        let view = View { scope: Scope::Stored, ..request.view() };
        let claim = Claim { data, coverage, warnings: None, is_estimate: false };
        let result =
            self.checker.check(&view, &claim, &|url| Ok(list(&remote_read::exchange(post(url)))));
        result.map_err(|error| format!("remote read: {error:.400}"))
    }
}
