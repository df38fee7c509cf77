//! Tests imports into a Varve that already has some of the data: gap filling, external and replica
//! labels, dry runs and undo.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use ulid::Ulid;
use varve_model::{
    Counts, FloatSamples, Histogram, HistogramSamples, Labels, ResetHint, WINDOW_MS,
};
use varve_runtime::{Clock, SystemClock, random_bytes};
use varve_tests::http::{get, post};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{NO_RETENTION_DELAY, Varve};
use varve_tsdb::block::{BlockMeta, BlockWriter, ThanosMeta};
use varve_tsdb::{Chunk, StartTimestamps, chunks};
use varve_wire::prompb::v1;

use crate::BINARY;

const DAY: i64 = 12 * WINDOW_MS;
/// A midnight in the past.
const MIDNIGHT: i64 = 1_700_000_000_000 / DAY * DAY;
/// The scrape interval. A window has 120 scrapes.
const INTERVAL: i64 = 60_000;
const CONFIG: &str = "server: {admin_api: true}\ncatalog: {max_staleness: 0}\n\
    limits: {inline: {defaults: {rollups_after: 1d, rollups_5m_min_samples: 0}}}\n";

/// A server that scrapes the counter `requests_total` and the histogram `latency`. In scrape `n`,
/// both have the count `1000 + n`.
#[derive(Clone, Copy)]
struct Scraper<'a> {
    /// The time of scrape 0.
    start: i64,
    external_labels: &'a [(&'a str, &'a str)],
}

impl Scraper<'_> {
    fn samples(&self, scrapes: Range<i64>) -> impl Iterator<Item = (i64, u64)> {
        scrapes.map(|n| (self.start + n * INTERVAL, (1000 + n) as u64))
    }

    /// Sends scrapes by remote write.
    fn write(&self, varve: &Varve, scrapes: Range<i64>) {
        let labels =
            |name| [&[("__name__", name), ("job", "api")][..], self.external_labels].concat();
        let floats: Vec<_> = self.samples(scrapes.clone()).map(|(t, n)| (t, n as f64)).collect();
        let mut latency = series(&labels("latency"), &[]);
        latency.histograms.extend(self.samples(scrapes).map(|(timestamp, count)| v1::Histogram {
            timestamp,
            count: Some(v1::histogram::Count::CountInt(count)),
            zero_count: Some(v1::histogram::ZeroCount::ZeroCountInt(count)),
            ..v1::Histogram::default()
        }));
        let request = body(vec![series(&labels("requests_total"), &floats), latency]);
        let response = send(&varve.write_url(), "anonymous", request);
        assert_eq!(response.status, 204, "{}", response.body);
    }

    /// Writes scrapes as a TSDB block in `source`.
    fn write_block(&self, source: &Path, scrapes: Range<i64>) {
        let (mut floats, mut histograms) = (FloatSamples::default(), HistogramSamples::default());
        for (time, count) in self.samples(scrapes) {
            floats.push(time, count as f64, 0);
            histograms.push(time, Arc::new(histogram(count)), 0);
        }
        let ulid = Ulid::from_bytes(random_bytes()).to_string();
        let dir = source.join(&ulid);
        std::fs::create_dir_all(&dir).expect("create a directory");
        let mut writer = BlockWriter::create(&dir).expect("create a block");
        let (no_floats, no_histograms) = (FloatSamples::default(), HistogramSamples::default());
        for (name, f, h) in
            [("latency", &no_floats, &histograms), ("requests_total", &floats, &no_histograms)]
        {
            let labels = Labels::from_pairs([("__name__", name), ("job", "api")]).expect("labels");
            let encoded: Result<Vec<Chunk>, _> = chunks(f, h, StartTimestamps::Dropped).collect();
            writer.push(&labels, &encoded.expect("encode chunks")).expect("add a series");
        }
        let labels = self.external_labels.iter().map(|(n, v)| (n.to_string(), v.to_string()));
        let thanos = Some(ThanosMeta { labels: Some(labels.collect()), ..ThanosMeta::default() });
        let (min_time, max_time) = (floats.times[0], floats.times[floats.len() - 1] + 1);
        let meta = BlockMeta { ulid, min_time, max_time, thanos, ..BlockMeta::default() };
        writer.finish(meta).expect("finish the block");
    }
}

