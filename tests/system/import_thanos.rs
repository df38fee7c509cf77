//! Tests the plan of an import from a Thanos bucket, and queries over imported downsampled blocks.
//!
//! The sample blocks hold two days of one server in three resolutions, as Thanos 0.42 wrote them.

use std::ops::Range;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use ulid::Ulid;

use varve_model::{Labels, Series};
use varve_runtime::{Clock, SystemClock};
use varve_testkit::blocks::sample_blocks;
use varve_testkit::dependency;
use varve_tests::http::{get, post};
use varve_tests::remote_write::{body, send, series};
use varve_tests::thanos;
use varve_tests::varve::Varve;

use crate::import_export::{Fixture, block_id, copy, kind_dir, read};

/// The start of the sample blocks, in seconds.
const T0: i64 = 1_796_083_200;
const HOUR: i64 = 3600;
const ANNOTATION: &str = "imported downsampled data";

fn source(kind: &str) -> PathBuf {
    kind_dir(&sample_blocks(), kind)
}

/// Returns a bucket with one copy of the raw block for each label set.
fn bucket(fixture: &Fixture, streams: &[Value]) -> PathBuf {
    let block = source("thanos-raw").join(block_id(&sample_blocks(), "thanos-raw"));
    let dir = fixture.dir.path().join("source");
    for (number, labels) in streams.iter().enumerate() {
        let id = format!("01MA{number:022}");
        copy(&block, &dir, &id, |meta| meta["thanos"]["labels"] = labels.clone());
    }
    dir
}

/// Returns the values of the first series from hour 4 to hour 44, and the annotations.
fn graph(varve: &Varve, tenant: &str, query: &str, step: i64) -> (Vec<f64>, String) {
    let [start, end, step] = [T0 + 4 * HOUR, T0 + 44 * HOUR, step].map(|time| time.to_string());
    let params = [("query", query), ("start", &start), ("end", &end), ("step", &step)];
    let response = get(&varve.url(&format!("/tenant/{tenant}/api/v1/query_range")), &params).json();
    assert_eq!(response["status"], "success", "{response}");
    let points = response["data"]["result"][0]["values"].as_array().into_iter().flatten();
    let values = points.filter_map(|point| point[1].as_str()?.parse().ok());
    (values.collect(), response["infos"].to_string())
}

/// Returns `count_over_time(up[2h])` at the given second after `T0`.
fn count_at(varve: &Varve, tenant: &str, second: i64) -> Option<i64> {
    let params = [("query", "count_over_time(up[2h])"), ("time", &(T0 + second).to_string())];
    let response = get(&varve.url(&format!("/tenant/{tenant}/api/v1/query")), &params).json();
    response["data"]["result"][0]["value"][1].as_str()?.parse().ok()
}

/// Writes a one-hour block for a server that has scraped the value 1 in each of the given minutes.
fn write_hourly_block(bucket: &Path, replica: &str, minutes: Range<i64>) -> PathBuf {
    write_downsampled_block(bucket, replica, HOUR, &Vec::from_iter(minutes.map(|m| m * 60)))
}

/// Writes a block with windows of `window` seconds for a server that has scraped the value 1 at the
/// given seconds after `T0`. The block has one chunk, which holds at most 118 windows.
fn write_downsampled_block(bucket: &Path, replica: &str, window: i64, scrapes: &[i64]) -> PathBuf {
    let labels = Labels::from_pairs([("__name__", "up")]).expect("labels");
    let mut up = Series { labels, ..Series::default() };
    scrapes.iter().for_each(|second| up.floats.push((T0 + second) * 1000, 1.0, 0));
    thanos::write_downsampled_block(
        bucket,
        &[("prometheus_replica", replica)],
        window * 1000,
        &[up],
    )
}

fn import_id(output: &str) -> &str {
    output.lines().find_map(|line| line.strip_prefix("import ID: ")).expect("an import ID")
}

fn stored_samples(fixture: &Fixture) -> u64 {
    fixture.listed("anonymous").iter().map(|block| block.samples).sum()
}

#[track_caller]
fn assert_refused(fixture: &Fixture, source: &Path, flags: &[&str], reason: &str) {
    let output = fixture.run("import", source, flags, "");
    assert!(!output.ok && output.text.contains(reason), "{}", output.text);
    assert!(fixture.listed("anonymous").is_empty());
}

