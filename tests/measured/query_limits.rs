//! Tests queries that exceed their memory budget, too many concurrent queries, and abandoned
//! queries. Each must fail with a clear error or stop promptly, while other queries continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use varve_tests::client::{Client, V1};
use varve_tests::http::Response;
use varve_tests::process::{process_cpu_time, require_peak_memory, wait_for};
use varve_tests::remote_write;
use varve_tests::report::report;
use varve_tests::traffic::T0;
use varve_tests::varve::Varve;
use varve_tests::write_load::long_request;

use crate::{BINARY, exclusive_machine};

const MIB: u64 = 1 << 20;
const SERIES: usize = 200;
const SAMPLES: usize = 1800;
const TIMEOUT: Duration = Duration::from_secs(60);
/// End of the data, in seconds. The data has one sample per second for half an hour.
const END_S: i64 = T0 / 1000 + SAMPLES as i64;

fn client(tenant: &str) -> Client {
    Client::new(tenant, Duration::from_secs(120))
}

/// Writes 200 series with half an hour of samples to each tenant.
fn fill(varve: &Varve, tenants: &[&str]) {
    for tenant in tenants {
        let body = long_request("load", (SERIES, SAMPLES), T0);
        let response = client(tenant).write(&varve.write_url(), V1, body);
        assert_eq!(response.status / 100, 2, "{}", response.body);
    }
}

/// Runs a range query over all data, with a step of one second.
fn range(client: &Client, varve: &Varve, query: &str, extra: &[(&str, &str)]) -> Response {
    let (start, end) = ((T0 / 1000).to_string(), END_S.to_string());
    let mut params = vec![("query", query), ("start", &start), ("end", &end), ("step", "1")];
    params.extend(extra);
    client.get(&varve.url("/api/v1/query_range"), &params)
}

