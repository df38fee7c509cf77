//! Tests series deletion. Deleted samples disappear from the next query and never return, even
//! after a restart, a compaction or a catalog rebuild. Samples written after the deletion are kept.

use std::path::Path;
use std::thread;

use serde_json::{Value, json};
use varve_tests::http::{self, Response, get};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// The start of the data: midnight UTC, in milliseconds.
const T0: i64 = 1_699_920_000_000;

/// A server with the admin API enabled, and helpers that write one sample per minute.
struct Fixture {
    varve: Varve,
}

impl Fixture {
    fn new(dir: &Path) -> Self {
        let limits = "{inline: {defaults: {rollups_after: 1d, rollups_5m_min_samples: 0}}}";
        let config = format!(
            "server: {{admin_api: true}}\ncatalog: {{max_staleness: 0}}\nlimits: {limits}\n"
        );
        Self { varve: Varve::new(BINARY, "varve", dir).config(&config).started() }
    }

    /// Writes one sample at the end of each given minute to the series with the given IDs.
    fn write(&self, ids: &[&str], minutes: std::ops::Range<i64>) {
        let points: Vec<(i64, f64)> =
            minutes.map(|m| (T0 + (m + 1) * MINUTE, (m % 50) as f64)).collect();
        let all = ids.iter().map(|id| series(&[("__name__", "load"), ("id", id)], &points));
        let response = send(&self.varve.write_url(), "anonymous", body(all.collect()));
        assert_eq!(response.status / 100, 2, "{}", response.body);
    }

    /// Returns the number of samples of each series in the first day, keyed by ID.
    fn counts(&self) -> Value {
        let time = ((T0 + DAY) / 1000).to_string();
        let params = [("query", "count_over_time(load[1d])"), ("time", &time)];
        let response = get(&self.varve.url("/api/v1/query"), &params);
        assert_eq!(response.status, 200, "{}", response.body);
        let json = response.json();
        let all = json["data"]["result"].as_array().expect("the result is a vector").iter();
        all.map(|s| {
            (
                s["metric"]["id"].as_str().expect("the series has an ID").to_owned(),
                s["value"][1].clone(),
            )
        })
        .collect()
    }

    fn ids(&self) -> Value {
        get(&self.varve.url("/api/v1/label/id/values"), &[]).json()["data"].clone()
    }

    fn post(&self, route: &str, params: &[(&str, &str)]) -> Response {
        http::post(&self.varve.url(&format!("/api/v1/admin/tsdb/{route}")), params)
    }

    /// Deletes the samples of matching series in a range of minutes. Returns the ID under which the
    /// API reports the deletion's progress.
    fn delete(&self, selector: &str, minutes: std::ops::Range<i64>) -> String {
        let second = |minute: i64| ((T0 + minute * MINUTE) / 1000).to_string();
        let (start, end) = (second(minutes.start + 1), second(minutes.end));
        let params = [("match[]", selector), ("start", &start), ("end", &end)];
        let response = self.post("delete_series", &params);
        assert_eq!((response.status, &*response.body), (204, ""));
        response.headers["x-varve-deletion"].clone()
    }

    fn receipt(&self, id: &str) -> Value {
        let all = get(&self.varve.url("/api/v1/admin/tsdb/deletions"), &[]).json();
        let all = all["data"].as_array().expect("the deletions are a list").clone();
        all.into_iter().find(|r| r["id"] == id).expect("find the receipt")
    }
}

#[test]
fn deletion_is_permanent_and_keeps_later_writes() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut fixture = Fixture::new(dir.path());
    // Spread the samples over compacted blocks with rollups, uncompacted blocks and the head.
    fixture.write(&["a", "b"], 0..600);
    fixture.varve.ship();
    fixture.varve.compact(&[]);
    fixture.write(&["a", "b"], 600..800);
    fixture.varve.ship();
    fixture.write(&["a", "b"], 800..900);
    assert_eq!(fixture.counts(), json!({"a": "900", "b": "900"}));

    let receipt = fixture.delete("load{id=\"b\"}", 500..850);
    let expected = json!({"a": "900", "b": "550"});
    assert_eq!(fixture.counts(), expected);
    assert_eq!(fixture.receipt(&receipt)["match"], json!(["{id=\"b\",__name__=\"load\"}"]));
    assert_eq!(fixture.receipt(&receipt)["rewrittenMs"], Value::Null);
    fixture.varve.kill();
    fixture.varve.start();
    assert_eq!(fixture.counts(), expected);
    fixture.varve.ship();
    fixture.varve.compact(&[("force", "true")]);
    assert_eq!(fixture.counts(), expected);

    // Samples that are written again after the deletion are visible.
    fixture.write(&["b"], 820..840);
    let expected = json!({"a": "900", "b": "570"});
    assert_eq!(fixture.counts(), expected);
    fixture.varve.ship();
    assert_eq!(fixture.counts(), expected);
    fixture.varve.rebuild_catalog();
    assert_eq!(fixture.counts(), expected);

    assert_eq!(fixture.post("clean_tombstones", &[]).status, 204);
    assert!(fixture.receipt(&receipt)["rewrittenMs"].is_number(), "{}", fixture.receipt(&receipt));
    assert_eq!(fixture.counts(), expected);
    fixture.varve.compact(&[("force", "true")]);
    assert_eq!(fixture.counts(), expected);
    fixture.varve.rebuild_catalog();
    assert_eq!(fixture.counts(), expected);
}

#[test]
fn deleted_series_is_absent_from_label_values() {
    let dir = tempfile::tempdir().expect("create a directory");
    let fixture = Fixture::new(dir.path());
    fixture.write(&["a", "b"], 0..300);
    fixture.varve.ship();
    fixture.write(&["a", "b"], 300..400);
    assert_eq!(fixture.ids(), json!(["a", "b"]));
    let response = fixture.post("delete_series", &[("match[]", "{id=\"b\"}")]);
    assert_eq!(response.status, 204, "{}", response.body);
    assert_eq!((fixture.ids(), fixture.counts()), (json!(["a"]), json!({"a": "400"})));
    fixture.write(&["b"], 100..110);
    assert_eq!(
        (fixture.ids(), fixture.counts()),
        (json!(["a", "b"]), json!({"a": "400", "b": "10"}))
    );
    assert_eq!(fixture.post("delete_series", &[]).status, 400);
    assert_eq!(fixture.post("delete_series", &[("match[]", "{id=")]).status, 400);
}

/// Deletes samples while other threads write samples and ship blocks. Only the selected samples may
/// disappear.
#[test]
fn deletion_during_shipping_keeps_other_samples() {
    let dir = tempfile::tempdir().expect("create a directory");
    let fixture = Fixture::new(dir.path());
    fixture.write(&["a", "b"], 0..100);
    thread::scope(|scope| {
        scope.spawn(|| (10..60).for_each(|i| fixture.write(&["a"], i * 10..(i + 1) * 10)));
        scope.spawn(|| (0..10).for_each(|_| drop(fixture.varve.ship())));
        scope.spawn(|| {
            for i in 0..5 {
                fixture.delete("load{id=\"b\"}", i * 10..(i + 1) * 10);
                fixture.write(&["b"], i * 10..i * 10 + 3);
            }
        });
    });
    let expected = json!({"a": "600", "b": "65"});
    assert_eq!(fixture.counts(), expected);
    fixture.varve.ship();
    assert_eq!(fixture.post("clean_tombstones", &[]).status, 204);
    assert_eq!(fixture.counts(), expected);
}
