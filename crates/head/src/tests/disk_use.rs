//! Tests that disk usage estimates bound the actual size of seals and blocks, and that failed seals
//! free the space they used.

use varve_block::{BlockSpec, BlockWriter};
use varve_disk::Disk;
use varve_model::{Labels, TimeRange, window_end};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::harness::{Fixture, MINUTE, T0, dir, exemplar, floats, push, tenant, value};

/// The shape of a test workload.
#[derive(Clone, Copy, Debug)]
struct Load {
    series: usize,
    /// Bytes of label data unique to each series.
    label: usize,
    /// Samples per series and append.
    samples: i64,
    histograms: bool,
    /// Number of appends between two seals.
    appends: i64,
}

/// Returns an incompressible pseudo-random number.
fn noise(n: u64) -> u64 {
    let x = (n + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (x ^ x >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) ^ x >> 31
}

/// Appends once to every series, in batches small enough for the WAL.
async fn append(fixture: &Fixture, load: Load, round: i64) {
    for first in (0..load.series).step_by(50) {
        let mut batch = WriteBatch::new(tenant("t"));
        let series = first..load.series.min(first + 50);
        batch.series.extend(series.map(|n| series_of(load, round, n)));
        fixture.append(batch).await;
    }
}

fn series_of(load: Load, round: i64, n: usize) -> BatchSeries {
    let parts = (0..load.label.div_ceil(16)).map(|i| noise((n << 8 | i) as u64));
    let own: String = parts.map(|part| format!("{part:016x}")).collect();
    let labels = [("__name__", "m".to_owned()), ("n", n.to_string()), ("own", own)];
    let mut one = BatchSeries::new(SeriesId::New(Labels::from_pairs(labels).unwrap()));
    for i in 0..load.samples {
        let time = T0 + 1 + (round * load.samples + i) * 1000;
        if load.histograms {
            push(&mut one, time, &value(5), time - 7);
        } else {
            one.floats.push(time, f64::from_bits(noise(time as u64) >> 2), 0);
        }
    }
    one.exemplars.push(exemplar(T0 + 1 + round, "trace"));
    one
}

#[tokio::test]
async fn seals_and_blocks_do_not_exceed_their_estimates() {
    let load = Load { series: 40, label: 16, samples: 1, histograms: false, appends: 1 };
    for (seed, load) in (900..).zip([
        load,
        Load { appends: 10, ..load },
        Load { label: 2000, ..load },
        Load { series: 2000, label: 300, ..load },
        Load { series: 2000, label: 0, ..load },
        Load { samples: 100, appends: 5, ..load },
        Load { samples: 20, histograms: true, ..load },
    ]) {
        let fixture = Fixture::new(seed).await;
        for seal in 0..5 {
            for round in 0..load.appends {
                append(&fixture, load, seal * load.appends + round).await;
            }
            let estimate = fixture.partition.disk_use();
            assert!(estimate.log > 0);
            let block = block_bytes(&fixture);
            assert!(
                block <= estimate.block,
                "{load:?}: block is {block} bytes, estimate was {estimate:?}"
            );
            let before = lengths(&fixture);
            fixture.partition.seal_low_space().await.unwrap();
            let new = lengths(&fixture).into_iter().filter(|f| !before.contains(f));
            let written = new.map(|(_, len)| len).sum::<u64>();
            assert!(
                written <= estimate.seal,
                "{load:?}: seal is {written} bytes, estimate was {estimate:?}"
            );
            let after = fixture.partition.disk_use();
            let sealed = lengths(&fixture).into_iter().map(|(_, len)| len).sum::<u64>();
            assert_eq!((after.log, after.sealed, after.seal), (0, sealed, 0), "{load:?}");
        }
        let before = fixture.partition.disk_use();
        let fixture = fixture.crash(varve_disk::Crash::Process).await;
        assert_eq!(fixture.partition.disk_use(), before, "{load:?}: after restart");
        assert_eq!(fixture.partition.unsealed_bytes(), 0, "{load:?}: everything is sealed");
    }
}

/// Returns the names and sizes of the partition's files.
fn lengths(fixture: &Fixture) -> Vec<(String, u64)> {
    let names = fixture.disk.list(&dir()).unwrap();
    let len = |name: &String| fixture.disk.open(&dir().join(name)).unwrap().len().unwrap();
    names.into_iter().map(|name| (name.clone(), len(&name))).collect()
}

/// Returns the size in bytes of a block built from all samples.
fn block_bytes(fixture: &Fixture) -> u64 {
    let dir = tempfile::tempdir().unwrap();
    let id = "01ARZ3NDEKTSV4RRFFQ69G5FAV".parse().unwrap();
    let spec = BlockSpec::new(id, tenant("t"), TimeRange::window(window_end(T0 + 1)));
    let mut writer = BlockWriter::create(dir.path(), spec).unwrap();
    let mut all: Vec<_> =
        fixture.partition.select(&tenant("t"), &[], TimeRange::ALL).map(Result::unwrap).collect();
    all.sort_by(|a, b| varve_block::block_order(&a.labels, &b.labels));
    for series in all {
        let (floats, histograms) = series.decode(TimeRange::ALL).unwrap();
        writer.push(&series.labels, floats, histograms, &[exemplar(T0 + 1, "trace")]).unwrap();
    }
    let written = writer.finish().unwrap().files;
    written.iter().map(|(_, path)| path.metadata().unwrap().len()).sum()
}

#[tokio::test]
async fn failed_seal_leaves_no_orphan_files() {
    for (fault, files_remain) in [(1, false), (2, false), (3, true), (4, true)] {
        let fixture = Fixture::new(950 + u64::from(fault)).await;
        fixture.append(floats("a", &[(T0 + 1, 1.0)])).await;
        fixture.partition.seal().await.unwrap();
        let before = lengths(&fixture);
        fixture.append(floats("b", &[(T0 + MINUTE, 2.0)])).await;
        fixture.fault.set(fault);
        fixture.partition.seal().await.unwrap_err();
        let new = |fixture: &Fixture| {
            let new = lengths(fixture).into_iter().filter(|f| !before.contains(f) && f.1 > 0);
            new.filter(|(name, _)| name != "manifest" && name != "index").count()
        };
        // If the failed seal may have replaced the manifest, its files remain until the next seal
        // succeeds.
        assert_eq!(new(&fixture) > 0, files_remain, "fault {fault}: {:?}", lengths(&fixture));
        fixture.partition.seal().await.unwrap();
        assert_eq!(new(&fixture), 2, "fault {fault}: {:?}", lengths(&fixture));
    }
}

#[tokio::test]
async fn failed_seals_on_a_full_disk_do_not_leak_space() {
    let fixture = Fixture::new(960).await;
    let load = Load { series: 400, label: 2000, samples: 1, histograms: false, appends: 1 };
    append(&fixture, load, 0).await;
    let before = fixture.disk.used();
    fixture.disk.set_capacity(before + (64 << 10));
    for _ in 0..3 {
        fixture.partition.seal().await.unwrap_err();
        assert!(fixture.disk.used() < before + (4 << 10), "{} of {before}", fixture.disk.used());
    }
    fixture.disk.set_capacity(u64::MAX);
    fixture.partition.seal().await.unwrap();
}
