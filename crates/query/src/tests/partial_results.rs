//! Tests that a session returns the readable samples after a failure that it tolerates.

use std::sync::Arc;

use object_store::memory::InMemory;
use varve_bucket::{Bucket, BucketConfig};
use varve_model::rollup::Resolution;
use varve_model::{Error, Series, TenantId, TimeRange};
use varve_promql::engine::{Cancel, Engine, EngineOptions, Query};
use varve_testkit::FaultyStore;

use super::world::World;
use super::{DAY, HOUR, MINUTE, T0, counters, numbers};
use crate::coverage::utc;
use crate::{Session, Tolerance};

fn session(world: &World, tolerance: Tolerance) -> Arc<Session> {
    world.reader.tolerant_session(TenantId::anonymous(), tolerance)
}

/// Returns the number of samples and the warnings.
async fn count(session: Arc<Session>) -> Result<(f64, Vec<String>), Error> {
    let query = Query::instant("sum(count_over_time(m_total[3d]))", T0 + 3 * DAY);
    let engine = Engine::new(EngineOptions::default());
    let output = engine.run(&query, session.source(), session.budget(), Cancel::default()).await?;
    let omissions = session.coverage().omissions;
    assert_eq!(omissions.is_complete(), omissions.warnings().is_empty());
    Ok((numbers(&output).values().sum(), omissions.warnings()))
}

#[tokio::test]
async fn partial_result_lacks_exactly_the_missing_blocks() {
    // More blocks than one division of a failed call can separate.
    const BLOCKS: i64 = 19;
    let (world, all) = (World::new("missing-blocks"), &counters()[..1]);
    let mut blocks = Vec::new();
    for hour in 0..BLOCKS {
        let range = TimeRange::new(T0 + hour * HOUR, T0 + (hour + 1) * HOUR);
        blocks.push(world.add(Resolution::Raw, range, all).await);
    }
    assert_eq!(count(session(&world, Tolerance::Damage)).await.unwrap(), (1140.0, Vec::new()));
    let mut lost = Vec::new();
    for step in 1..=BLOCKS {
        let block = &blocks[(step * 7 % BLOCKS) as usize];
        world.lose(block, "samples.parquet").await;
        lost.push(block);
        if ![1, 2, 9, BLOCKS].contains(&step) {
            continue;
        }
        let (samples, warnings) = count(session(&world, Tolerance::Damage)).await.unwrap();
        assert_eq!((samples, warnings.len()), (((BLOCKS - step) * 60) as f64, lost.len()));
        let error = count(world.session()).await.expect_err("the read is strict").message;
        let mut named = 0;
        for block in &lost {
            let period = format!("from {} to {}", utc(block.min_time), utc(block.max_time));
            let names =
                |text: &String| text.contains(&period) && text.contains(&block.id.to_string());
            assert!(warnings.iter().any(names), "{period}: {warnings:?}");
            named += usize::from(names(&error));
        }
        assert_eq!(named, 1, "{error}");
    }
}

#[tokio::test]
async fn partial_result_has_the_samples_of_the_heads_during_a_bucket_outage() {
    let store = FaultyStore::new(Arc::new(InMemory::new()));
    let config = BucketConfig { max_retries: 0, ..BucketConfig::default() };
    let bucket = Bucket::from_store(Arc::new(store.clone()), &config, Default::default());
    let (world, all) = (World::with_bucket(bucket), &counters()[..1]);
    world.add(Resolution::Raw, TimeRange::new(T0, T0 + HOUR), all).await;
    let mut recent = Series { labels: all[0].labels.clone(), ..Series::default() };
    recent.floats.push(T0 + 2 * DAY + MINUTE, 1.0, 0);
    *world.data.head.lock() = vec![recent];
    let pinned = session(&world, Tolerance::Unavailability);
    assert_eq!(count(Arc::clone(&pinned)).await.unwrap(), (61.0, Vec::new()));

    store.outage(true);
    let unpinned = session(&world, Tolerance::Unavailability);
    for (session, subject) in [(pinned, "samples from 2024-"), (unpinned, "all shipped samples")] {
        let (samples, warnings) = count(session).await.unwrap();
        assert!(samples == 1.0 && warnings[0].starts_with(subject), "{samples} {warnings:?}");
    }
    let error = count(session(&world, Tolerance::Damage)).await.expect_err("a retry can succeed");
    assert!(error.kind.is_retryable(), "{error:?}");
}
