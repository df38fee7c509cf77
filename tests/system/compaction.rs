//! Tests the compaction of two-hour blocks into daily blocks, with concurrent compactors, a killed
//! compactor and unreadable blocks. Compaction must not change query results.

use std::fs;
use std::path::PathBuf;
use std::thread;

use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{Response, get};
use varve_tests::process::{free_port, wait_for};
use varve_tests::remote_read;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{NO_RETENTION_DELAY, NO_ROLLUPS, NO_WEEKS, Varve};
use varve_wire::prompb::{compress, v1};
use varve_wire::thanos::info::InfoRequest;
use varve_wire::thanos::info::info_client::InfoClient;
use varve_wire::thanos::store_client::StoreClient;
use varve_wire::thanos::{LabelMatcher, SeriesRequest, series_response};

use crate::BINARY;
use crate::tenants::TIMEOUT;

/// The start of the data: midnight UTC, in milliseconds.
const T0: i64 = 1_699_920_000_000;
const DAY: i64 = 86_400_000;
const DAYS: i64 = 3;
/// The interval between samples, in milliseconds.
const STEP: i64 = 600_000;
/// The period of the block that the tests damage.
const DAMAGED_PERIOD: &str = "from 2023-11-15T04:10:00Z to 2023-11-15T06:00:00Z";
/// The parameter that allows a result without the samples of a quarantined block.
const PARTIAL: (&str, &str) = ("partial_response", "true");

/// Starts a process and ships three days of samples as two-hour blocks.
fn start_with_blocks(dir: &std::path::Path, config: &str) -> Varve {
    let config = format!(
        "ingester: {{shipped_retention: 0, cut_delay: 100y}}\ncatalog: {{max_staleness: 0}}\n\
         {NO_ROLLUPS}{NO_WEEKS}{config}"
    );
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    for day in 0..DAYS {
        // Time ranges exclude their start and include their end, so the sample at midnight belongs
        // to the previous day.
        let times = (1..=DAY / STEP).map(|i| T0 + day * DAY + i * STEP);
        let points: Vec<(i64, f64)> = times.map(|t| (t, (t / STEP % 77) as f64)).collect();
        let all = ["a", "b", "c"].map(|id| series(&[("__name__", "load"), ("id", id)], &points));
        assert_eq!(send(&varve.write_url(), "anonymous", body(all.into())).status / 100, 2);
    }
    assert_eq!(varve.ship().len() as i64, 12 * DAYS);
    varve
}

/// Returns the results of three queries over the whole time range.
fn query_results(varve: &Varve) -> Vec<Value> {
    let (start, end) = ((T0 / 1000).to_string(), ((T0 + DAYS * DAY) / 1000).to_string());
    let run = |query: &str| {
        let params = [("query", query), ("start", &start), ("end", &end), ("step", "1800")];
        let response = get(&varve.url("/api/v1/query_range"), &params);
        assert_eq!(response.status, 200, "{query}: {}", response.body);
        response.json()
    };
    vec![run("load"), run("sum(rate(load[2h]))"), run("count_over_time(load[3d])")]
}

fn blocks(varve: &Varve) -> Vec<Value> {
    let response = get(&varve.url("/api/v1/status/tsdb/blocks"), &[]).json();
    response["data"]["blocks"].as_array().expect("the blocks are a list").clone()
}