fn histogram(count: u64) -> Histogram {
    Histogram {
        schema: 0,
        zero_threshold: 0.0,
        sum: 0.0,
        reset_hint: ResetHint::Unknown,
        positive_spans: Vec::new(),
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Int { count, zero: count, positive: Vec::new(), negative: Vec::new() },
    }
}

/// A running server and a directory for source blocks.
struct Fixture {
    varve: Varve,
    bucket: PathBuf,
    source: PathBuf,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self::with_config(CONFIG)
    }

    fn with_config(config: &str) -> Self {
        let dir = tempfile::tempdir().expect("create a directory");
        let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
        let (bucket, source) = (varve.data_dir().join("bucket"), dir.path().join("source"));
        Self { varve, bucket, source, dir }
    }

    /// Runs `varve tools`. Returns the standard output, or the error message.
    fn tools(&self, args: &[&str]) -> Result<String, String> {
        let mut command = Command::new(BINARY);
        command.arg("tools").args(args).arg("--bucket-url").arg(&self.bucket);
        let output = command.arg("--data-dir").arg(self.dir.path().join("tools")).output();
        let output = output.expect("run varve");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn import(&self, flags: &[&str]) -> String {
        self.tools(&[&["import", &*self.source.to_string_lossy()][..], flags].concat())
            .expect("import")
    }

    /// Returns the reasons for which an import is refused, after checking that it has written nothing.
    #[track_caller]
    fn refused(&self, flags: &[&str]) -> String {
        let before = self.objects();
        let result =
            self.tools(&[&["import", &*self.source.to_string_lossy()][..], flags].concat());
        let error = result.expect_err("the plan is refused");
        assert!(error.contains("refusing to import") && self.objects() == before, "{error}");
        error
    }

    /// Returns whether a dry run fails, which it may do only for `reason`.
    #[track_caller]
    fn is_refused(&self, flags: &[&str], reason: &str) -> bool {
        let source = self.source.to_string_lossy();
        let command = ["import", &*source, "--dry-run"];
        let result = self.tools(&[&command[..], flags].concat());
        result.inspect_err(|error| assert!(error.contains(reason), "{error}")).is_err()
    }

    /// Waits until the compactor has published settings that contain `text`.
    fn wait_for_published(&self, text: &str) {
        wait_for("the compactor publishes its settings", Duration::from_secs(30), || {
            let entries = std::fs::read_dir(self.bucket.join("__varve/retention")).ok()?.flatten();
            let mut all = entries.filter_map(|entry| std::fs::read_to_string(entry.path()).ok());
            all.find(|settings| settings.contains(text) && !settings.contains("held_until_ms"))
        });
    }

    /// Undoes the import that printed `output`.
    fn undo(&self, output: &str, flags: &[&str]) -> Result<String, String> {
        let id = output.lines().find_map(|line| line.strip_prefix("import ID: "));
        self.tools(&[&["undo-import", id.expect("the import prints its ID")][..], flags].concat())
    }

    /// Returns the values of an instant query.
    fn query(&self, query: &str, time: i64) -> Vec<f64> {
        let params = [("query", query), ("time", &*(time / 1000).to_string())];
        let response = get(&self.varve.url("/api/v1/query"), &params).json();
        let result = response["data"]["result"].as_array();
        let value = |series: &serde_json::Value| series["value"][1].as_str()?.parse().ok();
        result.unwrap_or_else(|| panic!("{response}")).iter().filter_map(value).collect()
    }

    /// Asserts that each metric is one series with `scrapes` samples before `time`, without resets.
    #[track_caller]
    fn assert_scrapes(&self, scrapes: u32, time: i64) {
        for name in ["requests_total", "latency"] {
            let count = self.query(&format!("count_over_time({name}[3d])"), time);
            assert_eq!(count, [f64::from(scrapes)], "samples of {name}");
            assert_eq!(self.query(&format!("resets({name}[3d])"), time), [0.0], "resets of {name}");
        }
    }

    /// Returns the paths of the default tenant's objects.
    fn objects(&self) -> BTreeSet<PathBuf> {
        let (mut all, mut dirs) = (BTreeSet::new(), vec![self.bucket.join("anonymous")]);
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
                dirs.push(entry.path());
                all.insert(entry.path());
            }
        }
        all
    }
}

