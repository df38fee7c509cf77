//! Tests for HA deduplication. Only one server's samples are stored, and the other server's samples
//! are reported as accepted.

use futures::poll;
use varve_model::TimeRange;
use varve_wire::batch::WriteBatch;

use super::harness::{Fixture, T0, exemplar, floats, tenant};
use crate::{AppendLimits, AppendOutcome, HeadError, Result};

const SECOND: i64 = 1_000;
const A: u64 = 0xa;
const B: u64 = 0xb;

impl Fixture {
    async fn send(&self, server: u64, seconds: i64) -> Result<AppendOutcome> {
        self.partition.append_ha(server, scrape(seconds).encode(), AppendLimits::default()).await
    }

    /// Returns the stored timestamps, in seconds after T0.
    fn seconds(&self) -> Vec<i64> {
        let all = self.all(&tenant("t"));
        all.values().flat_map(|samples| samples.keys()).map(|t| (t - T0) / SECOND).collect()
    }
}

fn scrape(seconds: i64) -> WriteBatch {
    floats("up", &[(T0 + seconds * SECOND, seconds as f64)])
}

#[tokio::test]
async fn only_one_server_of_an_ha_pair_is_stored() {
    let fixture = Fixture::new(1).await;
    let mut references = Vec::new();
    for seconds in [0, 15, 30, 45] {
        for (server, seconds) in [(A, seconds), (B, seconds + 5)] {
            let outcome = fixture.send(server, seconds).await.unwrap();
            assert_eq!((outcome.samples, outcome.refusals.len()), (1, 0));
            references.extend(outcome.references);
        }
    }
    // The series had no deduplication state when the second server appeared, so its first samples
    // are stored.
    assert_eq!(fixture.seconds(), [0, 5, 15, 20, 30, 45]);
    assert_eq!(references, [references[0]; 8]);
    assert_eq!(fixture.metrics.deduplicated.get(), 2);
    // The first server stops sending.
    for seconds in [65, 80] {
        fixture.send(B, seconds).await.unwrap();
    }
    assert_eq!(fixture.seconds(), [0, 5, 15, 20, 30, 45, 65, 80]);
}

/// Prometheus sends exemplars separately from their samples.
#[tokio::test]
async fn exemplars_are_stored_only_from_the_elected_server() {
    let fixture = Fixture::new(4).await;
    for seconds in [0, 15, 30, 45, 60] {
        for (server, name, seconds) in [(A, "a", seconds), (B, "b", seconds + 5)] {
            fixture.send(server, seconds).await.unwrap();
            let mut exemplar_only = scrape(seconds);
            exemplar_only.series[0].floats = Default::default();
            let id = format!("{name}{seconds}");
            exemplar_only.series[0].exemplars.push(exemplar(T0 + seconds * SECOND, &id));
            let sent = fixture.partition.append_ha(
                server,
                exemplar_only.encode(),
                AppendLimits::default(),
            );
            assert_eq!(sent.await.unwrap().exemplars, 1, "{id}");
        }
    }
    let result = fixture.partition.exemplars(&tenant("t"), &[Vec::new()], TimeRange::ALL).unwrap();
    let ids = result.values[0].exemplars.iter().map(|e| e.labels.get("trace_id").to_owned());
    assert_eq!(ids.collect::<Vec<_>>(), ["a0", "b5", "a15", "b20", "a30", "a45", "a60"]);
}

#[tokio::test]
async fn out_of_order_samples_from_a_single_server_are_stored() {
    let fixture = Fixture::new(2).await;
    for seconds in [0, 60, 30, 15] {
        fixture.send(A, seconds).await.unwrap();
    }
    assert_eq!(fixture.seconds(), [0, 15, 30, 60]);
}

/// A sender does not resend acknowledged samples, so a duplicate is acknowledged only once the
/// original is durable.
#[tokio::test]
async fn duplicate_is_acknowledged_only_if_the_original_is_durable() {
    let fixture = Fixture::new(3).await;
    for (server, seconds) in [(A, 0), (B, 5), (A, 15), (A, 30)] {
        fixture.send(server, seconds).await.unwrap();
    }
    let mut first = Box::pin(fixture.send(A, 45));
    assert!(poll!(&mut first).is_pending());
    let mut duplicate = Box::pin(fixture.send(B, 50));
    assert!(poll!(&mut duplicate).is_pending());
    drop(first);
    // A batch that starts after the failure succeeds, even while earlier ones must be retried.
    let mut later = Box::pin(fixture.send(B, 33));
    assert!(poll!(&mut later).is_pending());
    let error = duplicate.await.unwrap_err();
    assert!(matches!(error, HeadError::HaOriginalLost), "{error}");
    assert_eq!(later.await.unwrap().samples, 1);

    let (first, duplicate) = tokio::join!(fixture.send(A, 60), fixture.send(B, 65));
    assert_eq!((first.unwrap().samples, duplicate.unwrap().samples), (1, 1));
    assert_eq!(*fixture.seconds().last().unwrap(), 60);
}
