//! Tests that raw samples expire only after the ingesters have shipped their days.

use varve_model::{Error, ErrorKind};

use super::*;

/// Returns a fixture whose only day is long past the raw retention, and a compactor for it.
async fn expired_day() -> (Fixture, Compactor) {
    let fixture = Fixture::new();
    fixture.clock.advance(Duration::from_secs(10 * 86_400));
    fixture.ship(WINDOW_MS).await;
    let retention = Retention { raw: DAY_MS, ..Retention::default() };
    let compactor = fixture.compactor_with("one", retention, without_weeks());
    (fixture, compactor)
}

async fn raw_horizon(fixture: &Fixture) -> i64 {
    fixture.catalog().refresh(&TenantId::anonymous()).await.unwrap().raw_horizon()
}

#[tokio::test]
async fn raw_samples_are_kept_while_an_ingester_cannot_ship() {
    let (fixture, mut compactor) = expired_day().await;
    let working = Arc::clone(&compactor.ship);
    compactor.ship = Arc::new(|_, _| {
        std::future::ready(Err(Error::new(ErrorKind::Unavailable, "ingester is down"))).boxed()
    });
    compactor.compact(None, false).await.unwrap_err();
    assert_eq!(raw_horizon(&fixture).await, i64::MIN);
    let problems = compactor.problems();
    assert!(problems.iter().any(|p| p.summary.contains("ingester is down")), "{problems:?}");

    compactor.ship = working;
    compactor.compact(None, false).await.unwrap();
    assert_eq!(raw_horizon(&fixture).await, DAY_MS);
    assert_eq!(compactor.problems(), []);
}

#[tokio::test]
async fn rollups_expire_while_an_ingester_cannot_ship() {
    let (fixture, compactor) = expired_day().await;
    compactor.compact(None, false).await.unwrap();
    fixture.ship(DAY_MS + WINDOW_MS).await;
    let retention = Retention { raw: DAY_MS, five_minutes: 2 * DAY_MS, ..Retention::default() };
    let mut compactor = fixture.compactor_with("one", retention, without_weeks());
    compactor.ship = Arc::new(|_, _| {
        std::future::ready(Err(Error::new(ErrorKind::Unavailable, "ingester is down"))).boxed()
    });
    compactor.compact(None, false).await.unwrap_err();
    assert!(fixture.blocks().await.iter().all(|block| block.resolution != 300_000));
}

#[tokio::test]
async fn late_shipped_samples_are_rolled_up_before_their_day_expires() {
    let (fixture, mut compactor) = expired_day().await;
    let idle = Arc::clone(&compactor.ship);
    let (requests, mut requested) = tokio::sync::mpsc::unbounded_channel();
    compactor.ship = Arc::new(move |_, range| {
        let (done, shipped) = tokio::sync::oneshot::channel::<()>();
        requests.send((range, done)).unwrap();
        shipped.map(|_| Ok(())).boxed()
    });
    let ship_late_window = async {
        let (range, _done) = requested.recv().await.unwrap();
        assert!(range.contains(2 * WINDOW_MS), "{range:?}");
        fixture.ship(2 * WINDOW_MS).await;
    };
    let (result, ()) = tokio::join!(compactor.compact(None, false), Box::pin(ship_late_window));
    result.unwrap();
    assert_eq!(raw_horizon(&fixture).await, i64::MIN);

    compactor.ship = idle;
    compactor.compact(None, false).await.unwrap();
    assert_eq!(raw_horizon(&fixture).await, DAY_MS);
    let blocks = fixture.blocks().await;
    assert_eq!(blocks.len(), 2);
    assert!(blocks.iter().all(|block| block.resolution != 0 && block.max_time > WINDOW_MS));
}
