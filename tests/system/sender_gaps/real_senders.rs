//! Real Prometheus servers restart, reload and rotate tokens while Varve is unavailable.
//!
//! Each server writes to two tenants, and only one tenant is repaired. The oracle is the servers' own
//! storage. `VARVE_GAP_EPISODES` sets the number of faults, each of which takes about a minute.

use std::ops::Range;
use std::path::Path;
use std::thread::{scope, sleep};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use varve_model::{is_stale, stale_nan};
use varve_testkit::dependency;
use varve_tests::guide;
use varve_tests::process::Process;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_read::{self, Samples, SamplesBySeries};

use super::*;

const INTERVAL_MS: i64 = 5_000;
const OPERATOR: &str = "operator-token-0123";
const TENANTS: [&str; 2] = ["repaired", "reported"];
/// The cluster, the replica and the jobs of each server.
const SERVERS: [(&str, &str, Range<usize>); 5] = [
    ("pair", "a", 0..3),
    ("pair", "b", 0..3),
    ("shards", "0", 0..2),
    ("shards", "1", 2..4),
    ("single", "", 0..3),
];
const CLUSTERS: [&str; 3] = ["pair", "shards", "single"];
/// A gauge, a counter, a native histogram, and a metric that the servers do not send.
const SCRAPED: &str = "go_goroutines|promhttp_metric_handler_requests_total|prometheus_http_request_duration_seconds|go_threads";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    RestartDuringOutage,
    ReloadDuringOutage,
    /// Varve gets the new token before the servers do.
    LateToken,
    /// Varve has both tokens until the servers have the new one.
    RotationDuringOutage,
    /// One replica of the pair restarts.
    RoutineRestart,
}

const FAULTS: [Fault; 5] = [
    Fault::RestartDuringOutage,
    Fault::LateToken,
    Fault::ReloadDuringOutage,
    Fault::RotationDuringOutage,
    Fault::RoutineRestart,
];

fn pause(seconds: u64) {
    sleep(Duration::from_secs(seconds));
}

fn write_tokens(file: &Path, versions: Range<usize>) {
    let tokens: Vec<_> = versions.map(|version| format!("sender-token-{version:08}")).collect();
    let next = file.with_extension("next");
    std::fs::write(&next, tokens.join("\n"))
        .and_then(|()| std::fs::rename(next, file))
        .expect("write the tokens");
}

/// Returns the configuration of a server. A new `version` restarts its queues.
fn server_config(number: usize, varve: &Varve, target: &str, version: usize) -> String {
    let (cluster, replica, jobs) = SERVERS[number].clone();
    let job = |job| {
        let keep = json!([{"source_labels": ["__name__", "handler"], "regex": format!("({SCRAPED});(|/metrics)"), "action": "keep"}]);
        json!({"job_name": format!("job-{job}"), "static_configs": [{"targets": [target]}], "scrape_native_histograms": true, "metric_relabel_configs": keep})
    };
    let remote_write = TENANTS.map(|tenant| json!({
        "name": tenant, "url": varve.write_url(), "headers": {"X-Scope-OrgID": tenant},
        "authorization": {"credentials_file": "sender-token"}, "send_native_histograms": true,
        "write_relabel_configs": [{"source_labels": ["__name__"], "regex": "go_threads", "action": "drop"}],
        "queue_config": {"min_shards": 4, "max_shards": 4, "batch_send_deadline": "1s", "max_backoff": "1s", "capacity": 10_000 + version},
    }));
    let labels = json!({"cluster": cluster, "prometheus": "k8s", "prometheus_replica": replica});
    let global = json!({"scrape_interval": format!("{INTERVAL_MS}ms"), "external_labels": labels});
    json!({"global": global, "scrape_configs": jobs.map(job).collect::<Vec<_>>(), "remote_write": remote_write}).to_string()
}

/// Starts the repair with the arguments of the sidecar in the example values.
fn start_repair(dir: &Path, number: usize, server: &Prometheus) -> Process {
    let values = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../charts/varve/examples/kube-prometheus-stack-repair.yaml"
    );
    let values = guide::parse_yaml(&std::fs::read_to_string(values).expect("read the values"));
    let args =
        values["prometheus"]["prometheusSpec"]["containers"][0]["args"].as_array().expect("a list");
    let mut command = std::process::Command::new(BINARY);
    for arg in args.iter().filter_map(Value::as_str) {
        command.arg(match arg.split_once('=') {
            Some((flag @ "--prometheus-config-file", _)) => {
                format!("{flag}={}", server.config_file().display())
            }
            Some((flag @ "--interval", _)) => format!("{flag}=2s"),
            _ => arg.to_owned(),
        });
    }
    command.args(["--prometheus-url", &server.url(""), "--remote-write", TENANTS[0]]);
    Process::start(&format!("repair-{number}"), dir, &mut command)
}

