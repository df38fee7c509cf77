//! Tests that query results do not depend on the block layout.
//!
//! [`Layout::store`] makes the real binary produce each layout from the same write requests.

mod differential;
mod lifecycle;
mod rollup_fuzzer;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use varve_model::{DAY_MS, WINDOW_MS};
use varve_runtime::{Clock, SystemClock};
use varve_tests::differ::servers::{FEATURES, Server};
use varve_tests::http::get;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use self::BlockKind::{Day, FiveMinutes, Hour, Shipped, Week};
use crate::BINARY;

const HOUR_MS: i64 = 3_600_000;

/// A way to store samples in blocks.
#[derive(Clone, Copy, Debug)]
struct Layout {
    name: &'static str,
    /// Whether the shipped blocks are compacted.
    compacted: bool,
    /// Whether raw days are merged into weeks.
    weeks: bool,
    /// The tenant's limits, as entries of a YAML map.
    limits: &'static str,
    /// Whether some samples arrive after compaction. A part of them stays in the head.
    late_samples: bool,
    /// Every block whose index is a multiple of this number loses its filter, like a block with too
    /// many label names.
    unfiltered: Option<usize>,
    /// Whether the older raw samples expire.
    raw_expiry: bool,
    /// The value of `querier.sharding`.
    sharding: &'static str,
    /// The kinds of blocks that the layout must contain.
    kinds: &'static [BlockKind],
}

const DEFAULT: Layout = Layout {
    name: "default",
    compacted: true,
    weeks: true,
    // Random series are too short and too sparse to get rollups by default.
    limits: "rollups_5m_min_samples: 0",
    late_samples: false,
    unfiltered: None,
    raw_expiry: false,
    sharding: "{}",
    kinds: &[Week, Hour],
};

const NO_ROLLUPS: &str = "rollups_1h_after: 0";
const ALL_ROLLUPS: &str = "rollups_after: 1d, rollups_5m_min_samples: 0";

const LAYOUTS: [Layout; 7] = [
    DEFAULT,
    Layout { name: "two-hour blocks", compacted: false, kinds: &[Shipped], ..DEFAULT },
    Layout {
        name: "days without filters",
        weeks: false,
        limits: NO_ROLLUPS,
        unfiltered: Some(1),
        kinds: &[Day],
        ..DEFAULT
    },
    Layout { name: "weeks without rollups", limits: NO_ROLLUPS, kinds: &[Week], ..DEFAULT },
    Layout {
        name: "days with all rollups",
        weeks: false,
        limits: ALL_ROLLUPS,
        kinds: &[Day, FiveMinutes],
        ..DEFAULT
    },
    Layout {
        name: "weeks with late samples and some filters",
        limits: ALL_ROLLUPS,
        late_samples: true,
        unfiltered: Some(2),
        kinds: &[Week, Shipped, FiveMinutes],
        ..DEFAULT
    },
    Layout {
        name: "expired raw samples",
        raw_expiry: true,
        kinds: &[Hour, FiveMinutes],
        ..DEFAULT
    },
];

/// The samples to store. Days are counted from the Unix epoch.
struct History<'a> {
    /// At least four remote write 2.0 requests. Two of them are late in some layouts.
    requests: &'a [Vec<u8>],
    /// The days that get one sample of another series, so that there are several days to merge.
    /// The last day must have no other samples.
    days: Range<i64>,
    /// The first day that keeps its raw samples if older ones expire.
    first_raw_day: i64,
}

impl Layout {
    /// Starts a server in `dir` that stores `history` in this layout.
    fn store(&self, dir: &Path, history: &History<'_>) -> Varve {
        let config = |weeks: bool, limits: &str| {
            format!(
                "ingester: {{shipped_retention: 0}}\ncatalog: {{max_staleness: 0}}\n\
                 querier: {{max_concurrent: 100, features: {FEATURES}, sharding: {}}}\n\
                 compactor: {{merge_weeks_after: {}, retention_delay: 0}}\n\
                 limits: {{inline: {{defaults: {{out_of_order_window: 60d, {limits}}}}}}}\n",
                self.sharding,
                if weeks { "1d" } else { "0" }
            )
        };
        let mut varve =
            Varve::new(BINARY, "varve", dir).config(&config(false, self.limits)).started();
        let server = Server { url: varve.url(""), write_path: "/api/v1/write".to_owned() };
        let write =
            |i: usize| server.write(&history.requests[i..=i]).unwrap_or_else(|e| panic!("{e}"));
        let count = history.requests.len();
        let late = self.late_samples.then_some([count / 4, count * 3 / 4]);
        (0..count).filter(|i| !late.is_some_and(|late| late.contains(i))).for_each(write);
        // As in a running cluster, days are shipped and rolled up at different catalog versions, and
        // weeks are merged afterward.
        let Range { start, end } = history.days;
        for days in [start..end - 1, end - 1..end] {
            let noons: Vec<_> = days.map(|day| (day * DAY_MS + 12 * HOUR_MS, 1.0)).collect();
            let filler = body(vec![series(&[("__name__", "filler")], &noons)]);
            assert_eq!(send(&varve.write_url(), "anonymous", filler).status, 204);
            varve.ship();
            if self.compacted {
                compact_fully(&varve);
            }
        }
        if self.compacted && self.weeks {
            varve.terminate();
            varve = varve.config(&config(true, self.limits)).started();
            compact_fully(&varve);
        }
        if self.compacted && self.limits != NO_ROLLUPS {
            wait_for_rollups(&varve, "filler", &history.days);
        }
        if let Some([_, shipped]) = late {
            write(shipped);
            varve.ship();
        }
        if let Some(interval) = self.unfiltered {
            blocks(&varve, &local_bucket(&varve))
                .iter()
                .step_by(interval)
                .for_each(Block::remove_filter);
            varve.rebuild_catalog();
        }
        if let Some([unshipped, _]) = late {
            write(unshipped);
        }
        if self.raw_expiry {
            varve.terminate();
            varve =
                varve.config(&config(self.weeks, &raw_retention(history.first_raw_day))).started();
            compact_fully(&varve);
            assert_raw_expired(&blocks(&varve, &local_bucket(&varve)), history.first_raw_day);
        }
        assert_kinds(&blocks(&varve, &local_bucket(&varve)), self.kinds);
        varve
    }
}

