//! Tests that an intact segment in an unsupported format is rejected, and does not count as corrupt.

use varve_disk::{Disk, SimDisk, write_file_atomic};

use super::{dir, open};
use crate::segment::format::{
    BatchHeader, FIRST_BATCH, RECORD_HEADER, RecordHeader, SegmentHeader,
};
use crate::{LogError, Position};

const HEADER: SegmentHeader = SegmentHeader { generation: 1, previous: 0, previous_end: 0 };

fn assert_rejected(segment: &[u8], cause: &str) {
    let (disk, path) = (SimDisk::new(0), dir().join("00000000.segment"));
    disk.create_dir_all(dir()).unwrap();
    write_file_atomic(&disk, &path, segment).unwrap();
    let Err(error @ LogError::Format { .. }) = open(&disk) else { panic!("expected: {cause}") };
    let expected = format!("failed to read WAL segment {}: {cause}", path.display());
    assert!(error.to_string().starts_with(&expected), "{error}");
}

#[test]
fn record_kinds_from_before_the_first_release_are_rejected() {
    for (kind, name) in [(1, "1"), (0x80, "0x80")] {
        let (offset, body) = (FIRST_BATCH, RECORD_HEADER as u32);
        let batch = BatchHeader { generation: 1, offset, synced: offset, body, records: 1 };
        let mut segment = HEADER.encode().to_vec();
        segment.resize(FIRST_BATCH as usize, 0);
        segment.extend(batch.encode());
        segment.extend(RecordHeader::new(1, (0, kind, Position::default()), &[]).encode());
        assert_rejected(&segment, &format!("record kind {name} predates release 0.1.0"));
    }
}

#[test]
fn newer_segment_version_is_rejected() {
    let mut header = HEADER.encode();
    header[8] = 2;
    let crc = crc32c::crc32c(&header[..48]);
    header[48..52].copy_from_slice(&crc.to_le_bytes());
    assert_rejected(&header, "format 2 requires a newer build");
}