/// Returns the samples of a cluster without their replica label.
fn read(url: &str, tenant: &str, cluster: &str, range: &Range<i64>) -> SamplesBySeries {
    let matchers = vec![remote_read::matcher("job", ".+")];
    let body = remote_read::request(&[remote_read::SAMPLES], matchers, (range.start, range.end));
    let request = http::client().post(format!("{url}/api/v1/read")).body(body);
    let response =
        remote_read::exchange(request.bearer_auth(OPERATOR).header("X-Scope-OrgID", tenant));
    let all = remote_read::decode(&response)
        .into_iter()
        .filter(|(labels, _)| labels.contains(&format!("cluster={cluster:?}")));
    let normalize = |(labels, mut samples): (String, Samples)| {
        // Prometheus sends the stale marker of a histogram as a float, but stores it as a histogram.
        let markers = samples.histograms.extract_if(.., |_, text| text.contains("sum: NaN"));
        samples.floats.extend(markers.map(|(time, _)| (time, stale_nan().to_bits())));
        // Storage can add empty buckets, which follow the count and the sum.
        samples
            .histograms
            .values_mut()
            .for_each(|text| text.truncate(text.find("schema").expect("a schema")));
        let shared =
            labels.split_inclusive(',').filter(|pair| !pair.starts_with("prometheus_replica="));
        (shared.collect(), samples)
    };
    all.map(normalize).collect()
}

/// Returns the timestamps of the samples that are not stale markers.
fn scrapes(samples: Option<&Samples>) -> Vec<i64> {
    let floats = samples
        .iter()
        .flat_map(|at| &at.floats)
        .filter(|(_, bits)| !is_stale(f64::from_bits(**bits)));
    let histograms = samples.iter().flat_map(|at| &at.histograms);
    floats.map(|(time, _)| *time).chain(histograms.map(|(time, _)| *time)).collect()
}

/// Returns the runs of scrapes in `scraped` for which `stored` has no sample from either replica.
fn lost_runs(scraped: &[i64], stored: &[i64], tolerance_ms: i64) -> Vec<Vec<i64>> {
    let is_stored = |time: &i64| stored.iter().any(|other| (other - time).abs() <= tolerance_ms);
    scraped.split(is_stored).filter(|run| !run.is_empty()).map(<[i64]>::to_vec).collect()
}

/// Returns the first difference between the `repaired` samples of a cluster and its servers' samples.
fn repair_error(
    cluster: &str,
    servers: &[SamplesBySeries],
    repaired: &SamplesBySeries,
    range: &Range<i64>,
) -> Option<String> {
    let sent = || servers.iter().flatten().filter(|(labels, _)| !labels.contains("go_threads"));
    if let Some(labels) = repaired.keys().find(|labels| sent().all(|(other, _)| other != *labels)) {
        return Some(format!("{labels} is unexpected"));
    }
    sent().find_map(|(labels, expected)| {
        let (mut scraped, stored) = (scrapes(Some(expected)), scrapes(repaired.get(labels)));
        scraped.retain(|time| (range.start + INTERVAL_MS..range.end - INTERVAL_MS).contains(time));
        let is_right = match cluster {
            "pair" => {
                lost_runs(&scraped, &stored, INTERVAL_MS).is_empty()
                    && stored.windows(2).all(|pair| pair[1] - pair[0] > INTERVAL_MS * 2 / 5)
            }
            _ => repaired.get(labels) == Some(expected),
        };
        (!is_right)
            .then(|| format!("{labels}: expected {expected:?}, found {:?}", repaired.get(labels)))
    })
}