#[test]
fn concurrent_compaction_into_days_preserves_results() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = start_with_blocks(dir.path(), "");
    let before = query_results(&varve);
    let bucket = varve.data_dir().join("bucket");
    let compactor = |name: &str| {
        Varve::new(BINARY, name, dir.path())
            .roles("compactor")
            .bucket(&bucket.to_string_lossy())
            .config(&format!("{NO_ROLLUPS}{NO_WEEKS}"))
    };

    // One compactor exits after uploading its output, before the commit.
    let mut killed = compactor("killed").env("VARVE_FAILPOINTS", "compactor.before-commit=exit");
    killed.start();
    assert_eq!(killed.try_compact(&[]).status, 0);
    killed.wait_for_exit();
    assert_eq!(blocks(&varve).len() as i64, 12 * DAYS);
    assert_eq!(query_results(&varve), before);

    // Three compactors run concurrently, including the restarted one.
    killed.set_env("VARVE_FAILPOINTS", "");
    killed.start();
    let other = compactor("other").started();
    thread::scope(|scope| {
        for process in [&varve, &killed, &other] {
            scope.spawn(|| process.compact(&[]));
        }
    });
    let compacted = blocks(&varve);
    assert_eq!(compacted.len() as i64, DAYS, "{compacted:?}");
    let sources = |b: &Value| b["compaction"]["sources"].as_array().map_or(0, Vec::len);
    assert!(compacted.iter().all(|b| sources(b) == 12), "{compacted:?}");
    assert_eq!(query_results(&varve), before);
    assert_eq!(
        varve.compact(&[("force", "true")]),
        Vec::<Value>::new(),
        "no compaction work remains"
    );
    varve.kill();
    varve.start();
    assert_eq!(query_results(&varve), before);

    let other = Varve::new(BINARY, "no-compactor", dir.path()).roles("distributor,ingester");
    let response = other.started().try_compact(&[]);
    assert_eq!(response.status, 404);
    assert!(response.body.contains("does not have the compactor role"), "{}", response.body);
}

/// Applies `change` to a block's samples file and returns the block ID.
fn corrupt(varve: &Varve, block: &Value, change: fn(&mut Vec<u8>)) -> String {
    let id = block["ulid"].as_str().expect("the block has an ID").to_owned();
    let block_dir: PathBuf = varve.data_dir().join("bucket/anonymous/blocks").join(&id);
    let path = block_dir.join("samples.parquet");
    let mut bytes = fs::read(&path).expect("read the samples file");
    change(&mut bytes);
    fs::write(&path, bytes).expect("write the corrupt samples file");
    id
}

#[test]
fn corrupt_block_is_quarantined_and_does_not_stop_compaction() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = start_with_blocks(dir.path(), "");
    let id = corrupt(&varve, &blocks(&varve)[14], |bytes| bytes[10] ^= 1);
    let query_day = |varve: &Varve, day: i64| -> Response {
        let time = ((T0 + (day + 1) * DAY) / 1000).to_string();
        let params = [("query", "count_over_time(load{id=\"a\"}[1d])"), ("time", &time), PARTIAL];
        get(&varve.url("/api/v1/query"), &params)
    };
    let count = |response: &Response| response.json()["data"]["result"][0]["value"][1].clone();
    let strict = get(
        &varve.url("/api/v1/query"),
        &[("query", "load[1d]"), ("time", "2023-11-16T00:00:00Z")],
    );
    assert!(strict.status == 500 && strict.body.contains(DAMAGED_PERIOD), "{}", strict.body);

    let reports = varve.compact(&[]);
    assert_eq!(reports[0]["quarantined"][0]["ulid"], id.as_str(), "{reports:?}");
    assert_eq!(blocks(&varve).len() as i64, DAYS + 1);
    let check = |varve: &Varve| {
        let response = query_day(varve, 1);
        assert_eq!(count(&response), "132", "{}", response.body);
        let warning = response.json()["warnings"][0].as_str().unwrap_or_default().to_owned();
        let fragments = [DAMAGED_PERIOD, &id, "samples.parquet"];
        assert!(fragments.iter().all(|part| warning.contains(part)), "{warning}");
        assert!(response.headers["x-varve-coverage"].contains("\"complete\":false"));
        for day in [0, 2] {
            let response = query_day(varve, day);
            assert_eq!(
                (count(&response), &response.json()["warnings"]),
                ("144".into(), &Value::Null)
            );
        }
    };
    check(&varve);
    assert_eq!(
        varve.compact(&[("force", "true")]),
        Vec::<Value>::new(),
        "the quarantined block is not retried"
    );
    let quarantined: Vec<Value> =
        blocks(&varve).into_iter().filter(|b| b["quarantineReason"].is_string()).collect();
    assert_eq!((quarantined.len(), &quarantined[0]["ulid"]), (1, &id.as_str().into()));
    varve.kill();
    varve.start();
    check(&varve);

    // The quarantined block has no rollup to replace it, so it is kept when the other raw samples
    // expire.
    varve.kill();
    let limits = "limits: {inline: {defaults: {raw_retention: 30d, rollups_5m_min_samples: 0}}}\n";
    let address = format!("127.0.0.1:{}", free_port());
    let store_api =
        format!("federation: {{label: site, label_value: a, store_api: {{listen: '{address}'}}}}");
    let varve = varve.config(&format!("{NO_RETENTION_DELAY}{limits}{store_api}")).started();
    assert_ne!(varve.compact(&[])[0]["expired"], Value::Array(Vec::new()));
    check(&varve);

    // The first day has only rollups, which remote read and the StoreAPI cannot return.
    let day = (T0 + STEP, T0 + DAY);
    for kind in [remote_read::SAMPLES, remote_read::STREAMED] {
        let read = |path: &str| {
            let request = remote_read::request(&[kind], vec![remote_read::matcher("id", "a")], day);
            remote_read::post(&varve.url(path), request, None)
        };
        let (strict, partial) = (read("/api/v1/read"), read("/api/v1/read?partial_response=true"));
        let error = String::from_utf8_lossy(&strict.body);
        assert!(strict.status == 422 && error.contains("has only rollups"), "{error}");
        assert_eq!((partial.status, &partial.coverage["downsampled"]), (200, &true.into()));
    }
    let error = store_api_warnings(&address, day, false).expect_err("the request is strict");
    let warnings = store_api_warnings(&address, day, true).expect("a partial result is allowed");
    assert!(error.contains("has only rollups") && warnings.contains("has only rollups"), "{error}");
}

