//! Ensures that queries of a tenant read every partition that holds its samples (rule T-9).
//!
//! A query reads only the partitions within the tenant's reach, which always include the tenant's
//! first partition. Before a replica accepts a tenant's first batch in any other partition, the
//! cluster table must extend the reach to that partition. A majority of the first partition's
//! replicas must also have that table version, so that they report it to outdated readers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use varve_cluster::{Topology, partition_order};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::HostedReplica;

/// How long an append waits for the controller to extend a tenant's reach.
const REACH_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between reports to the controller while an append is waiting.
const REACH_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Ingester {
    /// Waits until `hosted` may accept batches of `tenant`. Returns the result of
    /// [`Ingester::earlier_heads_until`] for the tenant's first batch.
    ///
    /// # Errors
    /// Returns `OutOfReach` if the cluster table cannot be changed or announced in time.
    pub(crate) async fn admit_tenant(
        &self,
        hosted: &HostedReplica,
        tenant: &str,
        topology: &Topology,
    ) -> Result<i64> {
        if let Some(until) = hosted.admitted_tenants.read().get(tenant) {
            return Ok(*until);
        }
        if topology.enforces_reach(hosted.replica) {
            // Boxing keeps the future of every append small.
            Box::pin(self.ensure_reach(hosted, tenant, topology)).await?;
        }
        let until = self.earlier_heads_until(hosted, tenant);
        Ok(*hosted.admitted_tenants.write().entry(tenant.to_owned()).or_insert(until))
    }

    /// Waits until all queries of `tenant` read the partition of `hosted`.
    async fn ensure_reach(
        &self,
        hosted: &HostedReplica,
        tenant: &str,
        topology: &Topology,
    ) -> Result<()> {
        let order = partition_order(tenant, topology.partitions());
        let required = (1..).zip(&order).find(|(_, partition)| **partition == hosted.id);
        if let Some((required @ 2.., _)) = required {
            let failed =
                || IngesterError::OutOfReach { tenant: tenant.into(), partition: hosted.id };
            let topology = self.extend_reach(tenant, required).await.ok_or_else(failed)?;
            let first = topology.groups().filter(|g| g.partition == order[0] && !g.has_shipped);
            let announced = join_all(first.map(|g| self.announce_to_group(g, topology.version())));
            if topology.group(order[0]).is_none() || announced.await.contains(&false) {
                return Err(failed());
            }
        }
        Ok(())
    }

    /// Requests a reach of at least `required`, and returns the first topology that has it.
    async fn extend_reach(&self, tenant: &str, required: u32) -> Option<Arc<Topology>> {
        let extended = async {
            loop {
                let topology = Arc::clone(&self.topology.borrow());
                if topology.reach(tenant) >= required {
                    return topology;
                }
                {
                    let mut requests = self.required_reach.lock();
                    let request = requests.entry(tenant.to_owned()).or_default();
                    *request = required.max(*request);
                }
                self.pool.report_now();
                sleep(REACH_POLL_INTERVAL).await;
            }
        };
        timeout(REACH_TIMEOUT, extended).await.ok()
    }
}
