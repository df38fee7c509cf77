//! Tests that the real OpenTelemetry SDKs produce the same series in Varve and in Prometheus.

use std::path::Path;

use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency::{self, Program};
use varve_tests::varve::Varve;

use super::{ENABLED, FEATURES, PATH, Reference};
use crate::BINARY;

/// Runs a script of `tests/otlp`. The script exports over HTTP with protobuf to Prometheus and to
/// one tenant, and with `protocol` to `path` of the default tenant.
fn compare_sdk(interpreter: &Program, script: &str, (protocol, path): (&str, &str)) {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let Some(reference) = Reference::start(dir.path(), "", true) else { return };
    let config = format!("{FEATURES}{ENABLED}");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let tenant = varve.url("/tenant/protobuf");
    let output = interpreter
        .command()
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/otlp").join(script))
        .args([&reference.url, &tenant].map(|url| format!("http={url}{PATH}")))
        .arg(format!("{protocol}={}", varve.url(path)))
        .env("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "delta")
        .output()
        .expect("run the script");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let now = SystemClock.now_ms() + 1000;
    for url in [tenant, varve.url("")] {
        let total = reference.assert_same(&url, "sum_over_time(jobs_total[1h])", now);
        assert_eq!(total[0]["value"][1], "14", "the SDK must send the deltas 5, 7 and 2");
        let all = reference.assert_same(&url, "{job='shop'}[1h]", now);
        let all = all.as_array().expect("the result is an array").iter();
        let mut names: Vec<_> = all.filter_map(|one| one["metric"]["__name__"].as_str()).collect();
        names.dedup();
        assert_eq!(names.len(), 9, "{names:?}");
        for name in names {
            reference.assert_same(&url, &format!("start_timestamp({name})"), now);
            reference.assert_same(&url, &format!("increase({name}[1h])"), now);
        }
    }
}

#[test]
fn python_sdk_produces_the_same_series_as_in_prometheus() {
    let Some(python) = dependency::OPENTELEMETRY_PYTHON.require() else { return };
    compare_sdk(python, "deltas.py", ("grpc", ""));
}

#[test]
fn javascript_sdk_produces_the_same_series_as_in_prometheus() {
    let Some(node) = dependency::OPENTELEMETRY_JS.require() else { return };
    compare_sdk(node, "deltas.cjs", ("json", PATH));
}
