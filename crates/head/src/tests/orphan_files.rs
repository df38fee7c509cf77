//! Opening a partition deletes files that the manifest does not list. The manifest's rename must be
//! durable first, or a power failure could restore an older manifest that lists deleted files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use varve_disk::Crash;
use varve_model::{TimeRange, window_end};

use super::harness::{Fixture, HOUR, T0, decode, dir, floats, open, tenant};

/// Simulates a crash between renaming a manifest that drops a file and syncing that rename. Then
/// reopens the partition, simulates a power failure and reopens it again.
///
/// Returns the final number of samples, or the error from the last open. If `ignore_syncs` is set,
/// directory syncs have no effect.
async fn run(seed: u64, ignore_syncs: bool) -> Result<usize, String> {
    let fixture = Fixture::new(seed).await;
    let (id, end) = (tenant("t"), window_end(T0 + 1));
    fixture.append(floats("a", &[(T0 + 1, 1.0)])).await;
    fixture.partition.seal().await.unwrap();
    let cut = fixture.partition.cut(end, true).await.unwrap().unwrap();
    fixture.partition.shipped(&cut, BTreeMap::from([(id.clone(), 1)])).await.unwrap();
    fixture.clock.advance(Duration::from_secs(301));
    fixture.append(floats("b", &[(T0 + 3 * HOUR, 1.0), (T0 + 3 * HOUR + 1, 2.0)])).await;
    fixture.fault.set(4);
    fixture.partition.seal().await.unwrap_err();

    let Fixture { disk, clock, partition, .. } = fixture;
    disk.crash(Crash::Process);
    drop(partition);
    let mut disk = disk.reboot();
    disk.ignore_syncs(move |sync| ignore_syncs && sync.is_dir && sync.path == dir());
    drop(open(Arc::new(disk.clone()), "/data", Arc::clone(&clock)).await.unwrap());
    disk.crash(Crash::Power);
    disk = disk.reboot();
    let again = open(Arc::new(disk), "/data", clock).await.map_err(|e| e.to_string())?;
    let series =
        again.select(&id, &[], TimeRange::ALL).map(|s| decode(&s.unwrap(), TimeRange::ALL));
    Ok(series.map(|(_, samples)| samples.len()).sum())
}

#[tokio::test]
async fn orphan_files_are_removed_only_after_the_manifest_is_durable() {
    for seed in 0..40 {
        let result = run(seed, false).await;
        assert_eq!(result, Ok(2), "seed {seed}");
    }
    let mut lost = Vec::new();
    for seed in 0..40 {
        lost.extend(run(seed, true).await.err());
    }
    assert!(!lost.is_empty(), "no seed detected the missing sync");
    assert!(lost.iter().all(|error| error.contains(".chunks")), "{lost:?}");
}