#[test]
fn lookups_and_partial_reads_skip_a_missing_block_before_its_quarantine() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = start_with_blocks(dir.path(), "");
    let id = blocks(&varve)[14]["ulid"].as_str().expect("the block has an ID").to_owned();
    varve.kill();
    for path in [format!("bucket/anonymous/blocks/{id}"), "cache".to_owned()] {
        fs::remove_dir_all(varve.data_dir().join(path)).expect("delete a directory");
    }
    varve.start();
    // Lookups read only one of the blocks with equal series, so their range has no other block.
    let all = [
        ("match[]", "load"),
        ("start", "2023-11-15T05:00:00Z"),
        ("end", "2023-11-15T05:30:00Z"),
        ("query", "count_over_time(load[3d])"),
        ("time", "2023-11-17T00:00:00Z"),
        PARTIAL,
    ];
    for (path, params) in
        [("labels", &all[..3]), ("label/id/values", &all[..3]), ("series", &all), ("query", &all)]
    {
        let response = get(&varve.url(&format!("/api/v1/{path}")), params);
        let (json, context) = (response.json(), format!("{path}: {:.400}", response.body));
        let warning = json["warnings"][0].as_str().unwrap_or_default();
        assert!(warning.contains(DAMAGED_PERIOD) && warning.contains(&id), "{context}");
        assert!(path != "query" || json["data"]["result"][0]["value"][1] == "420", "{context}");
        assert_eq!(response.coverage()["complete"], false, "{context}");
    }
}

/// The rollups of an expiring day are built without the samples of its quarantined block.
#[test]
fn quarantined_block_is_reported_while_rollups_replace_its_day() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = start_with_blocks(dir.path(), "");
    let id = corrupt(&varve, &blocks(&varve)[14], |bytes| bytes[10] ^= 1);
    varve.compact(&[]);
    varve.kill();
    // Raw samples are rolled up when their retention ends, and are removed one day later.
    let age = SystemClock.now_ms() - (T0 + 2 * DAY) - DAY / 2;
    let limits = format!("{{raw_retention: {}s, rollups_5m_min_samples: 0}}", age / 1000);
    let config = format!("{NO_RETENTION_DELAY}limits: {{inline: {{defaults: {limits}}}}}\n");
    let varve = varve.config(&config).started();
    varve.compact(&[]);

    let time = ((T0 + 2 * DAY) / 1000).to_string();
    let params = [("query", "count_over_time(load{id=\"a\"}[1d])"), ("time", &time), PARTIAL];
    let response = get(&varve.url("/api/v1/query"), &params);
    assert_eq!(response.json()["data"]["result"][0]["value"][1], "132", "{}", response.body);
    assert!(response.json()["warnings"].to_string().contains(&id), "{}", response.body);
}