#[test]
fn downsampled_history_keeps_its_graphs_through_compaction() {
    let fixture = Fixture::new();
    for kind in ["thanos-raw", "thanos-5m", "thanos-1h"] {
        // A trial with a part of the time range precedes the whole import.
        let end = (T0 + 10 * HOUR).to_string();
        fixture.import(&source(kind), &["--tenant", kind, "--end", &end]);
        fixture.import(&source(kind), &["--tenant", kind]);
    }
    let output = fixture.import(&source("thanos-1h"), &["--tenant", "thanos-1h"]);
    assert!(output.contains("from 0 blocks; 1 already imported"), "{output}");
    let varve = fixture.varve();
    // Each query has a step, and a limit for its error relative to the largest expected value.
    let cases = [
        ("increase(http_requests_total[4h])", HOUR, 0.03),
        ("sum(rate(http_requests_total[1h30s]))", 1800, 0.2),
        ("max_over_time(node_load1[4h])", HOUR, 0.0),
        ("avg_over_time(node_load1[4h])", HOUR, 0.02),
        ("count_over_time(node_load1[4h])", HOUR, 0.01),
        ("count(node_load1)", 600, 0.0),
    ];
    for _ in 0..2 {
        for (query, step, limit) in cases {
            let (expected, _) = graph(&varve, "thanos-raw", query, step);
            let limit = limit * expected.iter().copied().fold(0.0, f64::max);
            for tenant in ["thanos-5m", "thanos-1h"] {
                let (values, infos) = graph(&varve, tenant, query, step);
                let is_close = values.iter().zip(&expected).all(|(a, b)| (a - b).abs() <= limit);
                assert!(
                    is_close && values.len() == expected.len() && infos.contains(ANNOTATION),
                    "{tenant}: {query}: {values:?} for {expected:?}, {infos}"
                );
            }
        }
        varve.compact(&[("force", "true")]);
        let rebuilt = fixture.run("bucket", Path::new("rebuild-catalog"), &[], "");
        assert!(rebuilt.ok, "{}", rebuilt.text);
    }
}

#[test]
fn raw_samples_take_precedence_over_imported_rollups() {
    let fixture = Fixture::new();
    fixture.import(&source("thanos-raw"), &["--tenant", "raw"]);
    for kind in ["thanos-1h", "thanos-5m"] {
        fixture.import(&source(kind), &[]);
    }
    let varve = fixture.varve();
    let count = |tenant| graph(&varve, tenant, "count_over_time(node_load1[4h])", HOUR).0;
    assert_eq!(count("anonymous"), count("raw"), "two resolutions must count once");
    fixture.import(&source("thanos-raw"), &[]);
    for _ in 0..2 {
        for (query, step) in [("node_load1", 420), ("increase(http_requests_total[2h])", HOUR)] {
            assert_eq!(graph(&varve, "anonymous", query, step), graph(&varve, "raw", query, step));
        }
        // Some of these ranges contain no raw sample of their window.
        for second in (0..330).step_by(7) {
            let time = (T0 + 9 * HOUR + second).to_string();
            let [mixed, raw] = ["anonymous", "raw"].map(|tenant| {
                let url = varve.url(&format!("/tenant/{tenant}/api/v1/query"));
                get(&url, &[("query", "count_over_time(node_load1[7s])"), ("time", &time)]).json()
            });
            assert_eq!(mixed, raw);
        }
        varve.compact(&[("force", "true")]);
    }
}

#[test]
fn separately_imported_replicas_fill_the_outages_of_each_other() {
    let fixture = Fixture::new();
    let source = fixture.dir.path().join("source");
    // One server returns from an outage in the last minute of hour 20.
    write_hourly_block(&source, "A", 20 * 60 - 1..21 * 60);
    write_hourly_block(&source, "B", 19 * 60..22 * 60);
    fixture.import(&source, &["--select", "{prometheus_replica='A'}"]);
    fixture.import(&source, &["--select", "{prometheus_replica='B'}"]);
    let (counts, _) = graph(&fixture.varve(), "anonymous", "count_over_time(up[1h])", HOUR);
    assert_eq!(counts, [60.0; 3]);
}

#[test]
fn downsampled_replicas_count_once_if_their_scrapes_fall_into_different_windows() {
    let fixture = Fixture::new();
    let cases = [(300, 45), (300, 120), (300, 240), (300, 600), (300, HOUR), (HOUR, 1440)];
    for (window, interval) in cases {
        let tenant = format!("{window}-{interval}");
        let source = fixture.dir.path().join(&tenant);
        for (replica, offset) in [("A", 7), ("B", 7 + interval * 3 / 5)] {
            let scrapes = Vec::from_iter((2 * HOUR + offset..11 * HOUR).step_by(interval as usize));
            write_downsampled_block(&source, replica, window, &scrapes);
            let stream = format!("{{prometheus_replica='{replica}'}}");
            fixture.import(&source, &["--tenant", &format!("apart-{tenant}"), "--select", &stream]);
        }
        fixture.import(&source, &["--tenant", &format!("together-{tenant}")]);
    }
    let varve = fixture.varve();
    for (window, interval) in cases {
        for mode in ["together", "apart"] {
            let tenant = format!("{mode}-{window}-{interval}");
            let (counts, _) = graph(&varve, &tenant, "count_over_time(up[2h])", 2 * HOUR);
            // The first step can also get a sample of the second server.
            assert_eq!(counts[1..4], [(2 * HOUR / interval) as f64; 3], "{tenant}");
            // An instant query has both ends of its range between the windows of the servers.
            for second in [6 * HOUR, 7 * HOUR + window] {
                assert_eq!(
                    count_at(&varve, &tenant, second),
                    Some(2 * HOUR / interval),
                    "{tenant}"
                );
            }
        }
    }
}

