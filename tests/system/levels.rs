//! Blocks of two hours are compacted into days: by several processes at once, one
//! of which is killed, and around a block that cannot be read. Answers stay.

use std::fs;
use std::path::PathBuf;
use std::thread;

use serde_json::Value;
use varve_tests::http::{Response, get};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// Midnight.
const T0: i64 = 1_699_920_000_000;
const DAY: i64 = 86_400_000;
const DAYS: i64 = 3;
/// Between samples.
const STEP: i64 = 600_000;

/// A process with three days of samples in its bucket, two hours a block.
fn shipped(dir: &std::path::Path, config: &str) -> Varve {
    let config = format!("ingester: {{hold: 0}}\ncatalog: {{fresh_ms: 0}}\n{config}");
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    for day in 0..DAYS {
        // Left-open, as days are.
        let times = (1..=DAY / STEP).map(|i| T0 + day * DAY + i * STEP);
        let points: Vec<(i64, f64)> = times.map(|t| (t, (t / STEP % 77) as f64)).collect();
        let all = ["a", "b", "c"].map(|id| series(&[("__name__", "load"), ("id", id)], &points));
        assert_eq!(send(&varve.write_url(), "anonymous", body(all.into())).status / 100, 2);
    }
    assert_eq!(varve.ship().len() as i64, 12 * DAYS);
    varve
}

/// What three questions over all time are answered.
fn answers(varve: &Varve) -> Vec<Value> {
    let (start, end) = ((T0 / 1000).to_string(), ((T0 + DAYS * DAY) / 1000).to_string());
    let ask = |query: &str| {
        let params = [("query", query), ("start", &start), ("end", &end), ("step", "1800")];
        let answer = get(&varve.url("/api/v1/query_range"), &params);
        assert_eq!(answer.status, 200, "{query}: {}", answer.body);
        answer.json()
    };
    vec![ask("load"), ask("sum(rate(load[2h]))"), ask("count_over_time(load[3d])")]
}

fn blocks(varve: &Varve) -> Vec<Value> {
    let answer = get(&varve.url("/api/v1/status/tsdb/blocks"), &[]).json();
    answer["data"]["blocks"].as_array().expect("a list of blocks").clone()
}

#[test]
fn days_are_compacted_and_answer_as_before() {
    let dir = tempfile::tempdir().expect("make a folder");
    let mut varve = shipped(dir.path(), "");
    let before = answers(&varve);
    let bucket = varve.data_dir().join("bucket");
    let compactor = |name: &str| {
        Varve::new(BINARY, name, dir.path()).roles("compactor").bucket(&bucket.to_string_lossy())
    };

    // One is killed when it has uploaded what it compacted.
    let mut killed = compactor("killed").env("VARVE_FAILPOINTS", "compactor.before-commit=exit");
    killed.start();
    assert_eq!(killed.try_compact(&[]).status, 0);
    killed.wait_for_end();
    assert_eq!(blocks(&varve).len() as i64, 12 * DAYS);
    assert_eq!(answers(&varve), before);

    // Three at once, it included.
    killed.set_env("VARVE_FAILPOINTS", "");
    killed.start();
    let other = compactor("other").started();
    thread::scope(|scope| {
        for one in [&varve, &killed, &other] {
            scope.spawn(|| one.compact(&[]));
        }
    });
    let compacted = blocks(&varve);
    assert_eq!(compacted.len() as i64, DAYS, "{compacted:?}");
    let sources = |b: &Value| b["compaction"]["sources"].as_array().map_or(0, Vec::len);
    assert!(compacted.iter().all(|b| sources(b) == 12), "{compacted:?}");
    assert_eq!(answers(&varve), before);
    assert_eq!(varve.compact(&[("force", "true")]), Vec::<Value>::new(), "all is done");
    varve.kill();
    varve.start();
    assert_eq!(answers(&varve), before);

    let other = Varve::new(BINARY, "no-compactor", dir.path()).roles("distributor,ingester");
    let answer = other.started().try_compact(&[]);
    assert_eq!(answer.status, 404);
    assert!(answer.body.contains("this process is no compactor"), "{}", answer.body);
}

/// Changes a block's file of samples; returns its id.
fn damage(varve: &Varve, block: &Value, change: fn(&mut Vec<u8>)) -> String {
    let id = block["ulid"].as_str().expect("an id").to_owned();
    let folder: PathBuf = varve.data_dir().join("bucket/anonymous/blocks").join(&id);
    let path = folder.join("samples.parquet");
    let mut bytes = fs::read(&path).expect("read a file of a block");
    change(&mut bytes);
    fs::write(&path, bytes).expect("damage a file of a block");
    id
}

#[test]
fn a_damaged_block_is_named_and_holds_up_nothing() {
    let dir = tempfile::tempdir().expect("make a folder");
    let mut varve = shipped(dir.path(), "");
    let id = damage(&varve, &blocks(&varve)[14], |bytes| bytes[10] ^= 1);
    let ask = |varve: &Varve, day: i64| -> Response {
        let time = ((T0 + (day + 1) * DAY) / 1000).to_string();
        let params = [("query", "count_over_time(load{id=\"a\"}[1d])"), ("time", &time)];
        get(&varve.url("/api/v1/query"), &params)
    };
    let count = |answer: &Response| answer.json()["data"]["result"][0]["value"][1].clone();
    assert_eq!(ask(&varve, 1).status, 500);

    let done = varve.compact(&[]);
    assert_eq!(done[0]["setAside"][0]["ulid"], id.as_str(), "{done:?}");
    assert_eq!(blocks(&varve).len() as i64, DAYS + 1);
    let check = |varve: &Varve| {
        let answer = ask(varve, 1);
        assert_eq!(count(&answer), "132", "{}", answer.body);
        let warning = answer.json()["warnings"][0].as_str().unwrap_or_default().to_owned();
        let says = ["from 2023-11-15T04:10:00Z to 2023-11-15T06:00:00Z", &id, "samples.parquet"];
        assert!(says.iter().all(|part| warning.contains(part)), "{warning}");
        assert!(answer.headers["x-varve-coverage"].contains("\"complete\":false"));
        for day in [0, 2] {
            let answer = ask(varve, day);
            assert_eq!((count(&answer), &answer.json()["warnings"]), ("144".into(), &Value::Null));
        }
    };
    check(&varve);
    assert_eq!(varve.compact(&[("force", "true")]), Vec::<Value>::new(), "nobody tries it again");
    let aside: Vec<Value> =
        blocks(&varve).into_iter().filter(|b| b["setAside"].is_string()).collect();
    assert_eq!((aside.len(), &aside[0]["ulid"]), (1, &id.as_str().into()));
    varve.kill();
    varve.start();
    check(&varve);

    // Rollups do not stand for it, so it does not expire with the other raw samples.
    varve.kill();
    let varve = varve.config("limits: {inline: {defaults: {raw_retention: 30d}}}\n").started();
    assert_ne!(varve.compact(&[])[0]["expired"], Value::Array(Vec::new()));
    check(&varve);
}

#[test]
fn a_block_with_an_empty_file_is_set_aside() {
    let dir = tempfile::tempdir().expect("make a folder");
    let varve = shipped(dir.path(), "");
    let id = damage(&varve, &blocks(&varve)[14], Vec::clear);
    assert_eq!(varve.compact(&[])[0]["setAside"][0]["ulid"], id.as_str());
}
