//! Tests `varve tools export --format parquet`. `tests/parquet_export.py` reads each export with
//! DuckDB and pyarrow, and compares it with PromQL.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use varve_model::{Counts, DAY_MS, Histogram, Labels, ResetHint, Series, Span, WEEK_MS, stale_nan};
use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency::{PARQUET_READERS, Program};
use varve_testkit::servers;
use varve_tests::files::files;
use varve_tests::http::post;
use varve_tests::process::{Process, wait_for};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;
use varve_wire::prompb;

use crate::BINARY;

const INTERVAL_MS: i64 = 60_000;
const HOUR_MS: i64 = 3_600_000;
/// Number of samples of one [`Fixture::write`], without the stale markers.
const ROWS_PER_WRITE: usize = 4 * 359 - 359 / 7;
const TIMEOUT: Duration = Duration::from_secs(60);

struct Fixture {
    varve: Varve,
    /// Python with the readers. Without it, the content of an export is not compared.
    python: Option<&'static Program>,
    /// Environment variables of the export and of its readers.
    env: Vec<(&'static str, String)>,
    /// A recent midnight in the middle of a completed week. The samples are within three hours of
    /// this time and of the next midnight.
    midnight: i64,
    dir: TempDir,
}

impl Fixture {
    /// Reports a skipped test and returns `None` if the readers are unavailable.
    fn start() -> Option<Self> {
        Some(Self::start_with(Some(PARQUET_READERS.require()?)))
    }

    fn start_with(python: Option<&'static Program>) -> Self {
        let dir = TempDir::new().expect("create a directory");
        let config = serde_json::json!({
            "server": {"admin_api": true},
            "catalog": {"max_staleness": 0},
            "compactor": {"retention_delay": 0},
            "limits": {"file": write_limits(&dir, "")},
        });
        let varve = Varve::new(BINARY, "varve", dir.path()).config(&config.to_string()).started();
        let midnight = (SystemClock.now_ms() / WEEK_MS - 3) * WEEK_MS + 2 * DAY_MS;
        let fixture = Self { varve, python, env: Vec::new(), midnight, dir };
        fixture.write(midnight);
        fixture.write(midnight + DAY_MS);
        fixture
    }

    /// Writes floats, NaNs, stale markers and histograms for the six hours around `center`.
    fn write(&self, center: i64) {
        let mut all = ["gauge", "nan", "stale", "histogram"].map(|id| Series {
            labels: Labels::from_pairs([("__name__", "load"), ("id", id)]).expect("valid labels"),
            ..Series::default()
        });
        for i in 1..360 {
            let time = center - 3 * HOUR_MS + i * INTERVAL_MS;
            let value = (i * 37 % 101) as f64 / 4.0 - 7.0;
            all[0].floats.push(time, value, 0);
            all[1].floats.push(time, if i % 50 == 0 { f64::NAN } else { value }, 0);
            all[2].floats.push(time, if i % 7 == 0 { stale_nan() } else { value }, 0);
            all[3].histograms.push(time, Arc::new(histogram(i as u64)), 0);
        }
        let body = prompb::compress(&prompb::request_v1(&all));
        let response = wait_for("the partitions are available", TIMEOUT, || {
            Some(send(&self.varve.write_url(), "anonymous", body.clone()))
                .filter(|response| response.status != 503)
        });
        assert_eq!(response.status, 204, "{}", response.body);
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(BINARY);
        command.args(["tools", "export", "--format", "parquet"]).args(args.split(' '));
        command.arg("--data-dir").arg(self.varve.data_dir());
        command.current_dir(&self.dir).envs(self.env.clone());
        command
    }