#[test]
fn first_imported_replica_is_used_for_every_range_and_across_blocks() {
    let fixture = Fixture::new();
    // Server B has two scrapes for every three of server A.
    for (replica, offset, interval) in [("B", 607, 900), ("A", 307, 600)] {
        for (block, start) in [(0, 18 * HOUR), (1, 24 * HOUR)] {
            let scrapes = Vec::from_iter((start + offset..start + 6 * HOUR).step_by(interval));
            let source = fixture.dir.path().join(replica);
            write_downsampled_block(&source, &format!("{replica}{block}"), 300, &scrapes);
        }
    }
    for replica in ["A", "B"] {
        fixture.import(&fixture.dir.path().join(replica), &[]);
    }
    let varve = fixture.varve();
    for second in (21 * HOUR..27 * HOUR).step_by(300) {
        assert_eq!(count_at(&varve, "anonymous", second), Some(12), "at {second}");
    }
}

#[test]
fn raw_sample_on_a_window_boundary_counts_once() {
    let fixture = Fixture::new();
    let varve = fixture.varve();
    for (window, interval) in [(300, HOUR), (300, 300), (HOUR, HOUR)] {
        let tenant = format!("{window}-{interval}");
        let scrapes = Vec::from_iter((20 * HOUR..29 * HOUR).step_by(interval as usize));
        let samples = Vec::from_iter(scrapes.iter().map(|second| ((T0 + second) * 1000, 1.0)));
        let request = body(vec![series(&[("__name__", "up")], &samples)]);
        assert_eq!(send(&varve.write_url(), &tenant, request).status, 204);
        varve.ship();
        let source = fixture.dir.path().join(&tenant);
        write_downsampled_block(&source, "A", window, &scrapes);
        fixture.import(&source, &["--tenant", &tenant]);
        // The compaction adds derived rollups, which replace the raw samples in aligned queries.
        for _ in 0..2 {
            for second in [24 * HOUR, 26 * HOUR, 26 * HOUR + 7, 27 * HOUR] {
                let count = count_at(&varve, &tenant, second);
                assert_eq!(count, Some(2 * HOUR / interval), "{tenant} at {second}");
            }
            varve.compact(&[("force", "true")]);
        }
    }
}

#[test]
fn imported_windows_fill_an_outage_that_starts_and_ends_within_an_hour() {
    let fixture = Fixture::new();
    let varve = fixture.varve();
    let scrapes = Vec::from_iter((20 * HOUR + 7..29 * HOUR).step_by(30));
    let outage = 24 * HOUR + 600..26 * HOUR + 1500;
    let received = scrapes.iter().filter(|second| !outage.contains(second));
    let samples = Vec::from_iter(received.map(|second| ((T0 + second) * 1000, 1.0)));
    let request = body(vec![series(&[("__name__", "up")], &samples)]);
    assert_eq!(send(&varve.write_url(), "anonymous", request).status, 204);
    varve.ship();
    let source = fixture.dir.path().join("source");
    write_downsampled_block(&source, "B", 300, &scrapes);
    fixture.import(&source, &[]);
    // The compaction adds one-hour rollups, which have only the raw samples.
    for _ in 0..2 {
        for hour in 24..=28 {
            assert_eq!(count_at(&varve, "anonymous", hour * HOUR), Some(240), "at hour {hour}");
        }
        varve.compact(&[("force", "true")]);
    }
    assert!(fixture.listed("anonymous").iter().any(|block| block.resolution == HOUR * 1000));
}

#[test]
fn deletion_removes_only_the_selected_windows_of_an_imported_rollup() {
    let fixture = Fixture::new();
    fixture.import(&source("thanos-1h"), &[]);
    let varve = fixture.varve();
    let start = (T0 + 24 * HOUR).to_string();
    let params = [("match[]", "node_load1"), ("start", &start)];
    assert_eq!(post(&varve.url("/api/v1/admin/tsdb/delete_series"), &params).status, 204);
    for _ in 0..2 {
        let points = |query| graph(&varve, "anonymous", query, HOUR).0.len();
        assert_eq!((points("node_load1"), points("http_requests_total")), (21, 41));
        assert_eq!(post(&varve.url("/api/v1/admin/tsdb/clean_tombstones"), &[]).status, 204);
    }
}

#[test]
fn receive_tenants_stay_separate() {
    let fixture = Fixture::new();
    let stream = |tenant, replica| json!({"tenant_id": tenant, "receive_replica": replica});
    let streams =
        [stream("a", "0"), stream("a", "1"), stream("b", "0"), stream("default-tenant", "0")];
    let source = bucket(&fixture, &streams);
    assert_refused(&fixture, &source, &["--destination-tenant", "all"], "would be merged");
    assert_refused(&fixture, &source, &["--replica-label", "tenant_id"], "the tenant label");
    assert_refused(&fixture, &source, &["--match", "{tenant_id!='a'}"], "use --select");
    assert_refused(&fixture, &source, &["--tenant", "c"], "no block is selected");
    assert_refused(&fixture, &source, &["--replica-label", "k8s_cluster"], "would merge");
    assert_refused(&fixture, fixture.dir.path(), &["--tenant", "source"], "source/a, source/b");
    // Tenant b has only one replica.
    for flags in [&[][..], &["--tenant", "b"]] {
        assert_refused(&fixture, &source, flags, "use --replica-label receive_replica");
    }

    let trial = fixture.import(&source, &["--tenant", "a", "--allow-separate-replicas"]);
    let id = import_id(&trial);
    assert_refused(&fixture, &source, &["--replica-label", "receive_replica"], id);
    assert!(fixture.run("undo-import", Path::new(id), &[], "").ok);
    let output = fixture.import(
        &source,
        &["--tenant=default-tenant", "--replica-label=receive_replica", "--dry-run"],
    );
    assert!(output.contains("destination: tenant anonymous"), "{output}");

    fixture.import(&source, &["--tenant", "a", "--replica-label", "receive_replica"]);
    assert!(fixture.listed("b").is_empty());
    fixture.import(&source, &["--replica-label", "receive_replica"]);
    let varve = fixture.varve();
    let [a, b, default] = ["a", "b", "anonymous"]
        .map(|tenant| read(&varve.url(&format!("/tenant/{tenant}/api/v1/read"))));
    assert!(!a.is_empty() && a == b && a == default);
    assert!(a.keys().all(|labels| !labels.contains("tenant_id")));
}

