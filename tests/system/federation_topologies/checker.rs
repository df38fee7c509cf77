//! Decides whether a response is correct, with one oracle for each view of the samples.
//!
//! With healthy stores, a response equals the oracle's. With a fault, it fails, or it equals the
//! oracle's response without the affected samples and reports them as missing.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use varve_model::TimeRange;
use varve_testkit::dependency::Program;
use varve_tests::compare::compare_data;
use varve_tests::http::Response;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::remote_write::{body, send};

use super::queries::Detail;
use super::requests::Request;
use super::samples::View;
use super::topology::{Data, Fault, HOUR_MS, Kind, Topology};

/// A part of the warning that an earlier release cannot send the aggregates of its rollups.
pub(super) const NEEDS_UPGRADE: &str = "release 0.3.0 or later";

pub(super) struct Checker<'a> {
    pub(super) topology: &'a Topology,
    /// The fault that is in effect.
    pub(super) fault: Option<Fault>,
    dir: &'a Path,
    program: &'a Program,
    oracles: BTreeMap<View, Oracle>,
}

/// A result, or the error of a failed request.
pub(super) type Outcome = Result<Value, String>;

/// The properties of a successful response that matter for its correctness.
pub(super) struct Claim {
    pub(super) data: Value,
    pub(super) coverage: Value,
    /// The warnings, if the response can have any.
    pub(super) warnings: Option<String>,
    /// Whether the response may be an estimate, and says so.
    pub(super) is_estimate: bool,
}

impl<'a> Checker<'a> {
    pub(super) fn new(topology: &'a Topology, dir: &'a Path, program: &'a Program) -> Self {
        Self { topology, fault: None, dir, program, oracles: BTreeMap::new() }
    }

    /// Returns the URL of an oracle with the samples of `view`.
    pub(super) fn oracle(&mut self, view: &View) -> String {
        if !self.oracles.contains_key(view) {
            let dir = self.dir.join(format!("oracle-{}", self.oracles.len()));
            std::fs::create_dir(&dir).expect("create a directory");
            let all_features = self.topology.has_features;
            let oracle = Oracle::run(
                self.program,
                &dir,
                &OracleOptions { head_only: true, all_features, ..OracleOptions::default() },
            );
            let response =
                send(&oracle.write_url(), "", body(self.topology.union(view).to_request()));
            assert_eq!(response.status, 204, "{view:?}: {}", response.body);
            self.oracles.insert(view.clone(), oracle);
        }
        self.oracles[view].url().to_owned()
    }

    /// Returns whether a store lacks the detail that a result `needs`.
    pub(super) fn lacks(&self, needs: Detail) -> bool {
        let Topology { stores, switch_ms, .. } = self.topology;
        // An imported window does not record on which side of a bound its samples lie.
        let is_divided = |at: usize| {
            stores[at].data == Data::ImportedRollups
                && self.topology.served(at) != TimeRange::ALL
                && switch_ms % HOUR_MS != 0
        };
        (0..stores.len()).any(|at| Detail::of(stores[at].data) < needs || is_divided(at))
    }

    /// Returns whether a request accepts a result that lacks samples.
    pub(super) fn allows_partial(&self, request: &Request) -> bool {
        request
            .get("partial_response")
            .map_or(self.topology.is_best_effort, |value| value == "true")
    }

    /// Returns whether `error` is the correct response to the fault.
    pub(super) fn explains(&self, error: &str, allows_partial: bool) -> bool {
        let cluster = |at: usize| format!("cluster region=\"{}\"", self.topology.stores[at].region);
        let names_fault = self.fault.is_some_and(|fault| match fault {
            Fault::Unreachable(at) => {
                error.contains(&format!("failed to read from {}", cluster(at)))
            }
            Fault::Incomplete(at) => {
                error.contains("is quarantined") && (at == 0 || error.contains(&cluster(at)))
            }
        });
        !allows_partial && (names_fault || self.blames_earlier_build(error))
    }

    /// Returns whether `text` reports that an earlier release has sent its rollups without their aggregates.
    pub(super) fn blames_earlier_build(&self, text: &str) -> bool {
        let mut stores = self.topology.stores.iter();
        stores.any(|store| store.kind == Kind::EarlierVarve && !store.data.is_raw())
            && text.contains(NEEDS_UPGRADE)
    }

