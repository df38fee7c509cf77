//! Tests of the scrub, which verifies all blocks in the background.

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

impl Fixture {
    /// Creates three blocks that are old enough to be verified.
    async fn with_blocks_to_scrub() -> Self {
        let fixture = Self::new();
        for window in 1..4 {
            fixture.ship(window * WINDOW_MS).await;
        }
        fixture.clock.advance(2 * DAY);
        fixture
    }
}

fn count(compactor: &Compactor, outcome: &str) -> u64 {
    compactor.metrics.scrubbed.with_label_values(&[outcome]).get()
}

#[tokio::test]
async fn scrub_quarantines_a_damaged_block_and_makes_no_requests_between_passes() {
    let fixture = Fixture::with_blocks_to_scrub().await;
    let compactor = fixture.compactor("one");
    compactor.scrub().await.unwrap();
    assert_eq!(count(&compactor, "ok"), 3);

    let (catalog, damaged) = (fixture.catalog(), fixture.blocks().await[1].id);
    let file = paths::block_file(&TenantId::anonymous(), damaged, "samples.parquet");
    let mut bytes = catalog.bucket().get(&file, 1 << 20).await.unwrap().to_vec();
    bytes[20] ^= 1;
    catalog.bucket().put(&file, bytes.into()).await.unwrap();
    fixture.store.take_log();
    for _ in 0..7 {
        compactor.scrub().await.unwrap();
        fixture.clock.advance(DAY);
    }
    assert_eq!(fixture.store.take_log(), Vec::<String>::new());

    compactor.scrub().await.unwrap();
    assert_eq!((count(&compactor, "ok"), count(&compactor, "damaged")), (5, 1));
    assert!(fixture.blocks().await[1].quarantine_reason.is_some());
}

#[tokio::test]
async fn restarted_compactors_share_one_pass_and_one_budget() {
    let fixture = Fixture::with_blocks_to_scrub().await;
    // The budget is enough for slightly more than one small block per day.
    let config = Config { scrub_bytes_per_day: ByteSize(17 << 20), ..Config::default() };
    let mut verified = Vec::new();
    for _ in 0..4 {
        let mut of_day = [0, 0];
        for index in [0, 1, 0, 1] {
            let membership = Membership { index, count: 2 };
            let compactor = fixture.member("one", membership, Retention::default(), config.clone());
            compactor.scrub().await.unwrap();
            of_day[index] += count(&compactor, "ok");
        }
        verified.push(of_day);
        fixture.clock.advance(DAY);
    }
    assert_eq!(verified, [[0, 1], [1, 0], [0, 1], [0, 0]]);
}

#[tokio::test]
async fn unreachable_block_is_reported_until_a_retry_verifies_it() {
    let fixture = Fixture::with_blocks_to_scrub().await;
    let compactor = fixture.compactor("one");
    let _gate = fixture.store.hold_call("anonymous/blocks/");
    compactor.scrub().await.unwrap_err();
    let summary = &compactor.problems()[0].summary;
    assert!(summary.contains("failed to verify 1 block(s)"), "{summary}");
    assert_eq!(compactor.metrics.failed_jobs.get(), 1);

    compactor.scrub().await.unwrap();
    assert_eq!((count(&compactor, "failed"), count(&compactor, "ok")), (1, 3));
    assert_eq!((compactor.problems(), compactor.metrics.failed_jobs.get()), (Vec::new(), 0));
    assert!(fixture.blocks().await.iter().all(|block| block.quarantine_reason.is_none()));
}

#[tokio::test]
async fn missing_data_is_quarantined_and_missing_metadata_is_rewritten() {
    let (fixture, tenant) = (Fixture::with_blocks_to_scrub().await, TenantId::anonymous());
    let (compactor, catalog) = (fixture.compactor("one"), fixture.catalog());
    for (block, name) in fixture.blocks().await.iter().zip(["samples.parquet", "block.json"]) {
        catalog.bucket().delete(&paths::block_file(&tenant, block.id, name)).await.unwrap();
    }
    compactor.scrub().await.unwrap();
    assert_eq!((count(&compactor, "ok"), count(&compactor, "damaged")), (1, 2));
    assert_eq!(fixture.samples().await, [3, 3, 3]);
    let blocks = fixture.blocks().await;
    assert!(blocks[0].quarantine_reason.is_some() && blocks[1].quarantine_reason.is_none());
    assert_eq!(catalog.rebuild_obstacle(&tenant, blocks[1].id).await.unwrap(), None);
}

/// The large blocks have no files, so the scrub quarantines them.
#[tokio::test(start_paused = true)]
async fn default_pass_ends_within_30_days_although_the_bucket_grows() {
    let (fixture, tenant) = (Fixture::with_blocks_to_scrub().await, TenantId::anonymous());
    let (snapshot, none) = (fixture.catalog().refresh(&tenant).await.unwrap(), Default::default());
    let mut contents = snapshot.contents(&none).await.unwrap();
    // The bucket has 4,000 GiB, and grows by 100 GiB per day.
    for (number, day) in (0..).zip([-1; 40].into_iter().chain(0..30)) {
        let created_ms = fixture.clock.now_ms() + day * DAY_MS;
        let id = Ulid::from_parts(created_ms as u64, number);
        let mut block = BlockEntry { id, created_ms, ..contents.blocks[0].clone() };
        block.files.get_mut("samples.parquet").unwrap().size = 100 << 30;
        contents.blocks.push(block);
    }
    fixture.catalog().install(&tenant, contents).await.unwrap();
    let (compactor, interval) = (fixture.compactor("one"), Config::default().interval.0);
    for _ in 0..30 * DAY.as_secs() / interval.as_secs() + 2 {
        compactor.scrub().await.unwrap();
        fixture.clock.advance(interval);
    }
    // The next pass has started with the intact blocks.
    assert_eq!(count(&compactor, "ok"), 2 * 3);
}