/// Returns the value of a metric without labels on the process' `/metrics` page.
fn metric(varve: &Varve, name: &str) -> f64 {
    let text = varve_tests::http::get(&varve.url("/metrics"), &[]).body;
    let line = text.lines().find(|l| l.strip_prefix(name).is_some_and(|r| r.starts_with(' ')));
    let value = line.and_then(|l| l.rsplit(' ').next()?.parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in\n{text}"))
}

/// A query that takes about a minute, because it evaluates nested range functions at every second.
const EXPENSIVE_QUERY: &str =
    "sum(quantile_over_time(0.9, quantile_over_time(0.5, load[10m])[20m:1s]))";

#[test]
fn query_over_memory_budget_fails_alone_and_reports_largest_plan_node() {
    let _guard = exclusive_machine();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {reads: {max_memory_per_query: 4MiB}, sharding: {enabled: false}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    fill(&varve, &["a"]);
    let check = |query: &str, plan_node: &str| {
        let response = range(&client("a"), &varve, query, &[]);
        assert_eq!(response.status, 422, "{query} stayed within the limit");
        let error =
            response.json()["error"].as_str().expect("the response has an error").to_owned();
        let limit = "the query memory limit of 4194304 bytes would be exceeded";
        assert!(error.contains(limit), "{query}: {error}");
        let setting = "(setting querier.reads.max_memory_per_query)";
        assert!(error.contains(setting), "{query}: {error}");
        assert!(error.ends_with(&format!("held by {plan_node}")), "{query}: {error}");
    };
    std::thread::scope(|scope| {
        let large = scope.spawn(|| {
            check("load", "load");
            check("1 + sum by (id) (rate(load[1m]))", "load[1m]");
        });
        let (client, mut completed) = (client("a"), 0);
        while !large.is_finished() || completed == 0 {
            let data = client.query(&varve.url(""), "count(load{id=~'1.?'})", END_S - 1);
            let data = data.unwrap_or_else(|r| panic!("{}: {}", r.status, r.body));
            assert_eq!(data["result"][0]["value"][1], "11");
            completed += 1;
        }
        report(format!("{completed} other queries succeeded concurrently"));
    });
    assert_eq!(metric(&varve, "varve_query_memory_bytes"), 0.0);
}

#[test]
fn overloading_tenant_does_not_starve_other_tenants() {
    let _guard = exclusive_machine();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {max_concurrent: 1, max_outstanding_per_tenant: 8}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    fill(&varve, &["noisy", "calm"]);
    let query = "sum(quantile_over_time(0.5, load[5m]))";
    let (stop, done, refused) = (AtomicBool::new(false), AtomicUsize::new(0), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for _ in 0..12 {
            scope.spawn(|| {
                let client = client("noisy");
                while !stop.load(Ordering::Relaxed) {
                    let response = range(&client, &varve, query, &[]);
                    if response.status == 200 {
                        done.fetch_add(1, Ordering::Relaxed);
                        continue;
                    }
                    assert_eq!(response.status, 503, "{}", response.body);
                    assert!(
                        response.body.contains("max_outstanding_per_tenant"),
                        "{}",
                        response.body
                    );
                    assert!(response.headers.contains_key("retry-after"), "{:?}", response.headers);
                    refused.fetch_add(1, Ordering::Relaxed);
                    std::thread::sleep(Duration::from_millis(20));
                }
            });
        }
        wait_for("queries of the overloading tenant are refused", TIMEOUT, || {
            (refused.load(Ordering::Relaxed) > 0).then_some(())
        });
        // The second tenant waits for at most the one query that is already running.
        let client = client("calm");
        for turn in 0..3 {
            let before = done.load(Ordering::Relaxed);
            let response = range(&client, &varve, "count(load)", &[]);
            assert_eq!(response.status, 200, "{}", response.body);
            let passed = done.load(Ordering::Relaxed) - before;
            // Allow for two more queries: one may finish before this request arrives, and one while
            // the response is being sent.
            assert!(
                passed <= 3,
                "turn {turn}: {passed} queries of the overloading tenant ran first"
            );
        }
        stop.store(true, Ordering::Relaxed);
    });
    let (done, refused) = (done.into_inner(), refused.into_inner());
    report(format!("overloading tenant: {done} queries succeeded, {refused} refused"));
}

/// Timeout for a canceled query to stop. The queries would run much longer if they were not canceled.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Period in which a process without queries must be mostly idle.
const IDLE_PERIOD: Duration = Duration::from_millis(400);
/// Time after which the client disconnects or the query times out.
const CANCEL_AFTER: Duration = Duration::from_millis(700);

fn wait_until_idle(pid: u32, case: &str) {
    // A worker thread that is still running would use the whole period.
    wait_for(&format!("{case}: the process is idle"), STOP_TIMEOUT, || {
        let before = process_cpu_time(pid);
        std::thread::sleep(IDLE_PERIOD);
        (process_cpu_time(pid) - before < IDLE_PERIOD / 4).then_some(())
    });
}

/// Each request would need minutes, both in the head and in a block.
#[test]
fn slow_matcher_blocks_no_write_and_stops_at_its_timeout() {
    let _guard = exclusive_machine();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {timeout: 100ms}\n";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let (pid, client) = (varve.process().pid(), Client::new("a", STOP_TIMEOUT));
    let write = |name: &str, value: &str| {
        let series = remote_write::series(&[("__name__", name), ("a", value)], &[(T0, 1.0)]);
        let response = client.write(&varve.write_url(), V1, remote_write::body(vec![series]));
        assert_eq!(response.status / 100, 2, "{}", response.body);
    };
    // Nearly every byte of this value leads to a new state of a lazy DFA.
    let numbers = (0..16_000_u64).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    write("m", &numbers.map(|number| format!("{number:b}")).collect::<String>());
    varve.ship();

    let pattern = ".*1.{1000}.{1000}x";
    let selector = format!("m{{a=~'{pattern}'}}");
    let replace = format!("label_replace(m, 'b', '$1', 'a', '({pattern})')");
    let (start, end) = ((T0 / 1000 - 60).to_string(), (T0 / 1000 + 60).to_string());
    for (route, parameter, text) in [
        ("query", "query", &selector),
        ("query", "query", &replace),
        ("query_exemplars", "query", &selector),
        ("series", "match[]", &selector),
        ("labels", "match[]", &selector),
        ("label/a/values", "match[]", &selector),
        ("cardinality/label_names", "selector", &selector),
        ("cardinality/label_values", "selector", &selector),
    ] {
        let params = [
            (parameter, text.as_str()),
            ("time", &end),
            ("start", &start),
            ("end", &end),
            ("label_names[]", "a"),
        ];
        let url = varve.url(&format!("/api/v1/{route}"));
        std::thread::scope(|scope| {
            let request = scope.spawn(|| client.get(&url, &params));
            while !request.is_finished() {
                write("probe", route);
                assert_eq!(client.get(&varve.url("/-/healthy"), &[]).status, 200);
                std::thread::sleep(Duration::from_millis(20));
            }
            let response = request.join().expect("join the client");
            assert!(response.body.contains("timed out"), "{route}: {}", response.body);
        });
    }
    wait_until_idle(pid, "slow matchers");
}

#[test]
fn canceled_query_stops_and_releases_memory() {
    let _guard = exclusive_machine();
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    let pid = varve.process().pid();
    let varve = &varve;
    fill(varve, &["a"]);
    let response =
        client("wide").write(&varve.write_url(), V1, long_request("load", (10_000, 2), T0));
    assert_eq!(response.status / 100, 2, "{}", response.body);
    let wait_for_queries = |count: f64, timeout: Duration| {
        wait_for(&format!("{count} queries are running"), timeout, || {
            (metric(varve, "varve_querier_inflight_queries") == count).then_some(())
        });
    };
    let assert_stopped = |case: &str| {
        wait_for(&format!("{case}: query memory is released"), STOP_TIMEOUT, || {
            (metric(varve, "varve_query_memory_bytes") == 0.0).then_some(())
        });
        wait_for_queries(0.0, STOP_TIMEOUT);
        wait_until_idle(pid, case);
    };
    let check = |tenant: &str, query: &str| {
        std::thread::scope(|scope| {
            let request =
                scope.spawn(|| range(&Client::new(tenant, CANCEL_AFTER), varve, query, &[]));
            wait_for_queries(1.0, TIMEOUT);
            assert_eq!(
                request.join().expect("join the client").status,
                0,
                "{query} finished before the client disconnected"
            );
        });
        assert_stopped(&format!("{tenant}, client disconnected"));

        let limit = format!("{}ms", CANCEL_AFTER.as_millis());
        let client = Client::new(tenant, CANCEL_AFTER + STOP_TIMEOUT);
        let response = range(&client, varve, query, &[("timeout", &limit)]);
        assert_eq!(response.status, 503, "{}", response.body);
        assert_eq!(response.json()["errorType"], "timeout");
        assert_stopped(&format!("{tenant}, timeout"));
    };
    // Cancel a query that spends its time on many range windows of each series.
    check("a", EXPENSIVE_QUERY);
    // Cancel a query that spends its time on many series at each step. The query is a sum of nine
    // terms, because a fast machine would finish a single term before the cancellation.
    let term = |tenth| format!("quantile(0.{tenth}, (load @ {}) * time())", T0 / 1000 + 1);
    check("wide", &(1..=9).map(term).collect::<Vec<_>>().join(" + "));
}

/// Runs 1,000 concurrent clients with queries of different sizes. The process must stay below 1
/// GiB.
#[test]
fn thousand_concurrent_clients_stay_within_one_gib() {
    if !require_peak_memory() {
        return;
    }
    let _guard = exclusive_machine();
    const CLIENTS: usize = 1000;
    const QUERIES_PER_CLIENT: usize = 3;
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier:\n  max_concurrent: 16\n  max_outstanding_per_tenant: 200\n  \
        reads: {max_memory: 384MiB, max_memory_per_tenant: 256MiB, max_memory_per_query: 64MiB}\n";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    fill(&varve, &["a"]);
    // Ship now, so that automatic shipping does not affect the measurement.
    varve.ship();
    let queries = [
        "sum(rate(load[1m]))",
        "max by (id) (load)",
        "load",
        "topk(3, avg_over_time(load[5m]))",
        "count(load > 0.5)",
    ];
    let path = |query: &str| {
        let (start, end) = (T0 / 1000, END_S);
        let query = query.replace(' ', "%20").replace('>', "%3E");
        varve.url(&format!("/api/v1/query_range?query={query}&start={start}&end={end}&step=10"))
    };
    let urls: Vec<String> = queries.iter().map(|q| path(q)).collect();
    // Warm the caches: run each query once, and then at maximum concurrency. Data that is read
    // repeatedly is cached, up to `store_gateway.reader_cache_size`.
    let fetch = |url: &String| {
        let response = client("a").get(url, &[]);
        assert_eq!(response.status, 200, "{url}: {}", response.body);
        response.body
    };
    let expected: Vec<String> = urls.iter().map(fetch).collect();
    std::thread::scope(|scope| {
        for url in urls.iter().cycle().take(16) {
            scope.spawn(move || fetch(url));
        }
    });
    // Measure the idle memory with warm caches.
    std::thread::sleep(Duration::from_secs(5));
    let before = varve.process().memory();
    let (correct, refused) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("build a runtime");
    let (urls, expected) = (Arc::new(urls), Arc::new(expected));
    let start_time = Instant::now();
    runtime.block_on(async {
        let http = varve_tests::http::builder().build().expect("build a client");
        let mut clients = Vec::new();
        for n in 0..CLIENTS {
            let (http, urls, expected) = (http.clone(), Arc::clone(&urls), Arc::clone(&expected));
            let (correct, refused) = (Arc::clone(&correct), Arc::clone(&refused));
            clients.push(tokio::spawn(async move {
                for turn in 0..QUERIES_PER_CLIENT {
                    let index = (n + turn) % urls.len();
                    let request = http.get(&urls[index]).header("X-Scope-OrgID", "a");
                    let response = request.send().await.expect("send the request");
                    match response.status().as_u16() {
                        200 => {
                            let body = response.text().await.expect("read the body");
                            assert!(body == expected[index], "{}: unexpected result", urls[index]);
                            correct.fetch_add(1, Ordering::Relaxed);
                        }
                        503 => {
                            assert!(response.headers().contains_key("retry-after"));
                            refused.fetch_add(1, Ordering::Relaxed);
                        }
                        status => panic!("{status}: {:?}", response.text().await),
                    }
                }
            }));
        }
        for client in clients {
            client.await.expect("the client receives correct results");
        }
    });
    // Close the clients' connections.
    drop(runtime);
    let (correct, refused) = (correct.load(Ordering::Relaxed), refused.load(Ordering::Relaxed));
    let peak = varve.process().peak_memory();
    report(format!(
        "{correct} correct results, {refused} refused in {:?}; RSS {} MiB before, {} MiB at peak",
        start_time.elapsed(),
        before / MIB,
        peak / MIB
    ));
    assert_eq!(correct + refused, CLIENTS * QUERIES_PER_CLIENT);
    assert!(correct >= 200, "only {correct} queries succeeded");
    assert!(peak < 1024 * MIB, "{} MiB", peak / MIB);
    let settled = Instant::now();
    let (mut rss, max_rss) = (u64::MAX, before + before / 10);
    while rss > max_rss && settled.elapsed() < Duration::from_secs(30) {
        std::thread::sleep(Duration::from_millis(200));
        rss = varve.process().memory();
    }
    report(format!("RSS {} MiB after {:?}", rss / MIB, settled.elapsed()));
    assert!(rss <= max_rss, "RSS is still {} MiB, it was {}", rss / MIB, before / MIB);
    assert_eq!(metric(&varve, "varve_query_memory_bytes"), 0.0);
}