    /// Runs an export and returns its output, as an error if the export fails.
    fn export(&self, args: &str) -> Result<String, String> {
        let output = self.command(args).output().expect("run the export");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn assert_fails(&self, args: &str, message: &str) {
        let error = self.export(args).expect_err(args);
        assert!(error.contains(message), "{args}: {error}");
    }

    /// Asserts that an export has exactly the samples of `selector` in `(start, end]`. Returns the
    /// number of days that an earlier run had exported.
    fn assert_exports(&self, args: &str, selector: &str, start: i64, end: i64) -> usize {
        let printed = self.export(args).expect(args);
        let skipped_days = printed.matches("already exported").count();
        let Some(mut command) = self.python.map(Program::command) else { return skipped_days };
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/parquet_export.py"));
        command.args(args.split(' ').take(1)).arg(self.varve.url("")).arg(selector);
        command.args([start, end].map(|time| time.to_string()));
        let output = command.current_dir(&self.dir).envs(self.env.clone()).output().expect("run");
        assert!(output.status.success(), "{args}: {}", String::from_utf8_lossy(&output.stderr));
        skipped_days
    }

    fn assert_exports_all(&self, args: &str) -> usize {
        self.assert_exports(args, "load", self.midnight - DAY_MS, self.midnight + 2 * DAY_MS)
    }

    fn delete_an_hour(&self) {
        let [start, end] = [1, 2].map(|hours| (self.midnight / 1000 + hours * 3600).to_string());
        let params = [("match[]", "{id='gauge'}"), ("start", &start), ("end", &end)];
        assert_eq!(post(&self.varve.url("/api/v1/admin/tsdb/delete_series"), &params).status, 204);
    }
}

/// Writes the limits file, which the server reloads, and returns its path.
fn write_limits(dir: &TempDir, defaults: &str) -> PathBuf {
    let path = dir.path().join("limits.yaml");
    let limits = format!("defaults: {{out_of_order_window: 1w, {defaults}}}");
    std::fs::write(&path, limits).expect("write the limits");
    path
}

fn histogram(n: u64) -> Histogram {
    Histogram {
        schema: 2,
        zero_threshold: 0.9,
        sum: n as f64 * 1.5,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: 0, length: 2 }],
        negative_spans: vec![Span { offset: 3, length: 2 }],
        custom_bounds: Vec::new(),
        counts: Counts::Int {
            count: 3 * n + 6,
            zero: 1,
            positive: vec![n, 2 * n],
            negative: vec![2, 3],
        },
    }
}

#[test]
fn export_equals_promql_across_heads_and_overlapping_blocks() {
    let Some(f) = Fixture::start() else { return };
    f.varve.ship();
    f.varve.compact(&[]);
    // These writes repeat shipped samples and add late samples.
    f.write(f.midnight + HOUR_MS);
    f.varve.ship();
    f.delete_an_hour();
    f.write(f.midnight + DAY_MS + HOUR_MS);
    f.assert_exports_all("all");

    let (start, end, selector) = (f.midnight - HOUR_MS, f.midnight + DAY_MS, "load{id!='nan'}");
    let subset = format!("--match {selector} --start {} --end {}", start / 1000, end / 1000);
    f.assert_exports(&format!("raw {subset}"), selector, start - 1, end - 1);
    f.assert_exports(&format!("windows {subset} --resolution 5m"), selector, start, end);
}

#[test]
fn export_reads_rollups_or_reports_expired_days() {
    let Some(f) = Fixture::start() else { return };
    f.varve.ship();
    f.export("early").expect("export raw samples");
    // Raw samples are removed one day after their retention. Only the first day expires.
    let hours = (SystemClock.now_ms() - f.midnight) / HOUR_MS - 36;
    write_limits(&f.dir, &format!("raw_retention: {hours}h, rollups_5m_min_samples: 0"));
    let error = wait_for("raw samples expire", TIMEOUT, || {
        f.varve.compact(&[]);
        let _ = std::fs::remove_dir_all(f.dir.path().join("raw"));
        f.export("raw").err()
    });
    assert!(error.contains("use --resolution 1h") && error.contains("on 1 of 3 days"), "{error}");
    assert_eq!(f.assert_exports_all("early"), 3);
    // The remaining days are complete, including the expired sample at midnight.
    let early = f.export("early").expect("list the days").replace(", already exported", "");
    assert!(early.lines().skip(2).take(2).all(|day| error.contains(day)), "{early}{error}");
    f.assert_exports_all("hours --resolution 1h");
    f.assert_exports_all("minutes --resolution 5m");
}

