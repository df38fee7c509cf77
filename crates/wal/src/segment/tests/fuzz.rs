//! Fuzz tests: a segment file with arbitrary bytes is rejected or treated as empty, and never
//! causes a panic.

use std::io::IoSlice;
use std::sync::Arc;

use proptest::prelude::*;
use varve_disk::{Disk, SimDisk};

use super::{dir, open};
use crate::Position;
use crate::segment::format::{
    BatchHeader, FIRST_BATCH, KIND_PURGE, KIND_VOTE, RecordHeader, SegmentHeader,
};

fn start_with(bytes: &[u8]) {
    let disk = SimDisk::new(0);
    disk.create_dir_all(dir()).unwrap();
    let file = disk.create(&dir().join("00000003.segment")).unwrap();
    file.write_at(0, &[IoSlice::new(bytes)]).unwrap();
    // Recovery may succeed or fail, as long as it does not panic.
    drop(open(&disk));
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..6000)) {
        start_with(&bytes);
    }

    #[test]
    fn arbitrary_records_after_valid_headers_never_panic(
        body in proptest::collection::vec(any::<u8>(), 0..500),
        (len, count) in (any::<u32>(), any::<u32>()),
        (previous, end) in (any::<u64>(), any::<u64>()),
        consistent in any::<bool>(),
    ) {
        let header = SegmentHeader { generation: 5, previous, previous_end: end };
        let batch = BatchHeader {
            generation: 5,
            offset: FIRST_BATCH,
            synced: FIRST_BATCH,
            body: if consistent { body.len() as u32 } else { len },
            records: if consistent { 1 } else { count },
        };
        let mut bytes = header.encode().to_vec();
        bytes.resize(FIRST_BATCH as usize, 0);
        bytes.extend(batch.encode());
        bytes.extend(body);
        start_with(&bytes);
    }

    #[test]
    fn intact_records_of_any_kind_never_panic(
        records in proptest::collection::vec(
            (
                0..2_u32,
                prop_oneof![any::<u8>(), KIND_PURGE..=KIND_VOTE, 2_u8..=8],
                0..3_u64,
                prop_oneof![any::<u64>(), Just(u64::MAX), 0..6_u64],
                proptest::collection::vec(prop_oneof![any::<u8>(), 0..3_u8], 0..200),
            ),
            1..12,
        ),
    ) {
        let header = SegmentHeader { generation: 5, previous: 0, previous_end: 0 };
        let mut body = Vec::new();
        for (partition, kind, term, index, payload) in &records {
            let position = Position { term: *term, index: *index };
            let record = RecordHeader::new(5, (*partition, *kind, position), payload);
            body.extend(record.encode());
            body.extend(payload);
            body.resize(body.len().next_multiple_of(8), 0);
        }
        let batch = BatchHeader {
            generation: 5,
            offset: FIRST_BATCH,
            synced: FIRST_BATCH,
            body: body.len() as u32,
            records: records.len() as u32,
        };
        let mut bytes = header.encode().to_vec();
        bytes.resize(FIRST_BATCH as usize, 0);
        bytes.extend(batch.encode());
        bytes.extend(body);
        start_with(&bytes);
    }
}

#[tokio::test]
async fn truncated_segment_header_is_ignored() {
    let header = SegmentHeader { generation: 5, previous: 0, previous_end: 0 }.encode();
    for len in 0..header.len() {
        let disk = SimDisk::new(0);
        disk.create_dir_all(dir()).unwrap();
        let file = disk.create(&dir().join("00000003.segment")).unwrap();
        file.write_at(0, &[IoSlice::new(&header[..len])]).unwrap();
        let log = open(&disk).unwrap();
        assert_eq!(super::append(&*log.partition(0), b"x").await.unwrap(), 1, "{len} bytes");
    }
}

#[test]
fn recovery_ignores_unrelated_files() {
    let disk = SimDisk::new(0);
    disk.create_dir_all(dir()).unwrap();
    disk.create(&dir().join("notes.txt")).unwrap();
    disk.create(&dir().join("x.segment")).unwrap();
    drop(open(&disk).unwrap());
    assert_eq!(Disk::list(&*Arc::new(disk), dir()).unwrap(), ["notes.txt", "x.segment"]);
}
