//! Tests that a reference cache that is too small is visible to operators.

use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{Varve, status};

use crate::BINARY;
use crate::tenants::{T0, TIMEOUT};

#[test]
fn full_reference_cache_is_reported_until_the_series_fit() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // The cache holds about 1,000 series.
    let varve = Varve::new(BINARY, "varve", dir.path())
        .config("distributor: {reference_cache_size: 64KiB}")
        .env("VARVE_FAILPOINTS", "distributor.short-cache-window=return")
        .started();
    let mut time_ms = T0;
    // Writes the next scrape, and returns whether the cluster status reports the cache.
    let mut scrape = |count: usize| {
        time_ms += 1000;
        let one =
            |id: usize| series(&[("__name__", "m"), ("id", &id.to_string())], &[(time_ms, 1.0)]);
        let response = send(&varve.write_url(), "anonymous", body((0..count).map(one).collect()));
        assert_eq!(response.status, 204, "{}", response.body);
        let problems = status(&varve)?.problems;
        Some(problems.iter().any(|p| p.remedy.contains("distributor.reference_cache_size")))
    };
    let rejections = || varve.metric("varve_distributor_reference_cache_rejections_total");
    scrape(20);
    assert_eq!((varve.metric("varve_distributor_cached_references"), rejections()), (20.0, 0.0));

    wait_for("the cache is reported", TIMEOUT, || scrape(2_000)?.then_some(()));
    assert!(rejections() >= 900.0, "{}", rejections());
    wait_for("the report ends", TIMEOUT, || (!scrape(20)?).then_some(()));
}