#[test]
fn federated_responses_report_a_quarantined_block() {
    let dir = tempfile::tempdir().expect("create a directory");
    let federation = |own: &str, clusters: &str| {
        format!("federation: {{label: site, label_value: {own}, clusters: [{clusters}]}}\n")
    };
    let cluster = |name: &str, varve: &Varve| {
        format!("{{label_value: {name}, kind: varve, url: '{}'}}", varve.url(""))
    };
    let empty = Varve::new(BINARY, "empty", dir.path()).started();
    let damaged = start_with_blocks(dir.path(), &federation("a", &cluster("b", &empty)));
    corrupt(&damaged, &blocks(&damaged)[14], Vec::clear);
    damaged.compact(&[]);
    let config = federation("c", &cluster("a", &damaged));
    let reader = Varve::new(BINARY, "reader", dir.path()).config(&config).started();
    let is_complete = |varve: &Varve, path: &str, params: &[(&str, &str)]| {
        let response = get(&varve.url(path), &[params, &[PARTIAL]].concat());
        assert_eq!(response.status, 200, "{}", response.body);
        let is_complete = response.coverage()["complete"] == true;
        let strict = get(&varve.url(path), params);
        assert_eq!(
            strict.status == 200,
            is_complete || path.ends_with("labels"),
            "{}",
            strict.body
        );
        is_complete
    };
    for (day, expected) in [(1, false), (2, true)] {
        let (start, end) = (T0 + day * DAY + STEP, T0 + (day + 1) * DAY);
        let (start, end) = ((start / 1000).to_string(), (end / 1000).to_string());
        // The remote cluster evaluates the first query, and sends its samples for the second.
        for query in ["sum(count_over_time(load[23h]))", "load[23h]"] {
            let params = [("query", query), ("time", &end)];
            assert_eq!(is_complete(&reader, "/api/v1/query", &params), expected, "{query}");
        }
        let params = [("match[]", "load"), ("start", &start), ("end", &end)];
        for path in ["/api/v1/series", "/api/v1/labels"] {
            assert_eq!(is_complete(&damaged, path, &params), expected, "{path}");
            assert_eq!(is_complete(&reader, path, &params), expected, "{path} of the reader");
        }
    }
}