#[test]
fn second_tenant_for_one_destination_is_refused_until_the_undo() {
    let fixture = Fixture::new();
    let source = bucket(&fixture, &[json!({"tenant_id": "a"}), json!({"tenant_id": "b"})]);
    let refuses = |flags: &[&str]| {
        fixture.refusals(&source, flags).contains("already has the data of another source tenant")
    };
    let first = fixture.import(&source, &["--tenant=a", "--destination-tenant=b"]);
    assert!(!refuses(&["--tenant=a", "--destination-tenant=b"]));
    let parent = ["--tenant=source", "--select={tenant_id='a'}", "--destination-tenant=b"];
    assert!(!fixture.refusals(fixture.dir.path(), &parent).contains("another source tenant"));
    assert!(refuses(&["--tenant=b"]) && refuses(&[]));
    assert!(fixture.run("undo-import", Path::new(import_id(&first)), &[], "").ok);
    assert!(!refuses(&[]));
    fixture.import(&source, &["--tenant=b"]);
    assert!(refuses(&["--tenant=a", "--destination-tenant=b"]));
}

#[test]
fn tenants_under_another_label_or_with_the_default_name_are_not_merged() {
    let fixture = Fixture::new();
    let source = bucket(&fixture, &[json!({"tenant": "a"}), json!({"tenant": "b"})]);
    let advice = "pass --tenant-label tenant";
    assert_refused(&fixture, &source, &["--tenant=a"], advice);
    assert_refused(&fixture, &source, &["--tenant-label=tennant"], "matches no external label");
    assert_refused(&fixture, &source, &[], advice);
    assert_eq!(fixture.refusals(&source, &["--allow-merged-tenants"]), "");
    let output = fixture.import(&source, &["--tenant=a", "--tenant-label=tenant"]);
    assert!(output.contains("from 1 blocks"), "{output}");
    fixture.import(&source, &["--select={tenant='a'}", "--tenant=all"]);
    let output = fixture.refusals(&source, &["--select={tenant='b'}", "--tenant=all"]);
    assert!(output.contains("already has the data of another source tenant"), "{output}");

    let source = bucket(&fixture, &[json!({"team": "a"}), json!({"team": "b"})]);
    let output = fixture.refusals(&source, &["--tenant=b"]);
    assert!(output.contains("pass --tenant-label team"), "{output}");

    let streams = ["anonymous", "default-tenant"].map(|name| json!({"tenant_id": name}));
    assert_refused(&fixture, &bucket(&fixture, &streams), &[], "would be merged");
}

