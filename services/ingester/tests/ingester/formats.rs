//! Tests that an ingester refuses to start on data in an unsupported format, and keeps that data.

use std::sync::Arc;

use varve_disk::Disk;
use varve_wal::{EntryKind, SegmentLog, SegmentLogConfig};

use crate::common::Node;

#[tokio::test]
async fn log_from_before_replication_is_rejected_and_kept() {
    let node = Node::new(&[3]);
    let (disk, dir): (Arc<dyn Disk>, _) =
        (Arc::new(node.disk.clone()), node.scratch.path().join("log"));
    let config = SegmentLogConfig { segment_bytes: 256 << 10, ..SegmentLogConfig::default() };
    let open = || SegmentLog::open(Arc::clone(&disk), &dir, config.clone()).unwrap();
    open().partition(3).append(EntryKind::Blank, Default::default()).await.unwrap();

    let error = node.try_start().await.err().unwrap().to_string();
    let expected = format!("log 3 in {}: a log without a replica ID predates", dir.display());
    assert!(error.contains(&expected), "{error}");
    assert!(open().partition(3).held_bytes() > 0);
}