    /// Checks a response of the JSON API. `expected` returns the oracle's result, given its URL.
    pub(super) fn check_response(
        &mut self,
        request: &Request,
        response: &Response,
        may_estimate: bool,
        expected: &dyn Fn(&str) -> Outcome,
    ) -> Result<(), String> {
        request.reader.check_hidden(&response.body)?;
        let mut json = response.json();
        let allows_partial = self.allows_partial(request);
        if response.status != 200 {
            let error = json["error"].as_str().unwrap_or(&response.body);
            let views = [None, self.fault].map(|fault| View { fault, ..request.view() });
            let is_expected = self.explains(error, allows_partial)
                || (response.status == 422
                    && views.iter().any(|view| expected(&self.oracle(view)).is_err()));
            return if is_expected {
                Ok(())
            } else {
                Err(format!("status {}: {error}", response.status))
            };
        }
        // Only a label lookup, whose result is a list of strings, may be incomplete without permission.
        let is_lookup = json["data"].as_array().is_some_and(|all| all.iter().all(Value::is_string));
        if response.coverage()["complete"] == false && !allows_partial && !is_lookup {
            return Err(format!("an incomplete read has succeeded: {}", response.coverage()));
        }
        let infos = json["infos"].to_string();
        let claim = Claim {
            coverage: response.coverage(),
            warnings: Some(json["warnings"].to_string()),
            is_estimate: may_estimate
                && ["estimated", "approximate", "rollup"].iter().any(|word| infos.contains(word)),
            data: json["data"].take(),
        };
        self.check(&request.view(), &claim, expected)
            .map_err(|error| format!("{error}; {} {infos}", claim.coverage))
    }

    /// Checks a successful response for `view`.
    pub(super) fn check(
        &mut self,
        view: &View,
        claim: &Claim,
        expected: &dyn Fn(&str) -> Outcome,
    ) -> Result<(), String> {
        let is_complete = claim.coverage["complete"] != false;
        let warnings = claim.warnings.as_deref().unwrap_or_default();
        if !is_complete && self.blames_earlier_build(warnings) {
            return Ok(());
        }
        let fault = self.fault.filter(|_| !is_complete);
        let names_fault = match fault {
            None => is_complete,
            Some(Fault::Unreachable(at)) => {
                claim.coverage["missing_clusters"] == json!([self.topology.stores[at].region])
            }
            Some(Fault::Incomplete(0)) => claim.coverage["quarantined_blocks"].as_u64() > Some(0),
            Some(Fault::Incomplete(at)) => warnings.contains(self.topology.stores[at].region),
        };
        if !names_fault || (!is_complete && warnings == "null") {
            return Err(format!("wrong report of missing data: {} {warnings}", claim.coverage));
        }
        let mut equals =
            |fault| compare(&claim.data, &expected(&self.oracle(&View { fault, ..view.clone() }))?);
        match fault {
            _ if claim.is_estimate => Ok(()),
            // The head still has the labels and the exemplars of the damaged blocks.
            Some(Fault::Incomplete(_)) if claim.data.is_array() => {
                equals(fault).or_else(|_| equals(None))
            }
            _ => equals(fault),
        }
    }
}

/// Compares two results. The oracle has no tenant label, because the pods of the tenants differ.
pub(super) fn compare(ours: &Value, oracle: &Value) -> Result<(), String> {
    if oracle.get("resultType").is_some() {
        let [counted, expected] =
            [ours, oracle].map(|data| &data["stats"]["samples"]["totalQueryableSamples"]);
        compare_data(&merge_tenants(ours), oracle)?;
        return match expected.is_null() || counted == expected {
            true => Ok(()),
            false => Err(format!("the statistics count {counted} samples, expected {expected}")),
        };
    }
    let sorted = |list: &Value| {
        let items = list.as_array().into_iter().flatten().filter(|item| *item != "__tenant_id__");
        let mut items: Vec<String> = items.map(|item| without_tenant(item).to_string()).collect();
        items.sort();
        items
    };
    let (ours, oracle) = (sorted(ours), sorted(oracle));
    let only = |a: &[String], b: &[String]| {
        Vec::from_iter(a.iter().filter(|item| !b.contains(item)).take(2).cloned())
    };
    match ours == oracle {
        true => Ok(()),
        false => Err(format!(
            "got {} items, expected {}; only in varve: {:?}, only in the oracle: {:?}",
            ours.len(),
            oracle.len(),
            only(&ours, &oracle),
            only(&oracle, &ours)
        )),
    }
}

fn without_tenant(value: &Value) -> Value {
    let Value::Object(fields) = value else { return value.clone() };
    let fields = fields.iter().filter(|(name, _)| *name != "__tenant_id__");
    fields.map(|(name, value)| (name.clone(), without_tenant(value))).collect()
}

/// Removes the tenant label. A series of a shared store has that label only at the steps that also read
/// the tenant's copy, so its two parts are joined.
fn merge_tenants(data: &Value) -> Value {
    let mut all: Vec<Value> = Vec::new();
    for mut series in data["result"].as_array().into_iter().flatten().map(without_tenant) {
        let same = all.iter_mut().find(|other| other.get("metric") == series.get("metric"));
        match (
            same.and_then(|other| other.get_mut("values")?.as_array_mut()),
            series.get_mut("values"),
        ) {
            (Some(values), Some(Value::Array(more))) => {
                values.append(more);
                values.sort_by_key(|point| point[0].as_f64().map(|time| time as i64));
            }
            _ => all.push(series),
        }
    }
    json!({"resultType": data["resultType"], "result": all})
}
