//! Ships the samples of a stopping ingester, whose data directory may be discarded afterward.

use std::sync::OnceLock;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

use crate::Ingester;
use crate::hosted::HostedReplica;

/// Interval between attempts while the bucket is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The parameters of the shipment at a shutdown.
#[derive(Clone, Copy, Debug)]
pub struct FinalShipment {
    /// The time at which the shipment is abandoned.
    pub deadline: Instant,
    /// Whether the partitions without another replica are shipped even without
    /// `ingester.ship_on_shutdown`.
    pub includes_unreplicated: bool,
}

#[derive(Default)]
pub(crate) struct FinalShipmentState {
    plan: OnceLock<FinalShipment>,
    /// The cause of the first failure.
    failure: OnceLock<String>,
}

impl Ingester {
    /// Sets the parameters of the shipment at the shutdown. Call this before the shutdown starts.
    pub fn plan_final_shipment(&self, plan: FinalShipment) {
        let _ = self.final_shipment.plan.set(plan);
    }

    /// Returns the cause if the shutdown has left samples that it should have shipped.
    pub fn final_shipment_failure(&self) -> Option<&str> {
        self.final_shipment.failure.get().map(String::as_str)
    }

    /// Ships the partitions that the plan or the settings select. A failure leaves the samples on disk.
    pub(crate) async fn ship_before_shutdown(&self) {
        let plan = self.final_shipment.plan.get();
        let mut hosted = self.hosted();
        hosted.retain(|hosted| {
            let is_unreplicated =
                hosted.group.is_none() && plan.is_some_and(|at| at.includes_unreplicated);
            (self.config.ship_on_shutdown || is_unreplicated) && !hosted.is_empty()
        });
        let deadline = plan.map(|plan| plan.deadline);
        // Ship concurrently, so that the commits can share catalog versions.
        let outcomes =
            join_all(hosted.iter().map(|hosted| self.ship_until(hosted, deadline))).await;
        if let Some(cause) = outcomes.into_iter().find_map(Result::err) {
            let _ = self.final_shipment.failure.set(cause);
        }
    }

    /// Ships all samples of a partition, and retries transient failures until the deadline.
    async fn ship_until(
        &self,
        hosted: &HostedReplica,
        deadline: Option<Instant>,
    ) -> Result<(), String> {
        let mut cause = "timed out (server.shutdown_timeout)".to_owned();
        let attempts = async {
            loop {
                let Err(error) = self.ship_all(hosted).await else { return true };
                cause = error.to_string();
                if deadline.is_none() || !error.kind().is_retryable() {
                    return false;
                }
                sleep(RETRY_INTERVAL).await;
            }
        };
        let is_shipped = match deadline {
            Some(deadline) => timeout_at(deadline, attempts).await.unwrap_or(false),
            None => attempts.await,
        };
        if is_shipped { Ok(()) } else { Err(format!("partition {}: {cause}", hosted.id)) }
    }
}
