//! Tests for the supervision of periodic runs that take many intervals.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{pause, resume, sleep};
use varve_model::WINDOW_MS;
use varve_runtime::background_tasks;
use varve_runtime::config::HumanDuration;

use super::Fixture;
use crate::{Config, Retention};

/// Lets the compactor work until it waits, skips `seconds`, and returns whether it is stalled.
async fn is_stalled_after(seconds: u64) -> bool {
    pause();
    sleep(Duration::from_secs(seconds)).await;
    resume();
    background_tasks().iter().any(|status| status.task == "compaction" && status.is_stalled)
}

/// The test holds the only compaction permit. The semaphore is fair, so releasing and acquiring the
/// permit admits exactly one job.
#[tokio::test]
async fn long_run_is_stalled_only_while_it_commits_no_jobs() {
    let fixture = Fixture::new();
    for window in [1, 2, 13, 14] {
        fixture.ship(window * WINDOW_MS).await;
    }
    fixture.clock.advance(Duration::from_secs(24 * 3600));
    let config = Config { interval: HumanDuration::from_secs(10), ..Config::default() };
    let compactor = Arc::new(fixture.compactor_with("one", Retention::default(), config));
    let mut permit = compactor.compactions.acquire().await.unwrap();
    let running = Arc::clone(&compactor);
    tokio::spawn(async move { running.run_periodically().await });
    for remaining_blocks in [3, 2] {
        assert!(is_stalled_after(300).await);
        drop(permit);
        permit = compactor.compactions.acquire().await.unwrap();
        assert!(!is_stalled_after(1).await);
        assert_eq!(fixture.blocks().await.len(), remaining_blocks);
    }
}
