//! Generates the table of the Grafana queries that read one-hour rollups, for the data sources that
//! the Helm chart provisions.

use varve_promql::source::Ranges;

use super::tests::{HOUR, MINUTE, raw, rollup};
use super::*;

const DAY: i64 = 24 * HOUR;
/// The time of the query, which is not aligned to any step.
const NOW: i64 = 400 * DAY + 12 * HOUR + 17 * MINUTE;
/// A dashboard's range in days, and the step that Grafana chooses for 1,000 points.
const DASHBOARDS: [(i64, i64); 5] =
    [(7, 10 * MINUTE), (30, 30 * MINUTE), (90, 2 * HOUR), (180, 3 * HOUR), (365, 6 * HOUR)];
/// The name and scrape interval of each data source.
const DATA_SOURCES: [(&str, i64); 2] = [("Varve", 30_000), ("Varve (hourly)", HOUR)];

/// Returns the resolution that serves most of a panel's range. `offset` is the time zone's offset
/// from UTC, and `length` is the length of the range selector, or 0 for an instant selector.
fn resolution(days: i64, step: i64, length: i64, offset: i64) -> &'static str {
    let weeks = (0..58).map(|week| raw((week * 7 * 24, (week + 1) * 7 * 24), 1).entry());
    let mut blocks: Vec<BlockEntry> = weeks.collect();
    blocks.push(rollup(Resolution::Hour, (0, 58 * 7 * 24), 1).entry());
    let align = |time: i64| (time + offset) / step * step - offset;
    let (start, end) = (align(NOW - days * DAY), align(NOW));
    let ranges =
        vec![Ranges { end: start, step, count: ((end - start) / step + 1) as usize, length }];
    let allowed = Rollups { coarsest: Resolution::Hour, ranges, ..Rollups::default() };
    let range = TimeRange::new(start - length.max(5 * MINUTE), end);
    let plan = ResolutionPlan::new(&blocks, &[], i64::MIN, range, &allowed);
    let rolled_up: i64 = plan.hour.as_slice().iter().map(|time| time.end - time.start).sum();
    if 2 * rolled_up > days * DAY { "1h" } else { "raw" }
}

fn duration(ms: i64) -> String {
    let parts = [(ms / HOUR, "h"), (ms % HOUR / MINUTE, "m"), (ms % MINUTE / 1000, "s")];
    let parts = parts.into_iter().filter(|(count, _)| *count > 0);
    parts.map(|(count, unit)| format!("{count}{unit}")).collect::<Vec<_>>().concat()
}

fn table(offset: i64) -> String {
    let mut rows = Vec::new();
    for (name, scrape_interval) in DATA_SOURCES {
        for (days, step) in DASHBOARDS {
            let step = step.max(scrape_interval);
            let rate_interval = (step + scrape_interval).max(4 * scrape_interval);
            let [instant, interval, rate, fixed] = [0, step, rate_interval, 5 * MINUTE]
                .map(|length| resolution(days, step, length, offset));
            let (step, rate_interval) = (duration(step), duration(rate_interval));
            rows.push(format!(
                "| {name} | {days} days | {step} | {rate_interval} | {instant} | {interval} | {rate} | {fixed} |\n"
            ));
        }
    }
    rows.concat()
}

#[test]
fn grafana_docs_contain_the_generated_table() {
    let provisioned = include_str!("../../../../charts/varve/datasources.yaml");
    for (name, scrape_interval) in DATA_SOURCES {
        let (_, entry) = provisioned.split_once(&format!("- name: {name}\n")).unwrap();
        let (_, interval) = entry.split_once("timeInterval: ").unwrap();
        assert!(interval.starts_with(&duration(scrape_interval)), "{name}");
    }
    let (docs, table) = (include_str!("../../../../docs/query/grafana.md"), table(0));
    assert!(docs.contains(&table), "docs/query/grafana.md must contain:\n\n{table}");
}

#[test]
fn only_time_zones_with_whole_hour_offsets_reach_rollups() {
    for offset in [-5 * HOUR, HOUR] {
        assert_eq!(table(offset), table(0));
    }
    assert_eq!(resolution(90, 2 * HOUR, 4 * HOUR, 330 * MINUTE), "raw");
}