#[test]
#[expect(clippy::disallowed_methods, reason = "tests are configured through the environment")]
fn losses_are_reported_and_repaired() {
    let Some(program) = dependency::PROMETHEUS_3.require() else { return };
    let episodes =
        std::env::var("VARVE_GAP_EPISODES").map_or(3, |text| text.parse().expect("a number"));
    let temp = tempfile::tempdir().expect("create a directory");
    let (dir, mut random) = (temp.path(), StdRng::seed_from_u64(1));
    let (accepted, sent) = (dir.join("accepted-tokens"), dir.join("sender-token"));
    [&accepted, &sent].into_iter().for_each(|file| write_tokens(file, 0..1));
    std::fs::write(dir.join("operator"), OPERATOR).expect("write the token");
    let users = json!([
        {"name": "sender", "token_file": accepted, "tenants": TENANTS, "allow": ["write"]},
        {"name": "operator", "token_file": dir.join("operator"), "tenants": ["*"], "allow": ["read"]},
    ]);
    let config =
        json!({"auth": {"inline": {"users": users}}, "ruler": {"sender_down_after": "1m"}});
    let mut varve = Varve::new(BINARY, "varve", dir).config(&config.to_string()).started();
    let mut exporter = Prometheus::run(program, "exporter", dir, "{}", "");
    let target = exporter.url("").replace("http://", "");
    let start = |number| {
        Prometheus::run(
            program,
            &format!("server-{number}"),
            dir,
            &server_config(number, &varve, &target, 0),
            "",
        )
    };
    let mut servers: Vec<_> = (0..SERVERS.len()).map(start).collect();
    let repairs: Vec<_> =
        servers.iter().enumerate().map(|(number, at)| start_repair(dir, number, at)).collect();
    pause(35);

    let (start_ms, mut token, mut lossy) = (SystemClock.now_ms(), 0, Vec::new());
    for episode in 0..episodes {
        let fault = FAULTS
            [if episode < FAULTS.len() { episode } else { random.random_range(0..FAULTS.len()) }];
        let affected = SERVERS.map(|_| episode < FAULTS.len() || random.random_bool(0.7));
        let (began_ms, seconds) = (SystemClock.now_ms(), random.random_range(12..20));
        match fault {
            Fault::RestartDuringOutage | Fault::ReloadDuringOutage => {
                varve.kill();
                // The failed scrapes write stale markers.
                exporter.restart(Duration::from_secs(seconds / 2));
                pause(seconds / 2);
                scope(|threads| {
                    for (number, server) in
                        servers.iter_mut().enumerate().filter(|(at, _)| affected[*at])
                    {
                        match fault {
                            Fault::ReloadDuringOutage => {
                                server.reload(&server_config(number, &varve, &target, episode + 1));
                            }
                            _ => drop(threads.spawn(|| server.restart(Duration::ZERO))),
                        }
                    }
                });
                pause(6);
                varve.start();
            }
            Fault::LateToken => {
                token += 1;
                write_tokens(&accepted, token..token + 1);
                pause(seconds + 10);
                write_tokens(&sent, token..token + 1);
            }
            Fault::RotationDuringOutage => {
                token += 1;
                varve.kill();
                write_tokens(&accepted, token - 1..token + 1);
                pause(seconds);
                varve.start();
                write_tokens(&sent, token..token + 1);
                pause(5);
                write_tokens(&accepted, token..token + 1);
            }
            Fault::RoutineRestart => {
                servers[random.random_range(0..2)].restart(Duration::from_secs(seconds));
            }
        }
        if !matches!(fault, Fault::RotationDuringOutage | Fault::RoutineRestart) {
            lossy.push(TimeRange::new(began_ms, SystemClock.now_ms()));
        }
        pause(random.random_range(20..30));
    }

    let range = start_ms..SystemClock.now_ms();
    let check = |cluster: &str| {
        let own = servers.iter().zip(SERVERS).filter(|(_, (name, ..))| *name == cluster);
        let scraped: Vec<_> =
            own.map(|(server, _)| read(&server.url(""), "", cluster, &range)).collect();
        assert!(scraped.iter().flatten().any(|(_, samples)| !samples.histograms.is_empty()));
        let [repaired, stored] =
            TENANTS.map(|tenant| read(&varve.url(""), tenant, cluster, &range));
        let request = http::client().get(varve.url("/api/v1/senders")).bearer_auth(OPERATOR);
        let gaps =
            gaps_in(&http::send(request.header("X-Scope-OrgID", TENANTS[1])).json(), cluster);
        for gap in &gaps {
            assert!(
                lossy.iter().any(|fault| fault.overlaps(gap)),
                "{cluster}: {gap:?} is outside of {lossy:?}"
            );
        }
        let (tolerance_ms, mut losses) = (if cluster == "pair" { INTERVAL_MS } else { 0 }, 0);
        for (labels, samples) in
            scraped.iter().flatten().filter(|(labels, _)| !labels.contains("go_threads"))
        {
            let runs =
                lost_runs(&scrapes(Some(samples)), &scrapes(stored.get(labels)), tolerance_ms);
            for time in runs.iter().filter(|run| run.len() > 1).flatten() {
                if !gaps.iter().any(|gap| gap.contains(*time)) {
                    return Err(format!("the loss of {labels} at {time} is not in {gaps:?}"));
                }
                losses += 1;
            }
        }
        assert!(losses > 0, "{cluster} has lost nothing");
        repair_error(cluster, &scraped, &repaired, &range).map_or(Ok((losses, gaps.len())), Err)
    };
    let deadline = std::time::Instant::now() + TIMEOUT;
    for cluster in CLUSTERS {
        let (losses, gaps) = loop {
            match check(cluster) {
                Ok(counts) => break counts,
                Err(error) => assert!(
                    std::time::Instant::now() < deadline,
                    "{error}\n{}",
                    repairs[4].output()
                ),
            }
            pause(2);
        };
        println!("{cluster}: {losses} lost samples in {gaps} gaps were reported and repaired");
    }
    assert!(repairs[4].output().contains("varve rules backfill --start"));
    assert!(repairs[4].output().contains(&format!(" --tenant {}\n", TENANTS[0])));
    assert!(repairs.iter().all(|repair| !repair.output().contains("has refused")));
}
