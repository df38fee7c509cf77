//! Rollups in the bucket of a running server: answers stay what they were, also for
//! late samples, and series do not go with their raw samples.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use varve_model::WINDOW_MS;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{get, post};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const MINUTE: i64 = 60_000;
const HOURS: i64 = 6;
/// The beginning of two hours.
const T0: i64 = 1_700_000_000_000 / WINDOW_MS * WINDOW_MS;
const END: i64 = T0 + HOURS * 60 * MINUTE;
/// Limits by which each day that is over gets rollups of both resolutions.
const ROLLED_UP: &str = "rollups_after: 1d, rollups_5m_min_samples: 0";

/// Questions, with the resolutions that answer them at the end.
const QUESTIONS: [(&str, &str); 6] = [
    ("count_over_time(load_total[4h])", "1h"),
    ("increase(load_total[3h])", "1h"),
    ("sum by (i) (load_total)", "1h"),
    ("sum_over_time(load_total[10m])", "5m"),
    ("increase(load_total[303m])", "raw,1h"),
    ("quantile_over_time(0.5, load_total[4h])", "raw"),
];

/// A sample a minute; a counter that is reset now and then.
fn samples(i: i64) -> Vec<(i64, f64)> {
    let value = |minute: i64| (minute * (i + 2) % 130) as f64;
    (1..=HOURS * 60).map(|minute| (T0 + minute * MINUTE, value(minute))).collect()
}

struct World {
    varve: Varve,
    limits: PathBuf,
}

impl World {
    /// A server whose tenants have these limits, until they get others.
    fn new(dir: &Path, defaults: &str) -> Self {
        let limits = dir.join("limits.yaml");
        let config = format!(
            "server: {{admin_api: true}}\ningester: {{hold: 0}}\ncatalog: {{fresh_ms: 0}}\n\
             limits: {{file: '{}'}}\n",
            limits.display()
        );
        let mut world = Self { varve: Varve::new(BINARY, "varve", dir).config(&config), limits };
        world.set_limits(defaults);
        world.varve.start();
        world
    }

    /// Compacts until no raw samples of the last weeks answer.
    fn expire_raw(&self, time: i64) {
        self.set_limits("raw_retention: 30d");
        wait_for("raw samples expire", Duration::from_secs(60), || {
            self.varve.compact(&[]);
            let read = self.ask("quantile_over_time(0.5, load_total[4w])", time).2;
            (!read.contains("raw")).then_some(())
        });
    }

