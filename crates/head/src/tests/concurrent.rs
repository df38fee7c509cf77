//! Tests for concurrent writers, readers and seals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;
use varve_disk::Crash;
use varve_model::{TimeRange, WINDOW_MS};

use super::harness::{Fixture, T0, floats, series, tenant};
use crate::{AppendContext, AppendLimits};

const WRITERS: usize = 3;
const ROUNDS: i64 = 150;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn reads_see_all_acknowledged_samples() {
    let fixture = Fixture::new(20).await;
    let acknowledged: Arc<Vec<AtomicI64>> =
        Arc::new((0..WRITERS).map(|_| AtomicI64::new(0)).collect());
    let done = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for w in 0..WRITERS {
        let (partition, acknowledged) = (Arc::clone(&fixture.partition), Arc::clone(&acknowledged));
        writers.push(tokio::spawn(async move {
            for round in 1..=ROUNDS {
                let batch = floats(&format!("w{w}"), &[(T0 + round * 1000, round as f64)]);
                let outcome = partition
                    .append(batch.encode(), AppendLimits::default(), AppendContext::default())
                    .await
                    .unwrap();
                assert_eq!((outcome.samples, outcome.refusals.len()), (1, 0));
                acknowledged[w].store(round, Ordering::SeqCst);
            }
        }));
    }
    let mut readers = Vec::new();
    for _ in 0..2 {
        let (partition, acknowledged) = (Arc::clone(&fixture.partition), Arc::clone(&acknowledged));
        let done = Arc::clone(&done);
        readers.push(std::thread::spawn(move || {
            while !done.load(Ordering::SeqCst) {
                let floor: Vec<i64> =
                    acknowledged.iter().map(|a| a.load(Ordering::SeqCst)).collect();
                let mut seen = [0; WRITERS];
                for read in partition.select(&tenant("t"), &[], TimeRange::ALL) {
                    let read = read.unwrap();
                    let (samples, _) = read.decode(TimeRange::ALL).unwrap();
                    // The samples have no gaps, and each value matches its timestamp.
                    for (i, time) in samples.times.iter().enumerate() {
                        assert_eq!(*time, T0 + (i as i64 + 1) * 1000);
                        assert_eq!(samples.values[i], i as f64 + 1.0);
                    }
                    let w = (0..WRITERS).find(|w| read.labels == series(&format!("w{w}"))).unwrap();
                    seen[w] = samples.len() as i64;
                }
                for w in 0..WRITERS {
                    assert!(seen[w] >= floor[w], "writer {w}: {} of {}", seen[w], floor[w]);
                }
            }
        }));
    }
    let sealer = {
        let (partition, done) = (Arc::clone(&fixture.partition), Arc::clone(&done));
        tokio::spawn(async move {
            while !done.load(Ordering::SeqCst) {
                partition.seal().await.unwrap();
                partition.cut(T0 + WINDOW_MS, true).await.unwrap();
                tokio::task::yield_now().await;
            }
        })
    };
    for writer in writers {
        writer.await.unwrap();
    }
    done.store(true, Ordering::SeqCst);
    sealer.await.unwrap();
    for reader in readers {
        tokio::task::spawn_blocking(move || reader.join().unwrap()).await.unwrap();
    }
    let before = fixture.all(&tenant("t"));
    assert!(before.values().all(|samples| samples.len() as i64 == ROUNDS));
    let fixture = fixture.crash(Crash::Power).await;
    assert_eq!(fixture.all(&tenant("t")), before);
}

#[tokio::test]
async fn canceled_appends_do_not_block_later_appends_or_seals() {
    let fixture = Fixture::new(21).await;
    for round in 1..=20 {
        let batch = floats("a", &[(T0 + round, 1.0)]).encode();
        let append =
            fixture.partition.append(batch, AppendLimits::default(), AppendContext::default());
        // Poll the append once, then drop it.
        let _ = tokio::time::timeout(std::time::Duration::ZERO, append).await;
    }
    let outcome = fixture.append(floats("a", &[(T0 + 100, 1.0)])).await;
    assert_eq!(outcome.samples, 1);
    fixture.partition.seal().await.unwrap();
}

/// A fake catalog. Version n contains the samples of the first n commits.
type Catalog = Arc<Mutex<Vec<BTreeSet<i64>>>>;

/// Cuts every window, commits the cuts to the catalog, marks them shipped and releases them.
async fn ship(fixture: &Fixture, catalog: &Catalog) {
    let (id, partition) = (tenant("t"), &fixture.partition);
    for key in partition.uncut() {
        let Some(cut) = partition.cut(key.window_end, true).await.unwrap() else { continue };
        let series = partition.cut_series(&cut, &id).unwrap();
        let times = series.flat_map(|s| s.unwrap().floats.times).collect();
        let version = {
            let mut catalog = catalog.lock();
            catalog.push(times);
            catalog.len() as u64
        };
        partition.shipped(&cut, BTreeMap::from([(id.clone(), version)])).await.unwrap();
    }
    fixture.clock.advance(std::time::Duration::from_secs(301));
    partition.seal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn samples_are_always_in_the_head_or_the_catalog() {
    let fixture = Fixture::new(22).await;
    let catalog = Catalog::default();
    let (acknowledged, done) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicBool::new(false)));
    let reader = {
        let (partition, catalog) = (Arc::clone(&fixture.partition), Arc::clone(&catalog));
        let (acknowledged, done) = (Arc::clone(&acknowledged), Arc::clone(&done));
        std::thread::spawn(move || {
            while !done.load(Ordering::SeqCst) {
                let floor = acknowledged.load(Ordering::SeqCst);
                let mut pin = catalog.lock().len();
                std::thread::yield_now();
                let read = partition.select(&tenant("t"), &[], TimeRange::ALL);
                if read.released_at > pin as u64 {
                    pin = catalog.lock().len();
                }
                let mut seen: BTreeSet<i64> =
                    read.flat_map(|s| s.unwrap().decode(TimeRange::ALL).unwrap().0.times).collect();
                seen.extend(catalog.lock()[..pin].iter().flatten());
                let missing = (1..=floor).find(|n| !seen.contains(&(T0 + n * 1000)));
                assert_eq!(missing, None, "{floor} samples acknowledged, catalog pinned at {pin}");
            }
        })
    };
    for n in 1..=400 {
        assert_eq!(fixture.append(floats("a", &[(T0 + n * 1000, 1.0)])).await.samples, 1);
        acknowledged.store(n, Ordering::SeqCst);
        if n % 10 == 0 {
            ship(&fixture, &catalog).await;
        }
    }
    done.store(true, Ordering::SeqCst);
    tokio::task::spawn_blocking(move || reader.join().unwrap()).await.unwrap();
    assert!(fixture.all(&tenant("t")).is_empty());
    assert_eq!(catalog.lock().iter().map(BTreeSet::len).sum::<usize>(), 400);
}