#[test]
fn reads_of_a_quarantined_block_fail_until_the_loss_is_acknowledged() {
    let (dir, address) =
        (tempfile::tempdir().expect("create a directory"), format!("127.0.0.1:{}", free_port()));
    let config = |strategy: &str| {
        format!(
            "federation: {{label: site, label_value: a, strategy: {strategy}, store_api: {{listen: '{address}'}}}}\n"
        )
    };
    let mut varve = start_with_blocks(dir.path(), &config("strict"));
    let id = corrupt(&varve, &blocks(&varve)[14], Vec::clear);
    varve.compact(&[]);
    // Returns the error of each route for one day, or an empty string if the read succeeds.
    let errors = |varve: &Varve, day: i64, is_partial: bool| {
        let (first, last) = (T0 + day * DAY + STEP, T0 + (day + 1) * DAY);
        let [start, end] = [first, last].map(|ms| (ms / 1000).to_string());
        let url = |path: &str| {
            varve.url(&format!(
                "/api/v1/{path}?{}",
                if is_partial { "partial_response=true" } else { "" }
            ))
        };
        let params = [
            ("query", "count_over_time(load[23h])"),
            ("match[]", "load"),
            ("time", &end),
            ("start", &start),
            ("end", &end),
        ];
        let range = [("query", "load"), ("start", &start), ("end", &end), ("step", "1h")];
        assert_eq!(get(&url("label/id/values"), &params).status, 200);
        let responses = ["query", "series", "query_exemplars"].map(|path| get(&url(path), &params));
        let responses = responses.into_iter().chain([get(&url("query_range"), &range)]);
        let mut all: Vec<_> = responses.map(|one| (one.status, one.body)).collect();
        for kind in [remote_read::SAMPLES, remote_read::STREAMED] {
            let matchers = vec![remote_read::matcher("__name__", "load")];
            let request = remote_read::request(&[kind], matchers, (first, last));
            let response = remote_read::post(&url("read"), request, None);
            all.push((response.status, String::from_utf8_lossy(&response.body).into_owned()));
        }
        let all =
            all.into_iter().map(|(status, body)| if status == 200 { String::new() } else { body });
        Vec::from_iter(all.chain([
            store_api_warnings(&address, (first, last), is_partial).err().unwrap_or_default(),
        ]))
    };
    let command = "`varve cluster acknowledge-loss --tenant=anonymous`";
    for error in errors(&varve, 1, false) {
        let parts = [DAMAGED_PERIOD, command];
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
    for (day, is_partial) in [(0, false), (1, true), (2, false)] {
        assert_eq!(errors(&varve, day, is_partial).concat(), "", "day {day}");
    }
    // The second query starts after the status was sent, so its failure aborts the response.
    let queries = Vec::from_iter((0..2).map(|day| v1::Query {
        start_timestamp_ms: T0 + day * DAY + STEP,
        end_timestamp_ms: T0 + (day + 1) * DAY,
        matchers: vec![remote_read::matcher("__name__", "load")],
        hints: None,
    }));
    let request = v1::ReadRequest { queries, accepted_response_types: vec![remote_read::STREAMED] };
    for (is_partial, expected) in [(false, 0), (true, 200)] {
        let url = varve.url(&format!("/api/v1/read?partial_response={is_partial}"));
        assert_eq!(remote_read::post(&url, compress(&request), None).status, expected);
    }
    // The block's last sample is at 06:00, and a range excludes its start.
    let after = [("query", "load[1h]"), ("time", "2023-11-15T07:00:00Z")];
    assert_eq!(get(&varve.url("/api/v1/query"), &after).status, 200);
    assert!(varve.metric("varve_catalog_unacknowledged_blocks") > 0.0);

    varve.cluster(&["acknowledge-loss", "--tenant=typo"]).expect_err("the tenant has no loss");
    varve.cluster(&["acknowledge-loss", "--tenant=anonymous"]).expect("acknowledge the loss");
    assert!(varve.metric("varve_catalog_unacknowledged_blocks") < 1.0);
    varve.kill();
    varve.start();
    assert_eq!(errors(&varve, 1, false).concat(), "");
    let status = varve.cluster(&["status"]).expect("get the status");
    assert!(status.contains("notice: acknowledged at ") && status.contains(&id), "{status}");

    // A later loss needs its own acknowledgment, unless the strategy allows partial results.
    corrupt(&varve, blocks(&varve).last().expect("the last day has a block"), Vec::clear);
    varve.kill();
    fs::remove_dir_all(varve.data_dir().join("cache")).expect("delete the cache");
    let varve = varve.config(&config("best-effort")).started();
    let time = ((T0 + DAYS * DAY) / 1000).to_string();
    let query = |choice| {
        get(
            &varve.url("/api/v1/query"),
            &[("query", "load[3d]"), ("time", &time), ("partial_response", choice)],
        )
    };
    wait_for("the block is quarantined", TIMEOUT, || {
        let response = query("");
        assert!(
            response.status == 200 && response.coverage()["complete"] == false,
            "{}",
            response.body
        );
        (response.coverage()["quarantined_blocks"] == 1).then_some(())
    });
    assert_eq!(query("false").status, 422);
}

/// Requests `load` through the StoreAPI. Returns the warnings or the error.
fn store_api_warnings(
    address: &str,
    (min_time, max_time): (i64, i64),
    is_partial: bool,
) -> Result<String, String> {
    let (name, value) = ("__name__".to_owned(), "load".to_owned());
    let request = SeriesRequest {
        min_time,
        max_time,
        matchers: vec![LabelMatcher { name, value, ..LabelMatcher::default() }],
        partial_response_disabled: !is_partial,
        ..SeriesRequest::default()
    };
    let call = async {
        let url = format!("http://{address}");
        let mut client = InfoClient::connect(url.clone()).await.expect("connect");
        let store = client.info(InfoRequest {}).await.expect("get the info").into_inner().store;
        assert!(store.is_some_and(|store| store.min_time <= min_time), "Thanos skips the store");
        let mut client = StoreClient::connect(url).await.expect("connect");
        let response = client.series(request).await.map_err(|e| e.message().to_owned())?;
        let (mut frames, mut warnings) = (response.into_inner(), String::new());
        while let Some(frame) = frames.message().await.expect("read a frame") {
            if let Some(series_response::Result::Warning(text)) = frame.result {
                warnings += &text;
            }
        }
        Ok(warnings)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("build a runtime").block_on(call)
}

#[test]
fn block_with_an_empty_file_is_quarantined() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = start_with_blocks(dir.path(), "");
    let id = corrupt(&varve, &blocks(&varve)[14], Vec::clear);
    assert_eq!(varve.compact(&[])[0]["quarantined"][0]["ulid"], id.as_str());
}
