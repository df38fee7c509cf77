//! Runs `varve tools compare` on two tenants that store different servers of an HA pair.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const START_MS: i64 = 1_700_000_040_000;
/// The targets change every five seconds, and are scraped every six ticks.
const TICK_MS: i64 = 5_000;
const HOUR: usize = 720;
const PANELS: [&str; 8] = [
    "memory",
    "sum(memory)",
    "count(memory)",
    "topk(2, memory)",
    "max_over_time(memory[5m])",
    "rate(latency_bucket{le='+Inf'}[$__rate_interval])",
    "sum(irate(latency_bucket{le='+Inf'}[5m]))",
    "histogram_quantile(0.9, rate(latency_bucket[$__rate_interval]))",
];
/// Panels in which noise decides whether a series has a point.
const FILTERED_PANELS: [&str; 3] = ["topk(2, memory)", "memory > 100", "count(memory < 95)"];

/// Returns the factor of a sample given its pod and tick, or `None` if the sample is lost.
type Fault = fn(usize, usize) -> Option<f64>;

/// Writes the scrapes of the server that starts at the tick `offset`. All servers see the same targets.
fn write(url: &str, tenant: &str, offset: usize, job: &str, fault: Fault) {
    let (mut rng, mut all) = (StdRng::seed_from_u64(1), Vec::new());
    // Pod 2 is almost idle, so its quantile is often NaN. Pod 3 starts and ends within the range.
    let lifetimes = [0..9 * HOUR, 0..9 * HOUR, 0..9 * HOUR, 3 * HOUR - 2..5 * HOUR + 3];
    for (pod, ticks) in lifetimes.into_iter().enumerate() {
        let (mut values, mut samples) = ([0.0; 4], [const { Vec::new() }; 4]);
        for tick in ticks {
            values[0] = rng.random_range(90.0..110.0);
            for _ in 0..if pod == 2 { i32::from(rng.random_bool(0.03)) } else { 20 } {
                values[rng.random_range(1..6).min(3)..].iter_mut().for_each(|count| *count += 1.0);
                values[1..].iter_mut().for_each(|count| *count += f64::from(pod != 2));
            }
            let Some(factor) = fault(pod, tick).filter(|_| tick % 6 == offset) else { continue };
            let time = START_MS + tick as i64 * TICK_MS;
            samples[0].push((time, values[0] * factor));
            (1..4).for_each(|at| samples[at].push((time, values[at])));
        }
        let pod = pod.to_string();
        for (le, samples) in ["", "0.1", "1", "+Inf"].into_iter().zip(&samples) {
            let name = if le.is_empty() { "memory" } else { "latency_bucket" };
            let mut labels = vec![("__name__", name), ("job", job), ("pod", &pod)];
            labels.extend((!le.is_empty()).then_some(("le", le)));
            all.extend((!samples.is_empty()).then(|| series(&labels, samples)));
        }
    }
    let sent = send(url, tenant, body(all));
    assert_eq!(sent.status / 100, 2, "{}", sent.body);
}

#[test]
fn noise_passes_and_faults_fail() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let set_panels = |queries: &[&str]| {
        let panel = |expr: &&str| json!({"title": expr, "targets": [{"expr": expr}]});
        let dashboard =
            json!({"title": "Pods", "panels": Vec::from_iter(queries.iter().map(panel))});
        std::fs::write(dir.path().join("pods.json"), dashboard.to_string())
            .expect("write a dashboard");
    };
    let check = |tenant: &str, succeeds: bool, expected: &[&str]| {
        let urls = ["old", tenant].map(|tenant| varve.url(&format!("/tenant/{tenant}")));
        let end = (START_MS + 9 * HOUR as i64 * TICK_MS) / 1000;
        let flags = format!("--dashboards pods.json --range 8h --step 2m --end {end}");
        let mut command = crate::tools(dir.path());
        let output =
            command.arg("compare").args(urls).args(flags.split(' ')).output().expect("run varve");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let is_expected = expected.iter().all(|part| text.contains(part));
        assert!(output.status.success() == succeeds && is_expected, "{tenant}: {text}");
    };
    let (url, healthy): (_, Fault) = (varve.write_url(), |_, _| Some(1.0));
    write(&url, "old", 1, "shop", healthy);
    write(&url, "new", 4, "shop", healthy);
    write(&url, "short", 4, "shop", |pod, _| (pod != 3).then_some(1.0));
    set_panels(&FILTERED_PANELS);
    let counts =
        "3 queries: 0 match, 0 differ, 0 have no data on either server, 3 are inconclusive";
    check("new", false, &[counts, "Pods / memory > 100: ", "inconclusive; use a longer --range"]);
    check("short", false, &["Series that the new server lacks: 3", r#"pod="3"}"#, ", in memory"]);

    // Only the lookup selects the pod that the new server lacks.
    set_panels(&["memory{pod='0'} * on (pod) group_left () topk by (pod) (1, memory ^ 0)"]);
    check("short", true, &["1 queries: 1 match"]);

    set_panels(&PANELS);
    // The short-lived pod passes `topk` too rarely to rule out a bias.
    let counts =
        "8 queries: 7 match, 0 differ, 0 have no data on either server, 1 are inconclusive";
    check("new", true, &[counts, "could hide a fault: 1\n  Pods / topk(2, memory): 1 of 4"]);
    write(&url, "new", 1, "copy", healthy);
    check("new", false, &["Series that only the new server has", "sum(memory): 1 of 1 series"]);

    let worst = r#"/ memory: 1 of 4 series; worst: {__name__="memory", job="shop", pod="1"}"#;
    let faults: [(&str, Fault, [&str; 2]); 4] = [
        ("series", |pod, _| (pod != 1).then_some(1.0), ["Series that the new server lacks", worst]),
        (
            "period",
            |_, tick| (tick / HOUR != 6).then_some(1.0),
            ["Periods that the new server lacks", "/ memory: 3 of 4"],
        ),
        (
            "high",
            |pod, tick| Some(if pod == 1 && tick < 6 * HOUR { 1.1 } else { 1.0 }),
            ["difference +", worst],
        ),
        (
            "low",
            |pod, tick| Some(if pod == 1 && tick > 4 * HOUR { 0.9 } else { 1.0 }),
            ["difference -", worst],
        ),
    ];
    for (tenant, fault, expected) in faults {
        write(&url, tenant, 4, "shop", fault);
        check(tenant, false, &expected);
    }
}