#[test]
fn plan_that_merges_clusters_or_omits_a_period_is_refused() {
    let fixture = Fixture::new();
    let source = bucket(&fixture, &[json!({}), json!({"cluster": "b"}), json!({"cluster": "c"})]);
    let label = ["--external-label", "cluster=a"];
    assert_refused(&fixture, &source, &label, r#"cluster="b", cluster="c""#);
    assert_refused(&fixture, &source, &["--replica-label", "cluster"], "would merge");
    let simultaneous = ["--external-label", "cluster=b", "--select", "{cluster!='c'}"];
    assert_refused(&fixture, &source, &simultaneous, "would merge");
    let renamed = ["--external-label", "cluster=b", "--select", "{cluster='c'}"];
    assert_refused(&fixture, &source, &renamed, "--allow-merged-sources");
    assert_refused(&fixture, &source, &["--skip-block=01MA"], "matches no block");
    let invalid = format!("01MA{:022}", 2);
    std::fs::write(source.join(&invalid).join("meta.json"), "{").expect("damage a block");
    assert_refused(&fixture, &source, &[], "would be omitted");

    let skip = ["--skip-block", invalid.as_str()];
    fixture.import(&source, &[label, skip, ["--select", "{cluster=''}"]].concat());
    // The blocks of both clusters are copies of one block.
    let second = ["--select={cluster='b'}", "--match=node_load1", "--allow-separate-series"];
    fixture.import(&source, &[&skip[..], &second].concat());
    let varve = fixture.varve();
    let count = |query| graph(&varve, "anonymous", query, HOUR).0[0];
    assert_eq!(count("count(count by (cluster) (node_load1))"), 2.0);
    assert_eq!(count("count(count by (cluster) (http_requests_total))"), 1.0);
}

#[test]
fn nested_blocks_and_replaced_series_labels_are_refused() {
    let fixture = Fixture::new();
    let (source, id) = (bucket(&fixture, &[json!({"instance": "a"})]), format!("01MA{:022}", 0));
    copy(&source.join(&id), &source.join("team"), &id, |_| {});
    let output = fixture.refusals(&source, &[]);
    let accepted = ["--allow-omitted-directories", "--allow-replaced-labels"];
    assert_eq!(fixture.refusals(&source, &accepted), "");
    let output = output + &fixture.refusals(&source, &accepted[..1]);
    for remedy in ["--tenant team", "--external-label instance=a"] {
        assert!(output.contains(remedy), "{output}");
    }
    let flags = ["--tenant=team", "--external-label=instance=a"];
    let output = fixture.import(&source, &flags);
    assert!(output.contains(&format!("team/{id}")), "{output}");

    for path in ["team/eu", "prod/eu/1", "snapshots/daily", "thanos/upload"] {
        copy(&source.join(&id), &source.join(path), &id, |_| {});
    }
    let omitted = |flags: &[&str]| -> Vec<String> {
        let output = fixture.refusals(&source, flags);
        let paths = output.lines().filter_map(|line| line.split("in the directory ").nth(1));
        paths.filter_map(|text| text.split(' ').next()).map(str::to_owned).collect()
    };
    assert_eq!(omitted(&[]), ["team", "team/eu", "prod/eu/1"]);
    assert_eq!(omitted(&flags), ["team/eu"]);

    let is_cut_short = || fixture.refusals(&source, &[]).contains("after 1000 directories");
    assert!(!is_cut_short());
    for number in 0..1_000 {
        std::fs::create_dir_all(source.join(format!("logs/{number}"))).expect("create a directory");
    }
    assert!(is_cut_short());

    let mimir = fixture.dir.path().join("mimir");
    copy(&source.join(&id), &mimir.join("0"), &id, |_| {});
    for tenant in 0..1_100 {
        std::fs::create_dir_all(mimir.join(format!("{tenant}/markers")))
            .expect("create a directory");
    }
    assert_eq!(fixture.refusals(&mimir, &accepted[1..]), "");
}

#[test]
fn changed_external_label_is_refused_after_any_trial_until_the_undo() {
    let [early, late] = [10, 20].map(|hour| (T0 + hour * HOUR).to_string());
    let trials: [&[&str]; 2] = [&["--end", &early], &["--end", &early, "--match=node_load1"]];
    for (kind, trial) in ["thanos-raw", "thanos-1h"].iter().flat_map(|k| trials.map(|t| (k, t))) {
        let fixture = Fixture::new();
        let trial = fixture.import(&source(kind), &[trial, &["--external-label=zone=a"]].concat());
        let id = import_id(&trial);
        let refuses = |kind: &str, flags: &[&str]| {
            let output = fixture.refusals(&source(kind), flags);
            output.contains(&format!("`varve tools undo-import {id} --bucket-url "))
        };
        // The source may have replaced the block of the trial with a downsampled block.
        for kind in ["thanos-raw", "thanos-5m"] {
            assert!(refuses(kind, &["--external-label=zone=b"]), "{kind} after {trial}");
            assert!(!refuses(kind, &["--external-label=zone=a"]));
            assert!(!refuses(kind, &["--external-label=zone=b", "--start", &late]));
        }
        assert!(fixture.run("undo-import", Path::new(id), &[], "").ok);
        assert!(!refuses(kind, &["--external-label=zone=b"]));
    }
}

#[test]
fn changed_external_label_is_refused_after_a_sidecar_has_uploaded_the_block() {
    let fixture = Fixture::new();
    fixture.import(&bucket(&fixture, &[json!({})]), &["--external-label=cluster=eks01"]);
    std::fs::remove_dir_all(fixture.dir.path().join("source")).expect("remove the source");
    let output = fixture.refusals(&bucket(&fixture, &[json!({"cluster": "eks-01"})]), &[]);
    assert!(output.contains("an earlier import has series"), "{output}");

    // The purge of a tenant leaves these objects, and promises that no labels remain.
    let records = std::fs::read_dir(fixture.dir.path().join("bucket/anonymous/import-origins"));
    let records: Vec<_> = records.expect("list the records").flatten().map(|r| r.path()).collect();
    assert_eq!(records.len(), 1);
    assert!(std::fs::read(&records[0]).expect("read the record").is_empty());
    assert!(!records[0].to_string_lossy().contains("eks01"));
}

#[test]
fn tools_name_a_damaged_block_of_the_destination() {
    let fixture = Fixture::new();
    fixture.import(&source("thanos-raw"), &[]);
    let id = fixture.listed("anonymous")[0].id;
    let file = fixture.dir.path().join(format!("bucket/anonymous/blocks/{id}/series.parquet"));
    let damaged = vec![0; std::fs::read(&file).expect("read the file").len()];
    std::fs::write(&file, damaged).expect("damage the file");
    let (out, end) = (fixture.dir.path().join("out"), format!("--end={}", T0 + HOUR));
    for (tool, location, flag) in
        [("import", source("thanos-raw"), &*end), ("export", out, "--tenant=anonymous")]
    {
        let output = fixture.run(tool, &location, &[flag], "");
        let expected = format!("failed to read block {id} of tenant anonymous");
        assert!(!output.ok && output.text.contains(&expected), "{}", output.text);
    }
}

#[test]
fn reimport_restores_expired_samples_once() {
    let config = "compactor: {retention_delay: 0}\nlimits: {inline: {defaults: {retention: 7d}}}";
    for kind in ["thanos-raw", "thanos-1h"] {
        let fixture = Fixture::new();
        fixture.import(&source(kind), &[]);
        let blocks = fixture.listed("anonymous").len();
        let mut varve = fixture.varve_with(config);
        varve.compact(&[("force", "true")]);
        varve.terminate();
        assert!(fixture.listed("anonymous").is_empty());
        assert!(fixture.import(&source(kind), &[]).contains("pass --reimport"));
        // The bucket has the retention of the compactor.
        assert_refused(&fixture, &source(kind), &["--reimport"], "Raise the limit retention first");
        for _ in 0..2 {
            let output = fixture.import(&source(kind), &["--reimport", "--retention=0"]);
            assert!(!output.contains("pass --reimport"), "{output}");
            assert_eq!(fixture.listed("anonymous").len(), blocks);
        }
        assert_eq!(graph(&fixture.varve(), "anonymous", "node_load1", HOUR).0.len(), 41);
    }
}

#[test]
fn reimport_restores_downsampled_series_that_a_retention_rule_has_removed() {
    let fixture = Fixture::new();
    fixture.import(&source("thanos-1h"), &[]);
    let samples = stored_samples(&fixture);
    let mut varve = fixture.varve_with(
        "compactor: {retention_delay: 0}\n\
         limits: {inline: {defaults: {retention_rules: [{series: node_load1, keep: 7d}]}}}",
    );
    varve.compact(&[("force", "true")]);
    varve.terminate();
    let points = || graph(&fixture.varve(), "anonymous", "node_load1", HOUR).0.len();
    assert_eq!(points(), 0);
    for _ in 0..2 {
        fixture.import(&source("thanos-1h"), &["--reimport", "--retention=0"]);
        assert_eq!(fixture.listed("anonymous").len(), 2);
        assert_eq!(stored_samples(&fixture), samples);
    }
    assert_eq!(points(), 41);
}

#[test]
fn restored_windows_are_stored_once_and_keep_their_graphs() {
    let fixture = Fixture::new();
    let first = fixture.import(&source("thanos-1h"), &[]);
    let (samples, varve) = (stored_samples(&fixture), fixture.varve());
    let graphs = || {
        ["sum(increase(http_requests_total[4h]))", "avg_over_time(node_load1[4h])"]
            .map(|query| graph(&varve, "anonymous", query, HOUR).0)
    };
    let expected = graphs();
    let [start, end] = [10, 20].map(|hour| (T0 + hour * HOUR).to_string());
    let params = [("match[]", "{__name__=~'.+'}"), ("start", &start), ("end", &end)];
    assert_eq!(post(&varve.url("/api/v1/admin/tsdb/delete_series"), &params).status, 204);
    assert_eq!(post(&varve.url("/api/v1/admin/tsdb/clean_tombstones"), &[]).status, 204);
    assert_ne!(graphs(), expected);
    fixture.import(&source("thanos-1h"), &["--restore-deleted"]);
    assert_eq!((stored_samples(&fixture), &graphs()), (samples, &expected));

    // The restoring import has skipped the windows of the first import.
    assert!(fixture.run("undo-import", Path::new(import_id(&first)), &[], "").ok);
    fixture.import(&source("thanos-1h"), &[]);
    assert_eq!((stored_samples(&fixture), graphs()), (samples, expected));
}

#[test]
fn import_is_refused_if_retention_would_remove_a_selected_series() {
    let fixture = Fixture::new();
    let config = fixture.dir.path().join("varve.yml");
    let rule = |series, keep| format!("retention_rules: [{{series: {series}, keep: {keep}}}]");
    // The limit ends within the block.
    let partly = format!("retention: {}h", (SystemClock.now_ms() / 1000 - T0) / HOUR - 24);
    let refusals = |limits: &str, flags: &[&str]| {
        std::fs::write(&config, format!("limits: {{inline: {{defaults: {{{limits}}}}}}}"))
            .expect("write the configuration");
        let file = ["--config-file", config.to_str().expect("a UTF-8 path")];
        fixture.refusals(&source("thanos-raw"), &[&file, flags].concat())
    };
    std::fs::write(&config, "compactor: {max_bucket_size: 1KiB}").expect("write the configuration");
    let flag = format!("--config-file={}", config.display());
    assert!(fixture.refusals(&source("thanos-raw"), &[&flag]).contains("max_bucket_size"));
    let (load, rollups) =
        (["--match=node_load1"], "rollup_5m_retention: 8d, rollup_1h_retention: 9d");
    for (limits, flags, expected) in [
        ("retention: 8d, raw_retention: 3d".to_owned(), &[][..], Some("retention")),
        ("retention: 8d".to_owned(), &["--allow-expired-samples"], None),
        (partly, &[], Some("retention")),
        (rule("node_load1", "8d"), &[], Some("retention_rules")),
        (rule("absent_metric", "8d"), &[], None),
        (format!("retention: 8d, {}", rule("node_load1", "100y")), &[], Some("retention")),
        (format!("retention: 8d, {}", rule("node_load1", "100y")), &load, None),
        ("raw_retention: 3d".to_owned(), &[], None),
        (format!("raw_retention: 3d, {rollups}"), &[], Some("rollup_1h_retention")),
    ] {
        let output = refusals(&limits, flags);
        let limit = output.split("Raise the limit ").nth(1).and_then(|text| text.split(' ').next());
        assert_eq!(
            (limit, output.is_empty()),
            (expected, expected.is_none()),
            "{limits}: {output}"
        );
    }
}

#[test]
fn replica_labels_of_thanos_are_refused_until_they_are_dropped() {
    for (name, values, is_refused) in [
        ("thanos_ruler_replica", &["0"][..], true),
        ("rule_replica", &["0"], true),
        ("replica", &["0", "1"], true),
        ("replica", &["0"], false),
    ] {
        let fixture = Fixture::new();
        let source =
            bucket(&fixture, &Vec::from_iter(values.iter().map(|value| json!({name: value}))));
        let output = fixture.refusals(&source, &["--match=node_load1"]);
        assert_eq!(output.contains(&format!("--replica-label {name}.")), is_refused, "{output}");
        assert_eq!(fixture.refusals(&source, &["--match=node_load1", "--replica-label", name]), "");
    }
}

#[test]
fn printed_undo_command_works_in_a_shell() {
    let Some(bash) = dependency::BASH.require() else { return };
    let fixture = Fixture::new();
    let (dir, name) = (fixture.dir.path(), "it's a (copy) $HOME");
    std::fs::write(dir.join("my varve.yml"), "{}").expect("write the configuration");
    let mut import = crate::tools(dir);
    import.args(["import", "--config-file", "my varve.yml", "--bucket-url"]).arg(dir.join(name));
    let output = import.arg(source("deletions")).output().expect("run varve").stdout;
    let output = String::from_utf8_lossy(&output);
    let (_, command) = output.split_once("to undo this import: varve").expect(&output);
    let mut shell = bash.command();
    let undo =
        shell.args(["-c", &format!("\"$0\"{command}"), crate::BINARY]).current_dir(dir).output();
    assert!(undo.as_ref().is_ok_and(|undo| undo.status.success()), "{undo:?}");
}

#[test]
fn undo_reports_downsampled_windows() {
    let fixture = Fixture::new();
    let output = fixture.import(&source("thanos-1h"), &[]);
    let output = fixture.run("undo-import", Path::new(import_id(&output)), &[], "").text;
    assert!(output.contains("blocks with downsampled windows"), "{output}");
    assert!(fixture.listed("anonymous").is_empty());
}

#[test]
fn raw_block_replaces_a_downsampled_block_only_where_no_expired_source_can_overlap() {
    let id = |hour: i64| Ulid::from_parts((T0 + hour * HOUR) as u64 * 1000, 0).to_string();
    // Only the expired source has the series `up`. An ID before its samples proves nothing.
    for (created_hour, kept_hours) in [(97, 41), (10, 8), (-1, 41)] {
        let fixture = Fixture::new();
        let dir = fixture.dir.path().join("source");
        let add = |block: &Path, number: u8, end_hour: i64, sources: &[String]| {
            copy(block, &dir, &format!("01MA{number:022}"), |meta| {
                meta["thanos"]["labels"] = json!({});
                meta["maxTime"] = ((T0 + end_hour * HOUR) * 1000).into();
                meta["compaction"]["sources"] = json!(sources);
            });
        };
        let sample = |kind| source(kind).join(block_id(&sample_blocks(), kind));
        let hourly = write_hourly_block(fixture.dir.path(), "0", 0..96 * 60);
        add(&sample("thanos-raw"), 0, 48, &[id(49)]);
        add(&sample("thanos-5m"), 1, 72, &[id(49), id(73)]);
        add(&hourly, 2, 96, &[id(49), id(created_hour)]);
        fixture.import(&dir, &[]);
        fixture.import(&source("thanos-raw"), &["--tenant", "raw"]);

        let varve = fixture.varve();
        let (counts, _) = graph(&varve, "anonymous", "count_over_time(up{job=''}[1h])", HOUR);
        assert_eq!(counts, vec![60.0; kept_hours], "created in hour {created_hour}");
        for query in ["count_over_time(node_load1[1h])", "sum(rate(http_requests_total[1h]))"] {
            assert_eq!(graph(&varve, "anonymous", query, HOUR), graph(&varve, "raw", query, HOUR));
        }
    }
}

#[test]
fn marked_block_needs_a_replacement_in_any_stream() {
    let fixture = Fixture::new();
    let replica = json!({"cluster": "a", "prometheus_replica": "0"});
    let dir = bucket(&fixture, &[replica]);
    let marked = dir.join(format!("01MA{:022}", 0));
    let older = format!("01MA{:022}", 1);
    copy(&marked, &dir, &older, |meta| {
        (meta["minTime"], meta["maxTime"]) = (1_000.into(), 2_000.into());
        meta["compaction"]["sources"] = json!([older]);
    });
    std::fs::write(marked.join("deletion-mark.json"), "{}").expect("write the deletion mark");
    assert_refused(&fixture, &dir, &[], "has no replacement");

    // The period before the stream's oldest block could have expired, but the rest could not.
    copy(&marked, &dir, &older, |meta| {
        (meta["minTime"], meta["maxTime"]) =
            (((T0 + HOUR) * 1000).into(), ((T0 + 2 * HOUR) * 1000).into());
        meta["compaction"]["sources"] = json!([older]);
    });
    assert_refused(&fixture, &dir, &[], "has no replacement");

    // A compactor that deduplicates removes the replica label.
    let block = source("thanos-raw").join(block_id(&sample_blocks(), "thanos-raw"));
    let id = format!("01MA{:022}", 2);
    copy(&block, &dir, &id, |meta| meta["thanos"]["labels"] = json!({"cluster": "a"}));
    let output = fixture.import(&dir, &["--start", &(T0 + 3 * HOUR).to_string()]);
    assert!(
        output.contains("marked for deletion\n") && output.contains("from 1 blocks"),
        "{output}"
    );
}

#[test]
fn skipped_blocks_cause_no_refusal_about_replicas() {
    let fixture = Fixture::new();
    let source = bucket(&fixture, &[json!({"replica": "0"}), json!({"replica": "1"}), json!({})]);
    let [first, second] = [0, 1].map(|number| format!("01MA{number:022}"));
    let assert_accepted = |flags: &[&str]| {
        assert_eq!(fixture.refusals(&source, &[flags, &["--match=node_load1"]].concat()), "");
    };
    assert_accepted(&["--replica-label=replica", "--skip-block", &first, "--skip-block", &second]);
    // A compactor that deduplicates has replaced the blocks of both replicas.
    for id in [first, second] {
        std::fs::write(source.join(id).join("deletion-mark.json"), "{}").expect("mark a block");
    }
    assert_accepted(&[]);
    assert_accepted(&["--replica-label=replica"]);
}

#[test]
fn replica_label_of_series_is_refused_if_a_trial_has_kept_it() {
    let fixture = Fixture::new();
    let end = (T0 + 10 * HOUR).to_string();
    fixture.import(&source("thanos-raw"), &["--end", &end]);
    let config = fixture.dir.path().join("varve.yml");
    std::fs::write(&config, "limits: {inline: {defaults: {ha_replica_labels: [instance]}}}")
        .expect("write the configuration");
    let flags = ["--config-file", config.to_str().expect("a UTF-8 path")];
    let output = fixture.run("import", &source("thanos-raw"), &flags, "");
    let reason = "has kept the replica label instance";
    assert!(!output.ok && output.text.contains(reason), "{}", output.text);
}

#[test]
fn downsampled_blocks_are_refused_while_a_rollback_is_possible() {
    let fixture = Fixture::new();
    let _varve = fixture.varve_with("cluster: {max_format: 4}");
    assert_refused(&fixture, &source("thanos-1h"), &[], "need cluster format 5");
    fixture.import(&source("thanos-raw"), &[]);
}

#[test]
fn retention_and_the_size_limit_remove_imported_rollups() {
    let limit = |limit| {
        format!("compactor: {{retention_delay: 0}}\nlimits: {{inline: {{defaults: {{{limit}}}}}}}")
    };
    for (config, is_kept) in [
        (limit("raw_retention: 7d"), true),
        (limit("raw_retention: 7d, rollup_5m_retention: 8d, rollup_1h_retention: 9d"), false),
        (limit("retention: 7d"), false),
        ("compactor: {retention_delay: 0, max_bucket_size: 1B}".to_owned(), false),
    ] {
        let fixture = Fixture::new();
        fixture.import(&source("thanos-5m"), &[]);
        fixture.varve_with(&config).compact(&[("force", "true")]);
        assert_eq!(!fixture.listed("anonymous").is_empty(), is_kept, "{config}");
    }
}

#[test]
fn parquet_export_includes_imported_windows_or_fails() {
    let Some(python) = dependency::PARQUET_READERS.require() else { return };
    let fixture = Fixture::new();
    fixture.import(&source("thanos-raw"), &["--tenant", "raw"]);
    // The finer sources overlap the coarser ones.
    for (kind, hour) in [("thanos-1h", 0), ("thanos-5m", 12), ("thanos-raw", 36)] {
        fixture.import(&source(kind), &["--start", &(T0 + hour * HOUR).to_string()]);
    }
    let export = |tenant: &str, resolution: &str| {
        let path = fixture.dir.path().join(format!("{tenant}-{resolution}"));
        let flags =
            ["--format=parquet", "--bucket-only", "--match=node_load1", "--start=2026-11-01"];
        let flags = [flags, ["--tenant", tenant, "--resolution", resolution]].concat();
        (fixture.run("export", &path, &flags, ""), path)
    };
    // A repeated export must not take the incomplete days for finished ones.
    for resolution in ["raw", "5m", "5m"] {
        let (output, _) = export("anonymous", resolution);
        assert!(!output.ok && output.text.contains("use --resolution 1h"), "{}", output.text);
    }
    let totals = |tenant| {
        let (output, path) = export(tenant, "1h");
        assert!(output.ok, "{}", output.text);
        let columns = "sum(count), round(sum(sum), 6), min(min), max(max), \
                       count(*) - count(DISTINCT (labels, timestamp))";
        let sql = format!("SELECT {columns} FROM '{}/*/*.parquet'", path.display());
        let script = "import duckdb, sys; print(duckdb.sql(sys.argv[1]).fetchall())";
        let output = python.command().args(["-c", script, &sql]).output().expect("run Python");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    assert_eq!(totals("anonymous"), totals("raw"));
}
