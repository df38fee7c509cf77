//! Reports which replica groups a request has covered, so that its sender can tolerate the failure
//! of other ingesters.

use std::collections::BTreeMap;

use varve_wire::v1;

use crate::Ingester;
use crate::error::Result;
use crate::hosted::HostedReplica;

impl Ingester {
    /// Runs `work`, which applies to the groups that this ingester leads, and also returns the local
    /// replicas. A replica is marked as up to date only if it had all acknowledged writes before
    /// `work` started, and led its group until `work` ended.
    pub(crate) async fn with_leadership<T>(
        &self,
        work: impl Future<Output = Result<T>>,
    ) -> Result<(T, v1::ReplicasResponse)> {
        let before = self.leader_terms();
        let mut response = self.run_replicas(v1::ReplicasRequest::default()).await;
        let result = work.await?;
        let after = self.leader_terms();
        for status in &mut response.replicas {
            let term = before.get(&status.replica);
            status.up_to_date &= term.is_some() && term == after.get(&status.replica);
        }
        Ok((result, response))
    }

    /// Returns the Raft term of each local leader, by replica ID.
    fn leader_terms(&self) -> BTreeMap<u64, u64> {
        let term = |hosted: &HostedReplica| hosted.group.as_ref().map_or(0, |g| g.status().term);
        let leaders = self.hosted().into_iter().filter(|hosted| hosted.leads());
        leaders.map(|hosted| (hosted.replica, term(&hosted))).collect()
    }
}
