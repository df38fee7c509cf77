//! Tests that a corrupt sealed file never causes a panic, and that the error reports the file name
//! and the offset.

use std::path::PathBuf;
use std::sync::Arc;

use proptest::prelude::*;
use varve_disk::{Crash, Disk, read_file};
use varve_model::{ErrorKind, TimeRange};

use super::harness::{Fixture, HOUR, T0, dir, exemplar, floats, open, tenant, value};
use crate::HeadError;
use crate::seal::{decode_chunk_index, decode_series, wrap};

async fn sealed(seed: u64) -> (Fixture, Vec<PathBuf>) {
    let fixture = Fixture::new(seed).await;
    let samples: Vec<(i64, f64)> = (1..=200).map(|i| (T0 + i * 60_000, i as f64 / 3.0)).collect();
    let mut batch = floats("a", &samples);
    batch.series[0].exemplars.push(exemplar(T0 + 4 * HOUR, "x"));
    super::harness::push(&mut batch.series[0], T0 + 5 * HOUR, &value(4), 3);
    fixture.append(batch).await;
    fixture.partition.seal().await.unwrap();
    let mut names = fixture.disk.list(&dir()).unwrap();
    // A damaged index file is no error, because it is derived from the other files.
    names.retain(|name| name != "index");
    assert_eq!(names.len(), 3, "{names:?}");
    (fixture, names.into_iter().map(|n| dir().join(n)).collect())
}

#[tokio::test]
async fn flipped_bytes_are_detected_on_open() {
    let (fixture, files) = sealed(30).await;
    fixture.disk.crash(Crash::Process);
    let Fixture { disk, clock, partition, .. } = fixture;
    drop(partition);
    for path in files {
        let disk = disk.reboot();
        let len = read_file(&disk, &path, 1 << 20).unwrap().len();
        for at in (0..len).step_by(1 + len / 60) {
            assert!(disk.flip(&path, at));
            let opened = open(Arc::new(disk.clone()), "/data", Arc::clone(&clock)).await;
            let Err(HeadError::Corrupt { path: reported, .. }) = &opened else {
                let error = opened.err();
                panic!("corruption at byte {at} of {} was not detected: {error:?}", path.display());
            };
            assert_eq!(reported, &path);
            assert_eq!(opened.err().unwrap().kind(), ErrorKind::Corrupt);
            assert!(disk.flip(&path, at));
        }
        open(Arc::new(disk.clone()), "/data", Arc::clone(&clock)).await.unwrap();
    }
}

#[tokio::test]
async fn corruption_after_open_fails_only_the_affected_read() {
    let (fixture, files) = sealed(31).await;
    let chunks = files.iter().find(|f| f.extension().is_some_and(|e| e == "chunks")).unwrap();
    assert!(fixture.disk.flip(chunks, 12));
    let errors =
        fixture.partition.select(&tenant("t"), &[], TimeRange::ALL).filter_map(Result::err);
    let errors: Vec<HeadError> = errors.collect();
    assert!(matches!(&errors[..], [HeadError::Corrupt { offset: 8, .. }]), "{errors:?}");
    fixture.append(floats("b", &[(T0 + 6 * HOUR, 1.0)])).await;
}

#[tokio::test]
async fn open_fails_if_a_sealed_file_is_missing() {
    for extension in ["chunks", "series"] {
        let (fixture, files) = sealed(32).await;
        let missing = files.iter().find(|f| f.extension().is_some_and(|e| e == extension)).unwrap();
        fixture.disk.remove(missing).unwrap();
        fixture.disk.crash(Crash::Process);
        let Fixture { disk, clock, partition, .. } = fixture;
        drop(partition);
        let error = open(Arc::new(disk.reboot()), "/data", clock).await.err().unwrap();
        assert!(error.to_string().contains(missing.to_str().unwrap()), "{error}");
    }
}

