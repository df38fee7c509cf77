//! Tests that skipping blocks by their filters changes neither results nor coverage.

use varve_model::rollup::Resolution;
use varve_model::{FloatSamples, Labels, Series};
use varve_promql::engine::Query;

use super::world::World;
use super::{HOUR, day, names, numbers};

#[tokio::test]
async fn raw_blocks_and_rollups_without_the_series_are_not_read() {
    let world = World::new("block-filters");
    for n in 0..3 {
        let mut floats = FloatSamples::default();
        floats.push(day(n).start + HOUR, 1.0, 0);
        let labels = Labels::from_pairs([("__name__", "m"), ("pod", &n.to_string())]);
        let pod = [Series { labels: labels.expect("valid labels"), floats, ..Series::default() }];
        // The last day has no rollup.
        for resolution in [Resolution::Raw, Resolution::Hour].iter().take(if n < 2 { 2 } else { 1 })
        {
            let block = world.add(*resolution, day(n), &pod).await;
            if n != 1 {
                // A query that reads this block fails.
                world.lose(&block, "series.parquet").await;
            }
        }
    }
    for (pod, expected) in [("1", 1), ("none", 0)] {
        let text = format!("count_over_time(m{{pod=\"{pod}\"}}[3d])");
        let query = Query::instant(text.as_str(), day(2).end);
        let (output, resolutions) = world.run(&query).await;
        assert_eq!((numbers(&output).len(), names(&resolutions).as_str()), (expected, "1h raw"));
        let raw = Query { max_source_resolution: Some(Resolution::Raw), ..query };
        assert_eq!(numbers(&world.run(&raw).await.0), numbers(&output));
    }
}
