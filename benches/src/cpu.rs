//! Measures the CPU time of threads. Other load on the machine affects CPU time less
//! than it affects wall time.

use std::time::Duration;

/// Returns the CPU time of the current thread, accurate to one scheduler tick. Returns `None` on
/// systems other than Linux.
fn thread_cpu_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ').next()?.parse().ok().map(Duration::from_nanos)
}

/// Returns the CPU time of one call to `work`, or the wall time if CPU time is unavailable.
///
/// The result is the minimum of five measurements. Each repeats `work` for at least 200 ms.
pub fn time(mut work: impl FnMut()) -> Duration {
    let mut measure = |calls: u32| {
        let (wall, cpu) = (std::time::Instant::now(), thread_cpu_time());
        for _ in 0..calls {
            work();
        }
        match (cpu, thread_cpu_time()) {
            (Some(before), Some(after)) => after.saturating_sub(before),
            _ => wall.elapsed(),
        }
    };
    let mut calls = 1;
    while measure(calls) < Duration::from_millis(200) {
        calls *= 2;
    }
    (0..5).map(|_| measure(calls)).min().unwrap_or_default() / calls
}

/// Returns the CPU time of a fixed workload. Targets that are multiples of this *baseline unit* are
/// independent of the hardware.
///
/// The workload formats, parses and sorts label sets, which is typical work for a metrics server.
pub fn baseline() -> Duration {
    time(|| {
        let label_set =
            |i: u32| format!("{{\"pod\":\"pod-{:08x}\",\"n\":{i}}}", i.wrapping_mul(2_654_435_761));
        let text = format!("[{}]", (0..40_000).map(label_set).collect::<Vec<_>>().join(","));
        let parsed: Vec<serde_json::Value> = serde_json::from_str(&text).unwrap_or_default();
        let mut pods: Vec<&str> = parsed.iter().filter_map(|one| one["pod"].as_str()).collect();
        pods.sort_unstable();
        std::hint::black_box(pods);
    })
}
