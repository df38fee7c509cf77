//! Tests with a store whose create-if-absent stops working after the first check.

use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use varve_bucket::{Bucket, BucketError, Defect, ObjectPath, PutOutcome};
use varve_testkit::{BucketProxy, FakeGcs, Fault};

use crate::common::stores::open;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A server behind a proxy that injects faults.
struct Rig {
    proxy: BucketProxy,
    server: FakeGcs,
    runtime: Runtime,
}

impl Rig {
    fn start() -> Self {
        let runtime = Runtime::new().unwrap();
        let server = runtime.block_on(FakeGcs::start()).unwrap();
        Self { proxy: BucketProxy::start(server.url()).unwrap(), server, runtime }
    }

    /// Opens the bucket as a new process does, and waits for its first check.
    fn process(&self) -> Bucket {
        let key = self.server.service_account_key().replace(self.server.url(), self.proxy.url());
        self.runtime.block_on(async {
            let bucket = open("gs://b/p", [("google_service_account_key".to_owned(), key)].into());
            bucket.wait_for_first_check().await;
            bucket
        })
    }

    fn create(&self, bucket: &Bucket, content: &'static str) -> Result<PutOutcome, BucketError> {
        self.runtime.block_on(bucket.put_if_absent(&path(), content.into()))
    }
}

fn path() -> ObjectPath {
    ObjectPath::from_parts(["manifest"])
}

#[track_caller]
fn assert_defect(error: Option<BucketError>, expected: Defect) {
    let Some(BucketError::Unsuitable { defects, .. }) = error else { panic!("{error:?}") };
    assert_eq!(defects, [expected]);
}

#[test]
fn ignored_condition_suspends_creates_and_deletions_until_a_check_passes() {
    let rig = Rig::start();
    let [first, second] = [(); 2].map(|()| rig.process());
    rig.runtime.block_on(first.put(&path(), "committed".into())).unwrap();
    rig.proxy.set_rule(|_| Fault::IgnoreCondition);
    assert_defect(rig.create(&first, "overwritten").err(), Defect::IgnoresCreate);
    assert_defect(rig.runtime.block_on(second.delete(&path())).err(), Defect::IgnoresCreate);
    assert_eq!(rig.runtime.block_on(first.get(&path(), 100)).unwrap(), "committed");

    rig.proxy.set_rule(|_| Fault::None);
    let restarted = rig.process();
    rig.runtime.block_on(restarted.delete(&path())).unwrap();
    assert_eq!(rig.create(&restarted, "new").unwrap(), PutOutcome::Created);
}

#[test]
fn overwritten_object_starts_a_check_that_suspends_other_processes() {
    let rig = Rig::start();
    let [loser, compactor] = [(); 2].map(|()| rig.process());
    rig.runtime.spawn(loser.clone().watch_suitability(Box::new(|| false)));
    // The read after the create returns the content of a concurrent create that has succeeded too.
    rig.proxy.set_rule(|request| {
        let is_read_back = request.method == "GET" && request.path.ends_with("manifest");
        if is_read_back { Fault::FlipBit } else { Fault::CheckThenWrite }
    });
    assert_eq!(rig.create(&loser, "lost").unwrap(), PutOutcome::Created);
    let deadline = Instant::now() + TIMEOUT;
    while loser.suspension().is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_defect(loser.suspension(), Defect::RacyCreate);
    assert_defect(rig.runtime.block_on(compactor.delete(&path())).err(), Defect::RacyCreate);
}

#[test]
fn throttled_ranged_reads_are_not_a_defect() {
    let rig = Rig::start();
    let bucket = rig.process();
    rig.proxy.set_rule(|request| if request.is_ranged { Fault::Status(503) } else { Fault::None });
    let error = rig.runtime.block_on(bucket.check()).unwrap_err();
    assert!(error.to_string().contains("503 Service Unavailable"), "{error}");
}
