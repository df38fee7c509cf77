//! Tests for ranges that split rollup windows while raw samples exist.

use varve_promql::source::Selection;

use super::*;

const DAYS: i64 = 7;
const WEEK_START: i64 = T0 / (DAYS * DAY) * (DAYS * DAY);
const WEEK_END: i64 = WEEK_START + DAYS * DAY;

/// Returns a counter with a sample every 30 seconds. Each of the `dense_hours`, counted from the
/// start of the week, has three more samples just before its end.
fn counter(i: i64, dense_hours: &[i64]) -> Series {
    let mut times: Vec<i64> = (WEEK_START + 4000 * i + 1..WEEK_END).step_by(30_000).collect();
    times.extend(dense_hours.iter().flat_map(|n| [1, 2, 3].map(|ms| WEEK_START + n * HOUR - ms)));
    times.sort_unstable();
    let mut floats = FloatSamples::default();
    times.into_iter().zip(0..).for_each(|(t, n)| floats.push(t, f64::from(n % 1000).powi(2), 0));
    let labels = Labels::from_pairs([("__name__", "m_total"), ("i", &i.to_string())]);
    Series { labels: labels.expect("valid labels"), floats, ..Series::default() }
}

/// Stores a week as a rollup, and as raw blocks of `block_days` each.
async fn world(name: &str, resolution: Resolution, block_days: i64, all: &[Series]) -> World {
    let world = World::new(&format!("{name}-{resolution}-{block_days}"));
    for start in (WEEK_START..WEEK_END).step_by((block_days * DAY) as usize) {
        world.add(Resolution::Raw, TimeRange::new(start, start + block_days * DAY), all).await;
    }
    world.add(resolution, TimeRange::new(WEEK_START, WEEK_END), all).await;
    world
}

fn panel(text: &str) -> Query {
    Query::range(text, WEEK_START + 4 * HOUR, WEEK_END, 2 * HOUR)
}

fn selection(text: &str) -> Selection {
    Engine::new(EngineOptions::default()).selections(&panel(text)).remove(0)
}

/// Asserts that a panel equals the result from raw samples. Returns the resolutions that it read.
async fn compare(world: &World, text: &str) -> String {
    let raw = Query { max_source_resolution: Some(Resolution::Raw), ..panel(text) };
    let ((ours, read), (expected, _)) = (world.run(&panel(text)).await, world.run(&raw).await);
    assert!(matches!(&ours.value, QueryValue::Matrix(series) if !series.is_empty()), "{text}");
    assert_eq!((ours.infos(text), ours.value), (expected.infos(text), expected.value), "{text}");
    names(&read)
}

#[tokio::test]
async fn rate_interval_reads_raw_samples_only_if_tails_are_dense() {
    let all: Vec<Series> = (0..6).map(|i| counter(i, &[])).collect();
    for resolution in [Resolution::FiveMinutes, Resolution::Hour] {
        let world = world("tails", resolution, 1, &all).await;
        for text in [
            "rate(m_total[2h15s])",
            "rate(m_total[2h30s] offset 1h)",
            "count_over_time(m_total[2h30s])",
            "increase(m_total[2h30s]) + min_over_time(m_total[2h30s])",
        ] {
            assert_eq!(compare(&world, text).await, resolution.to_string(), "{text}");
            assert_eq!(world.session().dense_share(&selection(text)).await.unwrap(), 0.0);
        }
        let text = "rate(m_total[2h1m])";
        assert_eq!(compare(&world, text).await, format!("{resolution} raw"));
        assert_eq!(world.data.hashes.lock().len(), 1, "all days share one read");
        assert_eq!(world.session().dense_share(&selection(text)).await.unwrap(), 1.0);
    }
}

#[tokio::test]
async fn scattered_dense_tails_are_read_separately() {
    // No range starts in hour 5, so its tail is not checked.
    let all: Vec<Series> = (0..6).map(|i| counter(i, &[5, 24 * (i + 1)])).collect();
    for block_days in [1, DAYS] {
        let world = world("scattered-tails", Resolution::Hour, block_days, &all).await;
        assert_eq!(compare(&world, "rate(m_total[2h30s])").await, "1h raw");
        let sizes: Vec<usize> = world.data.hashes.lock().iter().map(Vec::len).collect();
        assert_eq!(sizes, [2, 2, 2]);

        // Add late samples to a dense tail and to another tail.
        let late = |series: &Series| {
            let mut floats = FloatSamples::default();
            floats.push(WEEK_START + DAY - 7, 1e7, 0);
            Series { labels: series.labels.clone(), floats, ..Series::default() }
        };
        *world.data.head.lock() = vec![late(&all[0]), late(&all[5])];
        compare(&world, "rate(m_total[2h30s])").await;
    }
}

#[tokio::test]
async fn explicit_resolution_reads_rollups_at_any_step() {
    let world = world("estimates", Resolution::Hour, DAYS, &[counter(1, &[])]).await;
    let (hour, five_minutes) = (Some(Resolution::Hour), Some(Resolution::FiveMinutes));
    for (text, step_ms, max_source_resolution, expected) in [
        ("rate(m_total[5m])", 7 * MINUTE, hour, ("1h", true)),
        ("max_over_time(m_total[5m])", 7 * MINUTE, hour, ("1h", true)),
        ("m_total", 7 * MINUTE, hour, ("1h", true)),
        ("rate(m_total[2h1m])", 2 * HOUR, hour, ("1h", true)),
        ("rate(m_total[2h30s])", 2 * HOUR, hour, ("1h", false)),
        ("quantile_over_time(0.5, m_total[5m])", 7 * MINUTE, hour, ("raw", false)),
        ("rate(m_total[5m])", 7 * MINUTE, five_minutes, ("raw", false)),
        ("rate(m_total[5m])", 7 * MINUTE, None, ("raw", false)),
    ] {
        let query = Query { step_ms, max_source_resolution, ..panel(text) };
        let (output, read) = world.run(&query).await;
        assert_eq!((&*names(&read), !output.infos(text).is_empty()), expected, "{text}");
        let QueryValue::Matrix(series) = output.value else { panic!("expected a matrix") };
        let steps = (query.end_ms - query.start_ms) / step_ms + 1;
        assert_eq!(series[0].floats.len() as i64, steps, "{text}");
    }
}