#[test]
fn repeated_export_adds_late_samples_and_keeps_removed_samples() {
    let f = Fixture::start_with(None);
    let assert_rows = |writes: usize| {
        let output = f.export("out").expect("export");
        let total = format!("rows in the export: {}\n", writes * ROWS_PER_WRITE);
        assert!(output.contains(&total), "{output}");
        output
    };
    f.varve.ship();
    assert_rows(2);
    // The day gains more samples than it loses.
    f.delete_an_hour();
    f.write(f.midnight + 6 * HOUR_MS);
    let output = assert_rows(3);
    assert!(output.contains("including 61 archived rows"), "{output}");

    let url = f.varve.url("/api/v1/admin/tsdb/delete_series");
    assert_eq!(post(&url, &[("match[]", "load")]).status, 204);
    f.varve.compact(&[("force", "true")]);
    assert_rows(3);

    let mut archived = files(&f.dir.path().join("out"));
    archived.retain(|path| path.ends_with("data.parquet"));
    archived.iter().for_each(|path| std::fs::write(path, "damaged").expect("damage the file"));
    f.assert_fails("out", "data.parquet: failed to read the archived file");
}

#[test]
fn archive_keeps_samples_that_a_retention_rule_or_the_raw_retention_has_removed() {
    let f = Fixture::start_with(None);
    let total = |rows: usize| format!("rows in the export: {rows}\n");
    let compact_until_new_export_prints = |text: &str| {
        wait_for(text, TIMEOUT, || {
            f.varve.compact(&[]);
            let _ = std::fs::remove_dir_all(f.dir.path().join("new"));
            f.export("new").unwrap_or_else(|error| error).contains(text).then_some(())
        });
    };
    f.varve.ship();
    f.export("archive").expect("export");
    // Late samples make the next run export their day again.
    f.write(f.midnight + 6 * HOUR_MS);
    f.varve.ship();

    write_limits(&f.dir, r#"retention_rules: [{series: '{id="gauge"}', keep: 7d}]"#);
    let rows_without_gauge = ROWS_PER_WRITE - 359;
    compact_until_new_export_prints(&total(3 * rows_without_gauge));
    let expected = total(2 * ROWS_PER_WRITE + rows_without_gauge);
    let output = f.export("archive").expect("export after the retention rule");
    assert!(output.contains(&expected), "{output}");

    write_limits(&f.dir, "raw_retention: 15d");
    compact_until_new_export_prints("only rollups remain");
    let output = f.export("archive").expect("export after the raw retention");
    assert!(output.contains(&expected), "{output}");
}

#[test]
fn export_reads_the_partitions_of_a_split_that_happens_while_it_runs() {
    let f = Fixture::start_with(None);
    let failpoints = f.dir.path().join("export.failpoints");
    let set_failpoint = |action: &str| {
        let text = format!("export.before-publish={action}");
        std::fs::write(&failpoints, text).expect("write the failpoints");
    };
    set_failpoint("pause");
    let mut command = f.command("out");
    command.env("VARVE_FAILPOINTS", &failpoints);
    let mut export = Process::start("export", f.dir.path(), &mut command);
    wait_for("the first day is staged", TIMEOUT, || {
        export.assert_running();
        files(&f.dir.path().join("out")).iter().any(|path| path.ends_with("data.tmp")).then_some(())
    });

    write_limits(&f.dir, "partitions: 8, max_label_value_length: 20");
    wait_for("the limits are reloaded", TIMEOUT, || {
        let probe = series(&[("__name__", "name_that_exceeds_the_limit")], &[(f.midnight, 1.0)]);
        (send(&f.varve.write_url(), "probe", body(vec![probe])).status == 400).then_some(())
    });
    f.write(f.midnight + DAY_MS + 6 * HOUR_MS);
    set_failpoint("off");
    let status = wait_for("the export exits", TIMEOUT, || export.status());
    let (output, rows) = (export.output(), 3 * ROWS_PER_WRITE);
    assert!(status.success() && output.contains(&format!("in the export: {rows}\n")), "{output}");
}

#[test]
fn export_has_each_series_of_overlapping_selectors_once() {
    let f = Fixture::start_with(None);
    f.varve.ship();
    f.write(f.midnight + 6 * HOUR_MS);
    let [a, b] = ["--match {id=~'gauge|nan'}", "--match {id=~'nan|histogram'}"];
    for selectors in [format!("{a} {b}"), format!("{b} {a}")] {
        let output = f.export(&format!("out {selectors}")).expect("export");
        assert!(output.contains(&format!("rows in the export: {}\n", 3 * 3 * 359)), "{output}");
    }
    f.assert_fails(&format!("out {a}"), "an export whose match");

    f.varve.ship();
    let mut command = crate::tools(f.dir.path());
    command.args(format!("export blocks {a} {b}").split(' ')).arg("--data-dir");
    let output = command.arg(f.varve.data_dir()).output().expect("run the export");
    let expected = format!("{} samples exported", 3 * 3 * 359);
    assert!(String::from_utf8_lossy(&output.stdout).contains(&expected), "{output:?}");
}

#[test]
fn killed_export_resumes_and_rejects_other_arguments() {
    let mut f = Fixture::start_with(PARQUET_READERS.optional());
    f.varve.ship();
    let mut command = f.command("out");
    command.env("VARVE_FAILPOINTS", "export.before-publish=1*off->pause");
    let mut export = Process::start("export", f.dir.path(), &mut command);
    let count_files = |extension: &str| {
        let all = files(&f.dir.path().join("out"));
        all.iter().filter(|path| path.extension().is_some_and(|found| found == extension)).count()
    };
    wait_for("the second day is staged", TIMEOUT, || {
        export.assert_running();
        (export.output().contains("[1/3]") && count_files("tmp") == 1).then_some(())
    });
    export.kill();
    assert_eq!(count_files("parquet"), 1);
    f.assert_fails("out --resolution 1h", r#"resolution is "raw" instead of "1h""#);
    f.assert_fails("out --match load", "an export whose match");
    assert_eq!(f.assert_exports_all("out"), 1);
    assert_eq!((count_files("parquet"), count_files("tmp")), (3, 0));
    let resumed = f.export("out").expect("list the days");
    assert!(
        resumed.contains(&format!("rows in the export: {}\n", 2 * ROWS_PER_WRITE)),
        "{resumed}"
    );

    f.write(f.midnight + DAY_MS + 6 * HOUR_MS);
    assert_eq!(f.assert_exports_all("out"), 2);

    f.assert_fails("other --resolution 1h --start 1800000060", "--start must be a multiple");
    f.assert_fails("other --block-duration 2h", "requires --format tsdb");
    f.assert_fails("other --end 2026-01-32", "invalid --end");
    f.assert_fails("s3:/lake", "two slashes");
    f.assert_fails("memory://lake", "would be discarded");
    f.assert_fails(
        &format!("{}/bucket/lake", f.varve.data_dir().display()),
        "inside Varve's bucket",
    );
    f.assert_fails("other --tenant unknown", "check --tenant");
    f.varve.ship();
    f.varve.kill();
    f.assert_fails("offline", "--bucket-only");
    let offline = f.export("offline --bucket-only").expect("export without a server");
    assert!(
        offline.contains(&format!("rows in the export: {}\n", 3 * ROWS_PER_WRITE)),
        "{offline}"
    );
}

#[test]
fn export_to_s3_resumes_and_equals_promql() {
    let Some((s3, mut f)) = servers::moto("lake").zip(Fixture::start()) else { return };
    let s3 = s3.expect("start moto");
    f.env = vec![
        ("AWS_ENDPOINT_URL", s3.url()),
        ("AWS_ALLOW_HTTP", "true".to_owned()),
        ("AWS_REGION", "us-east-1".to_owned()),
        ("AWS_ACCESS_KEY_ID", "test".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "test".to_owned()),
    ];
    f.varve.ship();
    let mut command = f.command("s3://lake/metrics");
    command.env("VARVE_FAILPOINTS", "export.before-publish=2*off->panic");
    assert!(!command.output().expect("run the export").status.success());
    assert_eq!(f.assert_exports_all("s3://lake/metrics"), 2);
    f.assert_fails("s3://lake/metrics --resolution 5m", "an export whose resolution");
}
