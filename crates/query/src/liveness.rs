//! Liveness checks of sources. A call to a hung source is abandoned within seconds if another
//! source can take over. A store-gateway that has failed gets the lowest priority until it
//! recovers.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::Code;
use varve_cluster::Address;
use varve_model::{Error, ErrorKind};
use varve_wire::v1;
use varve_wire::v1::store_client::StoreClient;

use crate::fan_out::{SourceCall, SourceResponse};
use crate::peer::Target;
use crate::{Meter, Reader, Session};

/// Interval between liveness probes of a source with a pending call. A probe times out after twice
/// this interval.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between liveness probes of a store-gateway that has failed.
const RECOVERY_PROBE_INTERVAL: Duration = Duration::from_secs(60);

impl Session {
    /// Calls one source. `has_others` indicates that another source could take over. In that case,
    /// the call fails as soon as the source fails a liveness probe.
    pub(crate) async fn call_with_liveness<T>(
        &self,
        target: &Target<'_>,
        scope: v1::Scope,
        call: &SourceCall<T>,
        has_others: bool,
    ) -> Result<SourceResponse<T>, Error> {
        tokio::select! {
            biased;
            response = self.call_source(target, scope, call) => response,
            () = self.reader.wait_until_dead(target.address), if has_others => {
                Err(Error::new(ErrorKind::Unavailable, format!("{target} stopped responding")))
            }
        }
    }
}

impl Reader {
    /// Gives a store-gateway the lowest priority until it passes a liveness probe.
    pub(crate) fn deprioritize(&self, gateway: &Address) {
        if !self.deprioritized.lock().insert(gateway.to_string()) {
            return;
        }
        // The task outlives the request, which ends only when all copies of its meter are dropped.
        let (reader, gateway) = (self.clone().with_meter(Meter::default()), gateway.clone());
        varve_runtime::spawn(async move {
            let is_listed = || reader.topology().store_gateways().contains(&gateway);
            sleep(RECOVERY_PROBE_INTERVAL).await;
            while is_listed() && !reader.is_alive(&gateway).await {
                sleep(RECOVERY_PROBE_INTERVAL).await;
            }
            reader.deprioritized.lock().remove(&gateway.to_string());
        });
    }

    /// Returns once a process fails a liveness probe.
    pub(crate) async fn wait_until_dead(&self, address: &Address) {
        sleep(PROBE_INTERVAL).await;
        while self.is_alive(address).await {
            sleep(PROBE_INTERVAL).await;
        }
    }

    async fn is_alive(&self, address: &Address) -> bool {
        let Ok(channel) = self.pool.channel(address) else { return false };
        let request = v1::ReplicasRequest { only_version: true, ..Default::default() };
        let response =
            timeout(2 * PROBE_INTERVAL, StoreClient::new(channel).replicas(request)).await;
        // A process that is not an ingester returns UNIMPLEMENTED, which also proves that it is
        // alive.
        response.is_ok_and(|result| {
            result.err().is_none_or(|status| status.code() == Code::Unimplemented)
        })
    }
}