#[test]
fn import_fills_only_gaps_in_shipped_and_unshipped_samples() {
    for is_shipped in [false, true] {
        let (fixture, now) = (Fixture::new(), SystemClock.now_ms());
        let start = now - 61 * INTERVAL;
        let a = Scraper { start, external_labels: &[("prometheus_replica", "a")] };
        let b = Scraper { start: start - 1_000, external_labels: &[("prometheus_replica", "b")] };
        a.write(&fixture.varve, 10..20);
        a.write(&fixture.varve, 40..50);
        if is_shipped {
            fixture.varve.ship();
        }
        b.write_block(&fixture.source, 0..60);
        let output = fixture.import(&[]);
        assert!(output.contains("\n80 samples imported"), "{output}");
        fixture.assert_scrapes(60, now);
    }
}

#[test]
fn replicas_are_merged_across_midnight_and_across_imports() {
    let fixture = Fixture::new();
    // Each replica's scrape 120 is on another side of midnight.
    let start = MIDNIGHT - WINDOW_MS;
    let a = Scraper { start: start + 2_000, external_labels: &[("prometheus_replica", "a")] };
    let b = Scraper { start: start - 2_000, external_labels: &[("prometheus_replica", "b")] };
    for (scraper, scrapes) in [(a, 1..50), (a, 70..120), (a, 120..200), (b, 1..121), (b, 121..220)]
    {
        scraper.write_block(&fixture.source, scrapes);
    }
    fixture.import(&[]);
    fixture.assert_scrapes(219, MIDNIGHT + DAY);

    let c = Scraper { start: start + 9_000, external_labels: &[("__replica__", "c")] };
    c.write_block(&fixture.source, 200..230);
    fixture.import(&[]);
    fixture.assert_scrapes(229, MIDNIGHT + DAY);
}

#[test]
fn replicas_that_are_half_an_interval_apart_add_no_sample_at_midnight() {
    // The days are imported in either order.
    for first in ["--end", "--start"] {
        let (fixture, start) = (Fixture::new(), MIDNIGHT - WINDOW_MS);
        // The second replica has the last scrape before midnight, or the first one after it.
        let offset = if first == "--end" { 1_000 } else { 1_000 + INTERVAL / 2 };
        let [a, b] = [[("prometheus_replica", "a")], [("prometheus_replica", "b")]];
        Scraper { start: start + offset, external_labels: &a }.write_block(&fixture.source, 0..240);
        Scraper { start: start + offset + INTERVAL / 2, external_labels: &b }
            .write_block(&fixture.source, 0..239);
        fixture.import(&[first, &(MIDNIGHT / 1000).to_string()]);
        fixture.import(&[]);
        fixture.assert_scrapes(240, MIDNIGHT + DAY);
    }
}

