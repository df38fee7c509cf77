//! Tests that seals and cuts read sealed chunks in bulk.

use varve_disk::{Crash, Disk};
use varve_model::window_end;
use varve_wire::batch::WriteBatch;

use super::harness::{Fixture, MINUTE, T0, dir, floats, tenant};

const SERIES: usize = 1000;

fn sample(series: usize, round: i64) -> (i64, f64) {
    (T0 + (round + 1) * MINUTE, (series as i64 * round) as f64 / 8.0)
}

/// Appends one sample to each series, and seals the partition. Returns the read calls of the seal.
async fn scrape_and_seal(fixture: &Fixture, round: i64) -> u64 {
    let one = |n| floats(&format!("m{n:04}"), &[sample(n, round)]).series;
    let series = (0..SERIES).flat_map(one).collect();
    fixture.append(WriteBatch { tenant: tenant("t"), series, metadata: Vec::new() }).await;
    let before = fixture.disk.reads();
    fixture.partition.seal().await.unwrap();
    fixture.disk.reads() - before
}

#[tokio::test]
async fn merges_and_cuts_need_far_fewer_read_calls_than_series() {
    let mut fixture = Fixture::new(1).await;
    let rounds = 9;
    for round in 0..rounds {
        let reads = scrape_and_seal(&fixture, round).await;
        assert!(reads < SERIES as u64 / 10, "seal {round} made {reads} read calls");
        fixture = fixture.crash(Crash::Power).await;
    }
    let cut = fixture.partition.cut(window_end(T0 + 1), true).await.unwrap().unwrap();
    let before = fixture.disk.reads();
    let all: Vec<_> = fixture.partition.cut_series(&cut, &tenant("t")).unwrap().collect();
    let reads = fixture.disk.reads() - before;
    assert!(reads < SERIES as u64 / 10, "the cut made {reads} read calls");
    assert_eq!(all.len(), SERIES);
    for (n, series) in all.into_iter().enumerate() {
        let floats = series.unwrap().floats;
        let expected = (0..rounds).map(|round| sample(n, round));
        assert!(floats.times.into_iter().zip(floats.values).eq(expected), "series {n}");
    }
}

#[tokio::test]
async fn corrupt_chunk_prevents_only_the_merge_of_its_own_series() {
    let fixture = Fixture::new(2).await;
    for round in 0..3 {
        scrape_and_seal(&fixture, round).await;
    }
    let files = fixture.disk.list(&dir()).unwrap();
    let oldest = files.iter().filter(|name| name.ends_with(".chunks")).min().unwrap();
    assert!(fixture.disk.flip(&dir().join(oldest), 5000));
    scrape_and_seal(&fixture, 3).await;

    let cut = fixture.partition.cut(window_end(T0 + 1), true).await.unwrap().unwrap();
    let all: Vec<_> = fixture.partition.cut_series(&cut, &tenant("t")).unwrap().collect();
    let complete = all.iter().flatten().filter(|series| series.floats.len() == 4);
    assert_eq!((all.len(), complete.count()), (SERIES, SERIES - 1));
    assert!(fixture.disk.list(&dir()).unwrap().contains(oldest));
}