    /// Runs a tool between a folder and the bucket; returns what it prints.
    fn tool(&self, tool: &str, folder: &Path) -> String {
        let config = self.limits.with_file_name("tool.yaml");
        let limits = format!("limits: {{file: '{}'}}", self.limits.display());
        std::fs::write(&config, limits).expect("write the configuration");
        let mut command = Command::new(BINARY);
        command.args(["tools", tool]).arg(folder).arg("--config-file").arg(config);
        let output = command.arg("--data-dir").arg(self.varve.data_dir()).output().expect("run");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// How many blocks the catalog lists.
    fn blocks(&self) -> i64 {
        let list = get(&self.varve.url("/api/v1/status/tsdb/blocks"), &[]).json();
        list["data"]["blocks"].as_array().expect("a list of blocks").len() as i64
    }

    fn write(&self, i: i64, samples: &[(i64, f64)]) {
        let request =
            body(vec![series(&[("__name__", "load_total"), ("i", &i.to_string())], samples)]);
        let answer = send(&self.varve.write_url(), "anonymous", request);
        assert_eq!(answer.status / 100, 2, "{}", answer.body);
    }

    /// The answer at a time, what is said beside it, and what was read.
    fn ask(&self, text: &str, time: i64) -> (Value, Value, String) {
        let time = format!("{}", time as f64 / 1000.0);
        let answer = get(&self.varve.url("/api/v1/query"), &[("query", text), ("time", &time)]);
        let json = answer.json();
        assert_eq!(json["status"], "success", "{text}: {}", answer.body);
        let coverage: Value =
            serde_json::from_str(&answer.headers["x-varve-coverage"]).expect("coverage is JSON");
        let read = coverage["resolutions"].as_array().expect("a list of resolutions").iter();
        let read: Vec<&str> = read.filter_map(Value::as_str).collect();
        (json["data"]["result"].clone(), json["infos"].clone(), read.join(","))
    }

    fn answers(&self, time: i64) -> Vec<Value> {
        QUESTIONS.iter().map(|(text, _)| self.ask(text, time).0).collect()
    }

    fn set_limits(&self, defaults: &str) {
        std::fs::write(&self.limits, format!("defaults: {{{defaults}}}\n")).expect("write limits");
    }
}

#[test]
fn rollups_answer_as_raw_samples_do() {
    let dir = tempfile::tempdir().expect("make a folder");
    let world = World::new(dir.path(), ROLLED_UP);
    (0..2).for_each(|i| world.write(i, &samples(i)));
    assert!(!world.varve.ship().is_empty());
    let off_grid = END - 7 * MINUTE - 1234;
    let before = (world.answers(END), world.answers(off_grid));
    assert!(!world.varve.compact(&[]).is_empty());
    for (text, resolutions) in QUESTIONS {
        assert_eq!(world.ask(text, END).2, resolutions, "{text}");
    }
    assert_eq!((world.answers(END), world.answers(off_grid)), before);

    // What a panel asks that shows a rate through Grafana's data sources.
    for (interval, resolution) in [("5m", "5m"), ("1h", "1h")] {
        let sources = include_str!("../../charts/varve/datasources.yaml");
        assert!(sources.contains(&format!("timeInterval: {interval}}}")));
        let range = if interval == "5m" { "20m" } else { "4h" };
        let query = format!("increase(load_total[{range}])");
        let (start, end) = ((T0 / 1000).to_string(), (END / 1000).to_string());
        let params = [("query", &*query), ("start", &start), ("end", &end), ("step", interval)];
        let answer = get(&world.varve.url("/prometheus/api/v1/query_range"), &params);
        let read = format!("\"resolutions\":[\"{resolution}\"]");
        let coverage = &answer.headers["x-varve-coverage"];
        assert!(coverage.contains(&read), "{query}: {coverage}");
    }

    // A late sample is seen at once, before and after it has shipped.
    world.write(1, &[(END - 30_000, 5.0)]);
    for _ in 0..2 {
        let counts = world.ask("count_over_time(load_total[4h])", END).0;
        assert_eq!(
            (&counts[0]["value"][1], &counts[1]["value"][1]),
            (&"240".into(), &"241".into())
        );
        world.varve.ship();
    }

    // Once raw samples have expired, rollups answer alone, late samples included.
    let before = world.answers(END);
    world.expire_raw(END);
    for ((text, resolutions), before) in QUESTIONS.into_iter().zip(before) {
        let (answer, infos, read) = world.ask(text, END);
        assert!(!read.contains("raw"), "{text}: {read}");
        if resolutions.contains("raw") {
            assert!(infos.to_string().contains("approximately"), "{text}: {infos}");
            assert_eq!(answer.as_array().map(Vec::len), Some(2), "{text}");
        } else {
            assert_eq!((answer, infos), (before, Value::Null), "{text}");
        }
    }
    let list = |path: &str| {
        let range = [("start", T0 / 1000), ("end", END / 1000)].map(|(k, v)| (k, v.to_string()));
        let range = [(range[0].0, &*range[0].1), (range[1].0, &*range[1].1)];
        let params = [range[0], range[1], ("match[]", "load_total")];
        get(&world.varve.url(path), &params).json()["data"].clone()
    };
    assert_eq!(list("/api/v1/label/i/values"), serde_json::json!(["0", "1"]));
    assert_eq!(list("/api/v1/series").as_array().map(Vec::len), Some(2));
}

const DAY: i64 = 24 * 60 * MINUTE;
/// 13 weeks that begin where those of the epoch do.
const QUARTER: i64 = 91 * DAY;
const QUARTER_START: i64 = T0 / QUARTER * QUARTER;
const WEEKS: i64 = 4;
const WEEKS_END: i64 = QUARTER_START + WEEKS * 7 * DAY;

/// Questions over weeks that rollups answer.
const OVER_WEEKS: [&str; 4] = [
    "count_over_time(load_total[28d])",
    "increase(load_total[1w])",
    "max_over_time(load_total[9d] offset 1w)",
    "sum by (i) (sum_over_time(load_total[1d] offset 25d))",
];

/// A sample every ten minutes in the last two hours of some days.
fn evenings(days: std::ops::Range<i64>) -> Vec<(i64, f64)> {
    let evening =
        |day: i64| (1..=12).map(move |i| QUARTER_START + (day + 1) * DAY - (12 - i) * 10 * MINUTE);
    days.flat_map(evening).map(|t| (t, (t / MINUTE % 1009) as f64)).collect()
}

/// Days are joined to weeks and to 13 weeks, divided for late samples, and joined
/// again. No answer changes by that, nor when raw samples expire or the catalog is
/// made anew.
#[test]
fn weeks_of_rollups_are_joined() {
    let dir = tempfile::tempdir().expect("make a folder");
    let mut world = World::new(dir.path(), ROLLED_UP);
    (0..2).for_each(|i| world.write(i, &evenings(0..WEEKS * 7)));
    world.varve.ship();
    let answers = |world: &World| OVER_WEEKS.map(|text| world.ask(text, WEEKS_END).0);
    // There is a block of 13 weeks, one of each week, and a raw one of each day that has any.
    let joined = |world: &World, raw: i64| assert_eq!(world.blocks(), 1 + WEEKS + raw);
    let before = answers(&world);
    world.varve.compact(&[]);
    joined(&world, WEEKS * 7);
    assert_eq!(answers(&world), before);
    assert_eq!(world.ask(OVER_WEEKS[0], WEEKS_END).2, "1h");

    // Late samples are seen at once, and are in the rollups in the end.
    for (i, day) in [(2, 3), (3, 17)] {
        world.write(i, &evenings(day..day + 1));
        world.varve.ship();
        let before = answers(&world);
        assert_eq!(before[0].as_array().map(Vec::len), Some(i as usize + 1));
        world.varve.compact(&[("force", "true")]);
        joined(&world, WEEKS * 7);
        assert_eq!(answers(&world), before);
    }
    let before = answers(&world);
    world.expire_raw(WEEKS_END);
    world.varve.compact(&[]);
    joined(&world, 0);
    assert_eq!(answers(&world), before);

    world.varve.rebuild_catalog();
    joined(&world, 0);
    assert_eq!(answers(&world), before);
}

/// The history of one more cluster comes when raw samples of its time have expired. It has a
/// series of its own, and more days of one that is there.
#[test]
fn history_that_comes_after_expiry_becomes_rollups() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("make a folder"));
    let mut world = World::new(dirs[0].path(), ROLLED_UP);
    let whole = World::new(dirs[1].path(), "");
    (0..3).for_each(|i| whole.write(i, &evenings(0..WEEKS * 7)));
    whole.varve.ship();
    world.write(0, &evenings(0..WEEKS * 7));
    world.write(1, &evenings(5..17));
    world.varve.ship();
    world.varve.compact(&[]);
    world.expire_raw(WEEKS_END);
    whole.tool("export", dirs[2].path());
    let said = world.tool("import", dirs[2].path());
    assert!(said.contains("blocks are older, and will be kept as rollups only"), "{said}");

    let answers = |world: &World| OVER_WEEKS.map(|text| world.ask(text, WEEKS_END).0);
    assert_eq!(answers(&world), answers(&whole));
    world.varve.compact(&[]);
    for _ in 0..2 {
        assert_eq!((world.blocks(), answers(&world)), (1 + WEEKS, answers(&whole)));
        let text = "sum_over_time(load_total[35m] offset 1d)";
        assert_eq!(world.ask(text, WEEKS_END).0, whole.ask(text, WEEKS_END).0);
        world.varve.rebuild_catalog();
    }
}