/// Returns the limit with which the raw blocks before `first_raw_day` are removed.
fn raw_retention(first_raw_day: i64) -> String {
    // Raw blocks are removed one day after the retention period.
    let days = SystemClock.now_ms() / DAY_MS - first_raw_day - 1;
    format!("raw_retention: {days}d, rollups_5m_min_samples: 0")
}

/// Runs the compactor until it has no more work.
fn compact_fully(varve: &Varve) {
    let has_changes =
        |report: &Value| ["created", "expired"].iter().any(|key| !report[key][0].is_null());
    let finished = (0..10).any(|_| !varve.compact(&[]).iter().any(has_changes));
    assert!(finished, "the compactor still has work after ten runs");
}

/// Waits until an aligned query for `metric` over `days` reads only one-hour rollups.
fn wait_for_rollups(varve: &Varve, metric: &str, days: &Range<i64>) {
    let query = format!("count_over_time({metric}[{}d])", days.end - days.start);
    let time = (days.end * DAY_MS / 1000).to_string();
    wait_for("queries read only rollups", Duration::from_secs(60), || {
        let response = get(&varve.url("/api/v1/query"), &[("query", &query), ("time", &time)]);
        response.headers["x-varve-coverage"].contains("\"resolutions\":[\"1h\"]").then_some(())
    });
}

/// The period of a raw block, or the contents of a rollup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlockKind {
    Shipped,
    Day,
    Week,
    FiveMinutes,
    Hour,
}

/// A block's `block.json` and its path.
struct Block {
    path: PathBuf,
    meta: Value,
}

impl Block {
    fn range(&self) -> Range<i64> {
        let time = |key: &str| self.meta["range"][key].as_i64().expect("the block has a range");
        time("start")..time("end")
    }

    fn kind(&self) -> BlockKind {
        let length = self.range().end - self.range().start;
        match self.meta["resolution"].as_i64().expect("the block has a resolution") {
            0 if self.meta["level"] == 0 && length <= WINDOW_MS => Shipped,
            0 if length <= DAY_MS => Day,
            0 => Week,
            HOUR_MS => Hour,
            _ => FiveMinutes,
        }
    }

    /// Removes the filter from `block.json`. The change takes effect when the catalog is rebuilt.
    fn remove_filter(&self) {
        let mut meta = self.meta.clone();
        let filter = meta.as_object_mut().and_then(|fields| fields.remove("filter"));
        assert!(filter.is_some(), "{} has no filter", self.path.display());
        std::fs::write(&self.path, meta.to_string()).expect("write block.json");
    }
}

fn local_bucket(varve: &Varve) -> PathBuf {
    varve.data_dir().join("bucket")
}

/// Returns the blocks in the catalog of a server whose bucket is the directory `bucket`.
fn blocks(varve: &Varve, bucket: &Path) -> Vec<Block> {
    let list = get(&varve.url("/api/v1/status/tsdb/blocks"), &[]).json();
    let read = |block: &Value| {
        let id = block["ulid"].as_str().expect("the block has an ID");
        let path = bucket.join("anonymous/blocks").join(id).join("block.json");
        let json = std::fs::read(&path).expect("read block.json");
        Block { path, meta: serde_json::from_slice(&json).expect("parse block.json") }
    };
    list["data"]["blocks"].as_array().expect("blocks is an array").iter().map(read).collect()
}

#[track_caller]
fn assert_kinds(blocks: &[Block], expected: &[BlockKind]) {
    let kinds: Vec<BlockKind> = blocks.iter().map(Block::kind).collect();
    assert!(expected.iter().all(|kind| kinds.contains(kind)), "expected {expected:?} in {kinds:?}");
}

#[track_caller]
fn assert_raw_expired(blocks: &[Block], first_raw_day: i64) {
    let raw = blocks.iter().filter(|block| block.meta["resolution"] == 0);
    let first = raw.map(|block| block.range().start.div_euclid(DAY_MS)).min();
    assert_eq!(first, Some(first_raw_day), "first day with raw blocks");
}
