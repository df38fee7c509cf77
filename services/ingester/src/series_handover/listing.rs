//! The substitute for a handover from a node of release 0.1.0: the new replica lists the recent series
//! like a querier. They keep their places under the limits, but their HA writers are unknown.

use futures::stream::{StreamExt, TryStreamExt};
use tonic::Status;
use varve_cluster::{GroupMember, MAX_MESSAGE};
use varve_wire::v1;
use varve_wire::v1::store_client::StoreClient;

use super::HandoverFrames;
use crate::Ingester;

/// Maximum age of the newest sample of a series that counts as active, in milliseconds.
const ACTIVE_MS: i64 = 20 * 60_000;

impl Ingester {
    /// Returns the series in `scope` for which `member` has recent samples.
    ///
    /// # Errors
    /// Returns the errors of the `HandOver` call.
    pub(super) async fn list_series(
        &self,
        partition: u32,
        member: &GroupMember,
        scope: &v1::Scope,
    ) -> Result<HandoverFrames, Status> {
        let channel = self.pool.channel(&member.address);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = StoreClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        let request =
            v1::ReplicasRequest { version: 0, only_version: false, partitions: vec![partition] };
        let replicas = client.replicas(request).await?.into_inner().replicas;
        let Some(status) = replicas.iter().find(|status| status.replica == member.replica) else {
            return Err(Status::not_found("the ingester has no data of the replica"));
        };
        if !status.up_to_date {
            return Err(Status::unavailable("the replica may lack acknowledged entries"));
        }
        let start = self.clock.now_ms().saturating_sub(ACTIVE_MS);
        let scope = v1::Scope { start, replicas: vec![member.replica], ..scope.clone() };
        let request = v1::SeriesRequest { scope: Some(scope), ..Default::default() };
        Ok(client.series(request).await?.into_inner().map_ok(to_handover_frame).boxed())
    }
}

fn to_handover_frame(frame: v1::SeriesFrame) -> v1::HandOverFrame {
    let moved =
        |labels| v1::MovedSeries { labels, age: Some(0), newest: i64::MIN, writer: 0, interval: 0 };
    v1::HandOverFrame { series: frame.labels.into_iter().map(moved).collect() }
}