#[test]
fn label_mistakes_are_refused_and_a_dry_run_writes_nothing() {
    let (fixture, now) = (Fixture::new(), SystemClock.now_ms());
    let start = now - 1000 * INTERVAL;
    // The live samples are only in the ingester, and do not overlap the history.
    Scraper { start, external_labels: &[("cluster", "eu-1")] }.write(&fixture.varve, 999..1000);
    Scraper { start, external_labels: &[] }.write_block(&fixture.source, 0..100);
    let before = fixture.objects();
    let error = fixture.refused(&["--replica-label", "replcia"]);
    for expected in ["use --external-label cluster=eu-1.", "--replica-label replcia matches no"] {
        assert!(error.contains(expected), "expected {expected} in {error}");
    }
    fixture.refused(&["--external-label=cluster=EU1", "--allow-merged-sources"]);
    let output = fixture.import(&["--dry-run", "--allow-separate-series"]);
    for expected in [
        "destination: tenant anonymous in bucket ",
        &*fixture.bucket.to_string_lossy(),
        "200 samples would be imported",
    ] {
        assert!(output.contains(expected), "expected {expected} in {output}");
    }
    assert_eq!(fixture.objects(), before);

    // The chart's example has this replica label for every source.
    fixture.import(&["--external-label", "cluster=eu-1", "--replica-label=replica"]);
    fixture.assert_scrapes(101, now);
}

#[test]
fn other_value_of_an_external_label_is_refused_only_for_the_samples_of_the_live_server() {
    let fixture = Fixture::new();
    let live = Scraper { start: MIDNIGHT + 1_000, external_labels: &[("cluster", "eu")] };
    live.write(&fixture.varve, 50..100);
    let other = Scraper { start: live.start + 7_000, external_labels: &[("cluster", "us")] };
    other.write_block(&fixture.source, 0..100);
    Scraper { external_labels: &[("cluster", "prod")], ..live }
        .write_block(&fixture.source, 0..100);
    for _ in 0..2 {
        assert!(fixture.refused(&[]).contains("use --external-label cluster=eu."));
        assert!(!fixture.is_refused(&["--select={cluster='us'}"], ""));
        // These are the samples of the live server's HA partner, with a wrong label.
        fixture.refused(&["--select={cluster='us'}", "--external-label=cluster=europe"]);
        fixture.varve.ship();
    }
}

#[test]
fn export_is_complete_and_is_not_relabeled_twice() {
    let rules = "defaults: {write_relabel_configs: [\
        {source_labels: [job], target_label: job, replacement: 'prod/$1'}], ";
    let fixture = Fixture::with_config(&CONFIG.replace("defaults: {", rules));
    let scraper = Scraper { start: MIDNIGHT + 1_000, external_labels: &[] };
    scraper.write(&fixture.varve, 0..50);
    fixture.varve.ship();
    scraper.write(&fixture.varve, 50..100);

    let source = fixture.source.to_string_lossy();
    let export = |scrapes: i64| {
        let end = (MIDNIGHT + scrapes * INTERVAL) / 1000;
        fixture.tools(&["export", &source, &format!("--end={end}")])
    };
    let error = export(51).expect_err("the last scrape is not shipped");
    assert!(error.contains("--bucket-only") && !fixture.source.exists(), "{error}");
    export(50).expect("export the shipped scrapes");

    fixture.wait_for_published("prod/");
    assert!(fixture.refused(&[]).contains("--ignore-tenant-relabeling"));
    fixture.import(&["--ignore-tenant-relabeling"]);
    fixture.assert_scrapes(100, MIDNIGHT + DAY);
}