#[tokio::test]
async fn unsupported_formats_are_rejected_and_are_not_corruption() {
    let (Fixture { disk, clock, partition, .. }, files) = sealed(34).await;
    disk.crash(Crash::Process);
    drop(partition);
    let disk = disk.reboot();
    let read = |suffix: &str| {
        let path = files.iter().find(|path| path.to_str().unwrap().ends_with(suffix)).unwrap();
        (path, read_file(&disk, path, 1 << 20).unwrap())
    };
    let check = async |suffix: &str, content: &[u8], cause: &str| {
        let (path, original) = read(suffix);
        varve_disk::write_file_atomic(&disk, path, content).unwrap();
        let error = open(Arc::new(disk.clone()), "/data", Arc::clone(&clock)).await.err().unwrap();
        assert_eq!(error.kind(), ErrorKind::Internal, "{error}");
        assert!(error.to_string().contains(&format!("{}: {cause}", path.display())), "{error}");
        varve_disk::write_file_atomic(&disk, path, &original).unwrap();
    };
    let body = |suffix: &str| {
        let (_, bytes) = read(suffix);
        bytes[8..bytes.len() - 4].to_vec()
    };

    let manifest = body("manifest");
    check("manifest", &wrap(b"VRVHEAD2", &manifest), "format 2 requires a newer build").await;
    check("series", &wrap(b"VRVSERS1", &body("series")), "format 1 predates release 0.1.0").await;
    let (_, mut chunks) = read("chunks");
    let last = chunks.len() - 1;
    (chunks[7], chunks[last]) = (b'2', b'2');
    check("chunks", &chunks, "format 2 predates release 0.1.0").await;
    open(Arc::new(disk.clone()), "/data", Arc::clone(&clock)).await.unwrap();
}

/// Invalid contents with a valid checksum may be accepted or rejected, but must not cause a panic.
#[tokio::test]
async fn invalid_manifest_and_series_contents_never_panic() {
    let (fixture, files) = sealed(33).await;
    let cut = fixture.partition.cut(T0 + 2 * HOUR, true).await.unwrap().unwrap();
    let versions = [(tenant("t"), 3)].into_iter().collect();
    fixture.partition.shipped(&cut, versions).await.unwrap();
    fixture.append(floats("b", &[(T0 + 6 * HOUR, 1.0)])).await;
    fixture.partition.seal().await.unwrap();
    fixture.disk.crash(Crash::Process);
    let Fixture { disk, clock, partition, .. } = fixture;
    drop(partition);
    for path in files.iter().filter(|f| f.extension().is_none_or(|e| e == "series")) {
        let good = read_file(&disk.reboot(), path, 1 << 20).unwrap();
        let (magic, body) = (good[..8].try_into().unwrap(), &good[8..good.len() - 4]);
        for at in 0..body.len() {
            let disk = disk.reboot();
            let mut body = body.to_vec();
            body[at] ^= [1, 0x40, 0x80, 0xff][at % 4];
            varve_disk::write_file_atomic(&disk, path, &wrap(magic, &body)).unwrap();
            let opened = open(Arc::new(disk.clone()), "/data", Arc::clone(&clock)).await;
            if let Ok(partition) = opened {
                let read = partition.select(&tenant("t"), &[], TimeRange::ALL);
                read.for_each(|series| drop(series.map(|s| s.decode(TimeRange::ALL))));
            }
            disk.crash(Crash::Process);
            let disk = disk.reboot();
            varve_disk::write_file_atomic(&disk, path, &good).unwrap();
        }
    }
}

#[test]
fn chunk_index_rejects_duplicate_or_invalid_references() {
    // Builds an index with the references 1, 3 and 3 + `last` (zigzag-encoded), each with one
    // chunk.
    let index = |last: u8| {
        let mut bytes = vec![1, 1, b't', 3];
        for step in [2, 4, last] {
            bytes.extend([step, 1, 0, 3, 2, 4, 9, 9]);
        }
        let mut references = Vec::new();
        decode_chunk_index(&bytes, 8 + 3 * 9, |_, reference, _| references.push(reference))
            .map(|()| references)
    };
    assert_eq!(index(1).unwrap(), [1, 3, 2]);
    assert_eq!(index(2).unwrap(), [1, 3, 4]);
    for last in [0, 3, 9] {
        assert!(index(last).is_err(), "{last}");
    }
}

proptest! {
    #[test]
    fn arbitrary_index_and_series_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = decode_chunk_index(&bytes, 1 << 20, |_, _, _| {});
        let _ = decode_series(&bytes, u64::MAX, |_, _, _| {});
    }

    /// Mutates a valid index, so that the input reaches deeper into the decoder.
    #[test]
    fn corrupt_indexes_never_panic(at in 0usize..40, to: u8, cut in 0usize..60) {
        let mut bytes = vec![1, 1, b't', 1, 2, 2];
        for _ in 0..2 {
            bytes.extend([0, 3, 2, 4, 9, 5]);
        }
        prop_assert!(decode_chunk_index(&bytes, 18, |_, _, _| ()).is_ok());
        let at = at % bytes.len();
        bytes[at] = to;
        bytes.truncate(cut);
        let _ = decode_chunk_index(&bytes, 18, |_, _, _| {});
    }
}
