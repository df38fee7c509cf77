//! Tests of shipped blocks that the catalog does not list.

use std::sync::Arc;
use std::time::Duration;

use varve_bucket::CutKey;
use varve_model::{FloatSamples, HashRange, TimeRange, WINDOW_MS};

use super::{Fixture, up};

#[tokio::test]
async fn stranded_block_is_committed_unless_a_recorded_loss_reports_it() {
    for (lost_window, expected) in [(None, 4), (Some(3), 4), (Some(2), 3)] {
        let fixture = Fixture::new();
        fixture.ship(WINDOW_MS).await;
        let mut samples = FloatSamples::default();
        (1..100).for_each(|i| samples.push(WINDOW_MS + i * 1000, 1.0, 0));
        let cut = CutKey { partition: 0, window_end: 2 * WINDOW_MS, cut: 0 };
        let upload = fixture.upload(cut, HashRange::ALL, |writer| {
            writer.push(&up("dev"), samples, Default::default(), &[]).unwrap();
        });
        upload.await;
        let mut compactor = fixture.compactor("one");
        let lost = lost_window.map(|window| TimeRange::window(window * WINDOW_MS));
        compactor.lost_periods = Arc::new(move |_| Vec::from_iter(lost));

        for _ in 0..3 {
            fixture.clock.advance(Duration::from_hours(25));
            compactor.compact(None, false).await.unwrap();
        }

        let blocks = fixture.blocks().await;
        let raw = blocks.iter().filter(|block| block.resolution == 0);
        assert_eq!(raw.map(|block| block.samples / 99).sum::<u64>(), expected, "{lost:?}");
        assert_eq!(compactor.metrics.stranded.get(), i64::from(expected == 3));
    }
}
