//! Tests for the usage counters and the deletion records. `tests/system/tenant_management` tests
//! the whole service.

use std::time::{Duration, Instant};

use prometheus::Registry;
use varve_bucket::{Bucket, BucketConfig, paths};
use varve_model::{ErrorKind, TenantId};
use varve_service::{DeletionState, OTHER_TENANTS, TenantDeletion, UsageMeter};
use varve_wire::v1::{TenantUsage, TenantUsageResponse};

use crate::records::{self, Record, Records};
use crate::usage::sum;
use crate::wipe::may_follow_purge;

fn tenant(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

fn deletion(state: DeletionState) -> Option<TenantDeletion> {
    Some(TenantDeletion { state, requested_ms: 1, purge_at_ms: 2, changed_ms: 3 })
}

fn bucket(name: &str) -> Bucket {
    Bucket::open(&format!("memory://{name}"), &BucketConfig::default(), &Registry::new()).unwrap()
}

#[test]
fn meter_sums_excess_tenants_until_an_idle_tenant_is_removed() {
    let (meter, start) = (UsageMeter::new(2), Instant::now());
    let write = |name: &str, samples: u64| meter.record_write(&tenant(name), samples, []);
    let tick = |minute: u64| {
        let at = |minute: u64| start + Duration::from_secs(60 * minute);
        meter.tick((at(minute - 1), at(minute)), Duration::from_secs(120));
    };
    let accepted = |name: &str| meter.snapshot().get(name).map(|usage| usage.accepted_samples);
    [("a", 1), ("b", 2), ("c", 4), ("d", 8)].into_iter().for_each(|(name, n)| write(name, n));
    assert_eq!(["a", "b", "c", OTHER_TENANTS].map(accepted), [Some(1), Some(2), None, Some(12)]);
    for minute in 1..=3 {
        assert_eq!(accepted("b"), Some(2));
        write("a", 120);
        tick(minute);
    }
    assert_eq!(meter.snapshot()["a"].samples_per_second, 2.0);
    write("c", 4);
    assert_eq!(["a", "b", "c", OTHER_TENANTS].map(accepted), [Some(361), None, Some(4), None]);
}

#[test]
fn sum_uses_the_newest_stored_size_and_the_busiest_distributor() {
    let report = |version: u64, bytes: u64, rate: f64| {
        let usage = TenantUsage {
            stored_bytes: Some(bytes),
            samples_per_second: rate,
            max_distributor_samples_per_second: rate,
            ..TenantUsage::default()
        };
        TenantUsageResponse {
            tenants: [("a".to_owned(), usage)].into(),
            catalog_versions: [("a".to_owned(), version)].into(),
        }
    };
    let total = &sum([report(4, 900, 1.0), report(6, 500, 4.0), report(5, 700, 2.0)])["a"];
    let rates = (total.samples_per_second, total.max_distributor_samples_per_second);
    assert_eq!((total.stored_bytes, rates), (Some(500), (7.0, 4.0)));
}

#[tokio::test]
async fn purge_cannot_start_after_a_cancellation() {
    let (bucket, id) = (bucket("canceled"), tenant("a*"));
    let scheduled = deletion(DeletionState::Scheduled);
    let first = Record::default().next(scheduled);
    let first = records::append(&bucket, &id, first).await.unwrap().unwrap();
    let canceled = records::append(&bucket, &id, first.next(None)).await.unwrap().unwrap();
    let purging = records::append(&bucket, &id, first.next(deletion(DeletionState::Purging)));
    assert_eq!(purging.await.unwrap(), None);
    assert_eq!(records::newest(&bucket, &id).await.unwrap(), canceled);
    assert_eq!(records::newest(&bucket, &tenant("a")).await.unwrap(), Record::default());
}

#[tokio::test]
async fn damaged_record_does_not_hide_other_deletions() {
    let (bucket, scheduled) = (bucket("damaged"), deletion(DeletionState::Scheduled));
    bucket.put(&paths::tenant_deletion(&tenant("a"), 1), "{".into()).await.unwrap();
    let record = Record { number: 1, deletion: scheduled, limits: Some("kept".into()) };
    records::append(&bucket, &tenant("b"), record.clone()).await.unwrap();
    // A copy from release 0.3.0 lacks the limits.
    let mut all = Records::from([(tenant("b"), Record { limits: None, ..record.clone() })]);
    assert_eq!(records::update(&bucket, &mut all).await.unwrap_err().kind, ErrorKind::Corrupt);
    assert_eq!(all, Records::from([(tenant("b"), record)]));
}

#[test]
fn caches_are_wiped_once_after_a_purge_even_if_the_name_was_restored() {
    let deleted = Record { number: 3, deletion: deletion(DeletionState::Deleted), limits: None };
    assert_eq!([0, 2, 3].map(|handled| may_follow_purge(&deleted, handled)), [true, true, false]);
    let restored = Record { number: 4, deletion: None, limits: None };
    assert_eq!([1, 2, 3].map(|handled| may_follow_purge(&restored, handled)), [true, true, false]);
}