#[test]
fn limits_of_the_cluster_apply_without_its_configuration_file() {
    let rules = "tenants: {anonymous: {ha_replica_labels: [twin], write_relabel_configs: [\
        {regex: job, action: labeldrop}, {source_labels: [team], regex: b, action: drop}]}}, defaults:";
    let mut fixture = Fixture::with_config(&CONFIG.replace("defaults:", rules));
    let scraper = Scraper { start: MIDNIGHT + 1_000, external_labels: &[("twin", "0")] };
    scraper.write(&fixture.varve, 50..100);
    scraper.write_block(&fixture.source, 0..100);
    Scraper { external_labels: &[("team", "b")], ..scraper }.write_block(&fixture.source, 0..100);
    fixture.wait_for_published("labeldrop");
    fixture.import(&[]);
    fixture.assert_scrapes(100, MIDNIGHT + DAY);

    // The live series now lack a label that no rule removes.
    fixture.varve.kill();
    fixture.varve.set_config(&format!("{CONFIG}compactor: {{max_bucket_size: 1B}}\n"));
    fixture.varve.start();
    fixture.wait_for_published(r#""max_bucket_size":1,"#);
    let source = fixture.source.to_string_lossy();
    let import = ["import", &source, "--select={twin='0'}", "--replica-label=twin", "--reimport"];
    let error = fixture.tools(&import).expect_err("the plan is refused");
    assert!(error.contains("use --config-file") && error.contains("max_bucket_size"), "{error}");
}

#[test]
fn stream_of_the_source_does_not_count_as_another_stream_with_fewer_labels() {
    let fixture = Fixture::new();
    let new =
        Scraper { start: MIDNIGHT + 1_000, external_labels: &[("cluster", "a"), ("zone", "z")] };
    Scraper { external_labels: &[("cluster", "a")], ..new }.write_block(&fixture.source, 0..50);
    new.write_block(&fixture.source, 40..100);
    new.write(&fixture.varve, 90..100);
    fixture.import(&["--select={zone='z'}"]);
    fixture.import(&[]);
}

#[test]
fn unreachable_ingester_refuses_only_the_period_that_it_may_not_have_shipped() {
    let (mut fixture, now) = (Fixture::new(), SystemClock.now_ms());
    let scraper = Scraper { start: now - 600 * INTERVAL, external_labels: &[] };
    scraper.write(&fixture.varve, 580..590);
    scraper.write_block(&fixture.source, 0..590);
    let records = fixture.bucket.join("__varve/cluster");
    wait_for("the ingester records its unshipped samples", Duration::from_secs(30), || {
        let mut names = std::fs::read_dir(&records).ok()?.flatten().map(|entry| entry.file_name());
        names.find(|name| name.to_string_lossy().starts_with("unshipped-"))
    });
    fixture.varve.kill();
    let error = fixture.refused(&[]);
    let end = error.split("--end ").nth(1).and_then(|text| text.split('.').next());
    fixture.import(&["--end", end.expect(&error)]);
    fixture.import(&["--allow-unshipped-duplicates"]);
}

#[test]
fn external_label_that_is_added_or_omitted_after_a_trial_is_refused() {
    let fixture = Fixture::new();
    let scraper = Scraper { start: MIDNIGHT + 1_000, external_labels: &[] };
    scraper.write_block(&fixture.source, 0..100);
    let trial = fixture.import(&["--external-label=cluster=a"]);
    scraper.write_block(&fixture.source, 2000..2100);
    let refuses = |flags: &[&str]| fixture.is_refused(flags, "an earlier import has series");
    assert!(refuses(&[]) && refuses(&["--external-label=region=a"]));
    assert!(refuses(&["--external-label=cluster=a", "--external-label=zone=z"]));
    assert!(!refuses(&["--external-label=cluster=a"]));
    fixture.undo(&trial, &[]).expect("undo");
    assert!(!refuses(&[]));
}

#[test]
fn changed_external_label_is_refused_only_for_the_same_blocks() {
    let fixture = Fixture::new();
    let scraper = Scraper { start: MIDNIGHT + 1_000, external_labels: &[] };
    scraper.write_block(&fixture.source, 0..100);
    fixture.import(&["--external-label=cluster=a"]);
    let refuses = |flag: &str| {
        let flags = ["--external-label=cluster=b", flag];
        fixture.is_refused(&flags, "an earlier import has series")
    };
    let end = format!("--end={}", (MIDNIGHT + 50 * INTERVAL) / 1000);
    let flags = ["--jobs=1", "--external-label=zone=z", "--reimport", &end];
    assert_eq!(flags.map(refuses), [true; 4]);
    fixture.varve.compact(&[("force", "true")]);
    assert_eq!(flags.map(refuses), [true; 4]);

    // Another server has the same series and samples in its own block.
    std::fs::remove_dir_all(&fixture.source).expect("remove the source");
    scraper.write_block(&fixture.source, 0..100);
    assert_eq!(flags.map(refuses), [false; 4]);
}

#[test]
fn changed_external_label_is_not_refused_after_the_deletion_of_its_series() {
    let fixture = Fixture::new();
    let scraper = Scraper { start: MIDNIGHT + 1_000, external_labels: &[] };
    Scraper { external_labels: &[("cluster", "other")], ..scraper }
        .write_block(&fixture.source, 0..9);
    scraper.write_block(&fixture.source, 0..100);
    fixture.import(&["--select={cluster='other'}"]);
    let flags = |label| ["--select={cluster=''}", label];
    fixture.import(&flags("--external-label=cluster=wrong"));
    fixture.varve.compact(&[("force", "true")]);
    let url = fixture.varve.url("/api/v1/admin/tsdb/delete_series");
    assert_eq!(post(&url, &[("match[]", "{cluster='wrong'}")]).status, 204);
    fixture.import(&flags("--external-label=cluster=right"));
}

#[test]
fn label_checks_cover_every_stream_of_earlier_imports_and_merged_blocks() {
    let fixture = Fixture::new();
    for external_labels in [
        &[("cluster", "a"), ("replica", "0")][..],
        &[("cluster", "b")],
        &[("cluster", "b"), ("shard", "1")],
        &[("cluster", "c")],
    ] {
        Scraper { start: MIDNIGHT + 1_000, external_labels }.write_block(&fixture.source, 0..10);
    }
    let trial = fixture.import(&["--select={cluster!='c'}"]);
    fixture.import(&[]);
    let planned = fixture.undo(&trial, &["--dry-run"]).expect("plan the undo");
    assert!(planned.contains("later imports have skipped"), "{planned}");
    for _ in 0..2 {
        let output = fixture.refused(&["--external-label=zone=z"]);
        assert_eq!(output.matches("an earlier import has series").count(), 4, "{output}");
        let merge = ["import", &*fixture.source.to_string_lossy(), "--replica-label=replica"];
        let error = fixture.tools(&merge).expect_err("the trial has kept the label");
        assert!(error.contains("has kept the replica label"), "{error}");
        fixture.varve.compact(&[("force", "true")]);
    }
}

#[test]
fn another_source_with_the_same_labels_and_period_is_refused() {
    let fixture = Fixture::new();
    let write = |day: i64, external_labels: &[(&str, &str)]| {
        // Each server scrapes at its own times.
        let start = MIDNIGHT + day * DAY + 1_000 + external_labels.len() as i64;
        Scraper { start, external_labels }.write_block(&fixture.source, 0..10);
    };
    let refuses = |flags: &[&str]| fixture.is_refused(flags, "from another source");
    write(0, &[("site", "a"), ("prometheus_replica", "0")]);
    write(0, &[("site", "a"), ("prometheus_replica", "1")]);
    write(0, &[("site", "b")]);
    write(1, &[("site", "c")]);
    let merge = "--replica-label=site";
    let first = fixture.import(&["--select={prometheus_replica='0'}", merge]);
    for (selector, is_merged) in
        [("prometheus_replica='1'", false), ("site='b'", true), ("site='c'", false)]
    {
        assert_eq!(refuses(&[&format!("--select={{{selector}}}"), merge]), is_merged, "{selector}");
    }
    assert!(!refuses(&["--select={site='b'}"]));

    // The data directory of another server, or the directory of another tenant, has no labels.
    std::fs::remove_dir_all(&fixture.source).expect("remove the source");
    write(0, &[]);
    fixture.varve.compact(&[("force", "true")]);
    assert!(refuses(&[]) && !refuses(&["--tenant=other"]));
    // The first import has no external labels, so it could be the same server.
    assert!(!refuses(&["--external-label=site=d", "--allow-separate-series"]));
    assert!(!refuses(&["--allow-merged-sources"]));
    // The replica label shows whether the source is the other server of the pair.
    assert!(refuses(&["--external-label=prometheus_replica=0"]));
    assert!(!refuses(&["--external-label=prometheus_replica=1"]));
    // The same server has the same samples, also in other blocks.
    std::fs::remove_dir_all(&fixture.source).expect("remove the source");
    write(0, &[("site", "a"), ("prometheus_replica", "0")]);
    assert!(!refuses(&[merge]));
    std::fs::remove_dir_all(&fixture.source).expect("remove the source");
    write(0, &[]);
    fixture.undo(&first, &[]).expect("undo");
    assert!(!refuses(&[]));
}

#[test]
fn second_replica_is_refused_for_the_expired_windows_that_it_cannot_complete() {
    import_replicas_after_expiry(10_000, 300);
}

/// Each of the two gaps of server A contains one more scrape of server B than server A has missed.
/// Without either outer scrape, a step of 1.5 intervals would remain, which is a gap
/// (docs/design/ha-pairs.md).
#[test]
fn replica_at_half_an_interval_adds_one_sample_per_gap() {
    import_replicas_after_expiry(INTERVAL / 2, 302);
}

/// Imports two servers that scrape `offset` milliseconds apart, first separately and then together.
fn import_replicas_after_expiry(offset: i64, samples: u32) {
    let limits = CONFIG.replace("rollups_after: 1d", "rollups_after: 1d, raw_retention: 30d");
    let fixture = Fixture::with_config(&format!("{NO_RETENTION_DELAY}{limits}"));
    let a = Scraper { start: MIDNIGHT + 1_000, external_labels: &[("prometheus_replica", "a")] };
    let b = Scraper { start: a.start + offset, external_labels: &[("prometheus_replica", "b")] };
    // Server A lacks the middle of hour 1, all of hour 3, and the half of hour 4 that server B has.
    for (scraper, scrapes) in [(a, 0..80), (a, 90..180), (a, 240..270), (b, 0..240), (b, 270..300)]
    {
        scraper.write_block(&fixture.source, scrapes);
    }
    let first = fixture.import(&["--select={prometheus_replica='a'}"]);
    let second = ["--select={prometheus_replica='b'}", "--dry-run"];
    fixture.import(&second);
    fixture.varve.compact(&[("force", "true")]);
    let error = fixture.refused(&second[..1]);
    assert!(error.contains("in 4 partly filled") && error.contains("in one command"), "{error}");
    let output = fixture.import(&[second[0], "--allow-partial-windows"]);
    assert!(output.contains("0 skipped; incomplete"), "{output}");
    fixture.varve.compact(&[("force", "true")]);
    let out = fixture.dir.path().join("out");
    let error =
        fixture.tools(&["export", &out.to_string_lossy()]).expect_err("only rollups remain");
    assert!(error.contains("only rollups") && error.contains("--raw-only"), "{error}");

    // Follow the advice of the refusal.
    let id = output.lines().find_map(|line| line.strip_prefix("import ID: "));
    fixture.undo(&first, &[id.expect("the import prints its ID")]).expect("undo");
    let output = fixture.import(&[]);
    assert!(!output.contains("incomplete"), "{output}");
    fixture.varve.compact(&[("force", "true")]);
    fixture.assert_scrapes(samples, MIDNIGHT + DAY);
    fixture.import(&second);
}

#[test]
fn repeated_import_restores_deleted_samples_only_on_request() {
    let (fixture, end) = (Fixture::new(), MIDNIGHT + DAY);
    let scraper = Scraper { start: MIDNIGHT + 1_000, external_labels: &[] };
    scraper.write_block(&fixture.source, 0..100);
    fixture.import(&[]);
    let until = ((MIDNIGHT + 40 * INTERVAL) / 1000).to_string();
    let url = fixture.varve.url("/api/v1/admin/tsdb/delete_series");
    assert_eq!(post(&url, &[("match[]", "{job='api'}"), ("end", &until)]).status, 204);
    fixture.varve.compact(&[("force", "true")]);

    // The source has compacted its samples into a block with another ID.
    scraper.write_block(&fixture.source, 0..110);
    let output = fixture.import(&[]);
    assert!(output.contains("80 samples were omitted"), "{output}");
    fixture.assert_scrapes(70, end);
    fixture.import(&["--restore-deleted"]);
    fixture.assert_scrapes(110, end);
}

#[test]
fn undo_removes_compacted_blocks_and_rollups_and_allows_a_new_import() {
    let mut fixture = Fixture::new();
    let scraper = Scraper { start: MIDNIGHT + 1_000, external_labels: &[] };
    // The live samples are in another quarter, so that no rollup joins them with the import.
    let end = MIDNIGHT + DAY;
    Scraper { start: MIDNIGHT - 200 * DAY, ..scraper }.write(&fixture.varve, 1..11);
    fixture.varve.ship();
    scraper.write_block(&fixture.source, 0..120);
    scraper.write_block(&fixture.source, 120..240);
    let output = fixture.import(&[]);
    fixture.varve.compact(&[]);
    fixture.varve.rebuild_catalog();

    let planned = fixture.undo(&output, &["--dry-run"]).expect("plan the undo");
    assert!(planned.contains("would remove 3 blocks with 480 raw samples"), "{planned}");
    fixture.assert_scrapes(240, end);
    fixture.undo(&output, &[]).expect("undo");
    assert_eq!(fixture.query("count_over_time(requests_total[3d])", end), [0.0; 0]);
    fixture.assert_scrapes(10, MIDNIGHT - 199 * DAY);
    let error = fixture.undo(&output, &[]).expect_err("the import is gone");
    assert!(error.contains("has no samples of import"), "{error}");

    fixture.import(&[]);
    fixture.varve.rebuild_catalog();
    fixture.assert_scrapes(240, end);
}

#[test]
fn undo_removes_a_rollup_that_also_has_live_samples_of_another_week() {
    let fixture = Fixture::new();
    let week = MIDNIGHT / (7 * DAY) * (7 * DAY);
    let scraper = Scraper { start: week + 1_000, external_labels: &[] };
    Scraper { start: week - DAY + 1_000, ..scraper }.write(&fixture.varve, 0..10);
    fixture.varve.ship();
    scraper.write_block(&fixture.source, 0..20);
    let output = fixture.import(&[]);
    fixture.varve.compact(&[]);
    fixture.undo(&output, &[]).expect("undo");
    for _ in 0..2 {
        assert_eq!(fixture.query("count_over_time(requests_total[3d])", week + DAY), [10.0]);
        fixture.varve.compact(&[]);
    }
}

#[test]
fn undo_keeps_live_samples_and_is_refused_after_a_merge_with_them() {
    let fixture = Fixture::new();
    // A day that has not ended is compacted only on request.
    let now = SystemClock.now_ms();
    let start = (now - 5 * INTERVAL).max(now / DAY * DAY + 1);
    let (scraper, end) = (Scraper { start, external_labels: &[] }, start + DAY);
    scraper.write(&fixture.varve, 0..1);
    fixture.varve.ship();
    scraper.write_block(&fixture.source, 0..5);
    fixture.undo(&fixture.import(&[]), &[]).expect("undo");
    fixture.assert_scrapes(1, end);

    let output = fixture.import(&[]);
    fixture.varve.compact(&[("force", "true")]);
    let error = fixture.undo(&output, &[]).expect_err("the blocks are merged");
    assert!(error.contains("compaction has merged its samples with other data"), "{error}");
    fixture.assert_scrapes(5, end);
}
