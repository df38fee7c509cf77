//! Tests of the background checks, with paused time.

use std::sync::Arc;

use object_store::memory::InMemory;
use varve_testkit::FaultyStore;

use super::*;
use crate::bucket::{Inner, Remote};
use crate::{BucketConfig, Metrics, PutOutcome};

/// Time after which the tasks that are due at the same instant have finished.
const MOMENT: Duration = Duration::from_secs(1);

fn new_store() -> FaultyStore {
    FaultyStore::new(Arc::new(InMemory::new()))
}

/// Opens `store` as a remote store, and starts the checks of a process.
async fn start_process(store: &FaultyStore, is_checker: bool) -> Bucket {
    let config = BucketConfig::default();
    let local = Bucket::from_store(Arc::new(store.clone()), &config, Metrics::default());
    let remote = Some(Arc::new(Remote::new(&config)));
    let bucket = Bucket(Arc::new(Inner { remote, ..(*local.0).clone() }));
    assert!(bucket.wait_for_first_check().await.is_none());
    tokio::spawn(bucket.clone().watch_suitability(Box::new(move || is_checker)));
    bucket
}

async fn create(bucket: &Bucket, name: &str) -> Result<PutOutcome> {
    bucket.put_if_absent(&ObjectPath::from_parts([name]), name.to_owned().into()).await
}

#[tokio::test(start_paused = true)]
async fn idle_processes_are_suspended_and_resume_without_a_restart() {
    let store = new_store();
    let all = [start_process(&store, true).await, start_process(&store, false).await];
    store.ignore_conditions(true);
    sleep(PERIODIC_CHECK_INTERVAL + MARKER_POLL_INTERVAL + MOMENT).await;
    assert!(all.iter().all(|bucket| bucket.suspension().is_some()));

    store.ignore_conditions(false);
    sleep(2 * RETRY_INTERVAL + MOMENT).await;
    assert_eq!(create(&all[1], "a").await.unwrap(), PutOutcome::Created);
    assert_eq!(create(&all[0], "a").await.unwrap(), PutOutcome::Exists);
}

#[tokio::test(start_paused = true)]
async fn suspension_ends_without_a_checker() {
    let store = new_store();
    let bucket = start_process(&store, false).await;
    store.ignore_conditions(true);
    assert!(matches!(create(&bucket, "a").await, Err(BucketError::Unsuitable { .. })));
    store.ignore_conditions(false);
    sleep(PERIODIC_CHECK_INTERVAL + MARKER_POLL_INTERVAL).await;
    assert_eq!(create(&bucket, "a").await.unwrap(), PutOutcome::Created);
}

#[tokio::test(start_paused = true)]
async fn marker_that_could_not_be_written_is_written_later() {
    let store = new_store();
    let [finder, other] = [start_process(&store, false).await, start_process(&store, false).await];
    store.ignore_conditions(true);
    let mut marker_write = store.hold("unsuitable");
    let fail_retries = async {
        marker_write.arrived().await;
        store.outage(true);
    };
    let (created, ()) = tokio::join!(create(&finder, "a"), fail_retries);
    assert!(created.is_err() && finder.suspension().is_some());
    store.outage(false);
    sleep(3 * MARKER_POLL_INTERVAL).await;
    assert!(finder.suspension().is_some() && other.suspension().is_some());
}

#[tokio::test(start_paused = true)]
async fn failed_requests_and_lost_responses_cause_no_suspension() {
    let store = new_store();
    let bucket = start_process(&store, true).await;
    for round in 0..60_u64 {
        store.fail_every(3 + round % 5);
        store.lose_every(2 + round % 3);
        store.outage(round % 20 == 19);
        bucket.suspect_lost_write();
        let result = create(&bucket, &round.to_string()).await;
        assert!(!matches!(result, Ok(PutOutcome::Exists)), "{round}");
        sleep(RETRY_INTERVAL).await;
    }
    assert!(!store.take_log().iter().any(|call| call == "put __varve/unsuitable"));
}

#[tokio::test(start_paused = true)]
async fn idle_cluster_makes_four_writes_per_periodic_check() {
    let store = new_store();
    for is_checker in [true, false, false] {
        start_process(&store, is_checker).await;
    }
    store.take_counts();
    sleep(6 * PERIODIC_CHECK_INTERVAL + MOMENT).await;
    let counts = store.take_counts();
    // A probe makes one more write if its object does not exist yet.
    assert!((6 * 4..=6 * 5).contains(&counts["put"]), "{counts:?}");
    assert_eq!((counts["get"], counts.get("list")), (3 * 60, None));
}
