//! Tests the compaction of a cardinality spike whose labels exceed `compactor.max_label_memory`.

use varve_model::{DAY_MS, WINDOW_MS};
use varve_tests::cardinality_spike::{SERIES_PER_REQUEST, Shape};
use varve_tests::http::{get, post};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{NO_ROLLUPS, Varve};

use crate::BINARY;

/// The start of the data: midnight UTC, in milliseconds.
const T0: i64 = 1_699_920_000_000;
/// Number of shipped blocks. The labels of each block need about 5 MiB in a compaction.
const WINDOWS: usize = 4;

/// Starts a process, and ships blocks that share only the series `load`.
fn start_after_spike(dir: &std::path::Path, label_memory: &str, config: &str) -> Varve {
    let config = format!(
        "ingester: {{shipped_retention: 0, cut_delay: 100y}}\ncatalog: {{max_staleness: 0}}\nserver: {{admin_api: true}}\n\
         compactor: {{max_label_memory: {label_memory}, merge_weeks_after: 0}}\n{config}"
    );
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    for window in 0..WINDOWS {
        let time = T0 + window as i64 * WINDOW_MS + 60_000;
        let load = body(vec![series(&[("__name__", "load")], &[(time, 1.0)])]);
        for request in [load, Shape::LongLabel.request(window, time)] {
            assert_eq!(send(&varve.write_url(), "anonymous", request).status, 204);
        }
    }
    assert_eq!(varve.ship().len(), WINDOWS);
    varve
}

/// Returns the number of samples that `selector` selects in the day.
fn count_samples(varve: &Varve, selector: &str) -> usize {
    let query = format!("sum(count_over_time({selector}[1d])) or vector(0)");
    let time = ((T0 + DAY_MS) / 1000).to_string();
    let response = get(&varve.url("/api/v1/query"), &[("query", &*query), ("time", &*time)]);
    assert_eq!(response.status, 200, "{query}: {}", response.body);
    let json = response.json();
    let count = json["data"]["result"][0]["value"][1].as_str().expect("the query has a result");
    count.parse().expect("the result is an integer")
}

fn count_blocks(varve: &Varve) -> usize {
    let response = get(&varve.url("/api/v1/status/tsdb/blocks"), &[]).json();
    response["data"]["blocks"].as_array().expect("the blocks are a list").len()
}

/// Deletes series, and rewrites their blocks.
fn erase(varve: &Varve, selector: &str) {
    let params = [("match[]", selector)];
    let response = post(&varve.url("/api/v1/admin/tsdb/delete_series"), &params);
    assert_eq!(response.status, 204, "{}", response.body);
    let response = post(&varve.url("/api/v1/admin/tsdb/clean_tombstones"), &[]);
    assert_eq!(response.status / 100, 2, "{}", response.body);
}

#[test]
fn spike_stays_unmerged_until_it_is_deleted() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = start_after_spike(dir.path(), "4MiB", NO_ROLLUPS);
    assert!(varve.compact(&[]).is_empty());
    let skipped = varve.metric("varve_compactor_compactions_total{outcome=\"skipped\"}");
    assert_eq!((count_blocks(&varve), skipped as u64), (WINDOWS, 1));

    // The rest of each block exceeds the limit, so each rewrite is divided.
    let kept = count_samples(&varve, "spike{id!~\"a.*\"}");
    erase(&varve, "spike{id=~\"a.*\"}");
    assert_eq!(count_blocks(&varve), 2 * WINDOWS);
    assert_eq!(count_samples(&varve, "spike"), kept);

    erase(&varve, "spike");
    varve.compact(&[("force", "true")]);
    assert_eq!(count_blocks(&varve), 1);
    assert_eq!((count_samples(&varve, "spike"), count_samples(&varve, "load")), (0, WINDOWS));
}

#[test]
fn spike_is_rolled_up_in_several_hash_ranges() {
    let dir = tempfile::tempdir().expect("create a directory");
    let limits = "limits: {inline: {defaults: {rollups_5m_min_samples: 0}}}\n";
    let varve = start_after_spike(dir.path(), "4MiB", limits);
    varve.compact(&[]);
    assert_eq!(count_blocks(&varve), WINDOWS + 8, "the raw blocks and eight rollups");
    assert_eq!(count_samples(&varve, "spike"), WINDOWS * SERIES_PER_REQUEST);
    assert!(varve.compact(&[]).is_empty());
}

#[test]
fn divided_merge_reduces_the_number_of_blocks() {
    let dir = tempfile::tempdir().expect("create a directory");
    let varve = start_after_spike(dir.path(), "16MiB", NO_ROLLUPS);
    varve.compact(&[]);
    assert_eq!(count_blocks(&varve), 2);
    assert_eq!(count_samples(&varve, "spike"), WINDOWS * SERIES_PER_REQUEST);
}
