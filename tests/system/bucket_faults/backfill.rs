//! A rule backfill while the bucket rejects requests.

use varve_testkit::Fault;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::{FaultyBucket, TIMEOUT, days_ago, temp_dir};
use crate::BINARY;

#[test]
fn backfill_fails_during_an_outage_and_succeeds_when_repeated() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let config = bucket.config("max_retries: 1");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let end = days_ago(2) / 1_000;
    let url = varve.url(&format!("/api/v1/admin/rules/backfill?start={}&end={end}", end - 3_599));
    let rules = "{name: g, align_evaluation_time_on_interval: true, rules: [{record: r, expr: 1}]}";
    let backfill = || http::send(http::client().post(&url).body(rules));
    // First only the upload fails, and then every request.
    for failing in ["blocks", ""] {
        bucket.proxy.set_rule(move |request| match request.path.contains(failing) {
            true => Fault::Status(503),
            false => Fault::None,
        });
        let response = backfill();
        assert_eq!(response.status, 503, "{}", response.body);
    }
    bucket.proxy.set_rule(|_| Fault::None);
    let response = wait_for("the backfill succeeds", TIMEOUT, || {
        Some(backfill()).filter(|response| response.status == 200)
    });
    assert_eq!(response.json()["data"]["storedSamples"], 60);
}
