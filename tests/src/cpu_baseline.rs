//! Measures the speed of the machine, so that CPU time limits in tests are independent of the
//! hardware.

use std::time::Duration;

use crate::process::thread_cpu_time;

/// Returns the CPU time of a fixed workload, as the minimum of three runs. Tests express their CPU
/// time limits as multiples of this baseline.
pub fn cpu_baseline() -> Duration {
    (0..3).map(|_| measure()).min().expect("at least one run")
}

/// Formats, parses and sorts label sets, which is typical work for a metrics server.
fn measure() -> Duration {
    let before = thread_cpu_time();
    let series: Vec<String> = (0..40_000_u32)
        .map(|i| format!("{{\"pod\":\"pod-{:08x}\",\"n\":{i}}}", i.wrapping_mul(2_654_435_761)))
        .collect();
    let text = format!("[{}]", series.join(","));
    let parsed: serde_json::Value = serde_json::from_str(&text).expect("parse the generated JSON");
    let mut pods: Vec<&str> =
        parsed.as_array().into_iter().flatten().filter_map(|one| one["pod"].as_str()).collect();
    pods.sort_unstable();
    assert_eq!(pods.len(), series.len());
    thread_cpu_time() - before
}
