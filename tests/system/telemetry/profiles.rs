//! Tests the CPU profile with `go tool pprof`, and the memory breakdown.

use std::collections::BTreeSet;
use std::process::Stdio;

use serde_json::Value;
use varve_testkit::dependency;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::{query, write_load};
use crate::BINARY;
use crate::tenants::TIMEOUT;

#[test]
fn go_tool_pprof_shows_the_functions_that_use_the_cpu() {
    let Some(go) = dependency::GO_PPROF.require() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    write_load(&varve, "");
    let url = varve.url("/debug/pprof/profile");
    assert_eq!(http::get(&url, &[("seconds", "0")]).status, 400);

    // Only one profile is recorded at a time.
    let mut statuses = std::thread::scope(|scope| {
        let record = |()| scope.spawn(|| http::get(&url, &[("seconds", "2")]).status);
        [(); 2].map(record).map(|thread| thread.join().expect("request a profile"))
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409]);

    let mut pprof = go.command();
    pprof.args(["tool", "pprof", "-top", "-nodecount=100", "-cum", &format!("{url}?seconds=2")]);
    pprof.env("PPROF_TMPDIR", dir.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = pprof.spawn().expect("run go");
    wait_for("pprof has exited", TIMEOUT, || {
        let response =
            query(&varve, "sum(quantile_over_time(0.9, sin(load)[5m:100ms] offset -5m))");
        assert_eq!(response.status, 200, "{}", response.body);
        child.try_wait().expect("wait for pprof")
    });
    let output = child.wait_with_output().expect("read the output of pprof");
    let [top, errors] = [&output.stdout, &output.stderr].map(|out| String::from_utf8_lossy(out));
    assert!(output.status.success(), "{errors}");
    assert!(top.contains("Type: cpu") && top.contains("varve_promql::"), "{top}");
    assert!(!top.contains("perf_signal_handler"), "{top}");
    assert!(!top.contains("sample_unless_panicking"), "{top}");
}

#[test]
fn memory_breakdown_lists_the_components_of_the_process() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {results_cache_size: 3MiB}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    write_load(&varve, "");
    let usage = || http::get(&varve.url("/api/v1/status/memory"), &[]).json()["data"].take();
    let component = |usage: &Value, name: &str| {
        let mut components = usage["components"].as_array().into_iter().flatten();
        let found = components.find(|component| component["name"] == name);
        found.unwrap_or_else(|| panic!("{name} is missing: {usage}")).clone()
    };
    let usage = wait_for("the head uses memory", TIMEOUT, || {
        Some(usage()).filter(|usage| component(usage, "head")["bytes"].as_u64() > Some(0))
    });
    let cache = component(&usage, "results_cache");
    assert_eq!(cache["limitBytes"], 3 << 20);
    assert_eq!(cache["setting"], "querier.results_cache_size");
    assert!(component(&usage, "reference_cache")["bytes"].as_u64() > Some(0), "{usage}");
    assert!(usage["residentBytes"].as_u64() > usage["otherBytes"].as_u64(), "{usage}");

    // Every documented component is reported, and no other.
    let page = include_str!("../../../docs/operations/profiling.md");
    let documented = page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let reported = usage["components"].as_array().into_iter().flatten();
    let reported = reported.filter_map(|component| component["name"].as_str());
    assert_eq!(documented.collect::<BTreeSet<_>>(), reported.collect::<BTreeSet<_>>());
}
