//! Tests that an intact segment in an unsupported format is rejected, and does not count as corrupt.

use varve_disk::{Disk, SimDisk, write_file_atomic};

use super::{dir, open};
use crate::LogError;
use crate::segment::format::SegmentHeader;

#[test]
fn newer_segment_version_is_rejected() {
    let mut header = SegmentHeader { generation: 1, previous: 0, previous_end: 0 }.encode();
    header[8] = 2;
    let crc = crc32c::crc32c(&header[..48]);
    header[48..52].copy_from_slice(&crc.to_le_bytes());
    let (disk, path) = (SimDisk::new(0), dir().join("00000000.segment"));
    disk.create_dir_all(dir()).unwrap();
    write_file_atomic(&disk, &path, &header).unwrap();

    let Err(error @ LogError::Format { .. }) = open(&disk) else {
        panic!("expected a format error")
    };
    let cause = "format 2 requires a newer build";
    let expected = format!("failed to read WAL segment {}: {cause}", path.display());
    assert!(error.to_string().starts_with(&expected), "{error}");
}