/// A deletion takes a part of a window, and has not been erased when rollups are due to be joined.
#[test]
fn rollups_that_are_joined_lose_no_more_than_is_deleted() {
    let dir = tempfile::tempdir().expect("make a folder");
    let three_days = (SystemClock.now_ms() - QUARTER_START) / DAY - 3;
    let world = World::new(dir.path(), &format!("rollups_after: {three_days}d"));
    world.write(0, &evenings(0..7));
    world.varve.ship();
    world.varve.compact(&[]);
    let time = ((QUARTER_START + DAY - 10 * MINUTE) / 1000).to_string();
    let one = [("match[]", "load_total"), ("start", &time), ("end", &time)];
    assert_eq!(post(&world.varve.url("/api/v1/admin/tsdb/delete_series"), &one).status, 204);

    let count = || world.ask(OVER_WEEKS[0], WEEKS_END).0[0]["value"][1].clone();
    let before = world.blocks();
    world.set_limits("rollups_after: 1d");
    wait_for("the other days are rolled up", Duration::from_secs(60), || {
        world.varve.compact(&[]);
        (world.blocks() != before).then_some(())
    });
    assert_eq!(count(), "83");
    assert_eq!(post(&world.varve.url("/api/v1/admin/tsdb/clean_tombstones"), &[]).status, 204);
    assert_eq!((count(), world.blocks()), ("83".into(), 7 + 1));
}
