//! Liveness of sources: one that stands still is given up within seconds where another can
//! answer, and a store-gateway that has failed is asked last until it is there again.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::Code;
use varve_cluster::Address;
use varve_model::{Error, ErrorKind};
use varve_wire::v1;
use varve_wire::v1::store_client::StoreClient;

use crate::fan_out::{Ask, Part};
use crate::{Reader, Session};

/// How often a source that has not answered yet is asked whether it is there. It may take twice
/// as long to say so.
const PROBE: Duration = Duration::from_secs(1);
/// How often a store-gateway that has failed is asked that.
const AVOIDED: Duration = Duration::from_secs(60);

impl Session {
    /// Asks one source; one that `has_others` beside it only as long as it is there.
    pub(crate) async fn ask_watched<T>(
        &self,
        (kind, address): (&'static str, &Address),
        scope: v1::Scope,
        ask: &Ask<T>,
        has_others: bool,
    ) -> Result<Part<T>, Error> {
        tokio::select! {
            biased;
            answer = self.ask_one((kind, address), scope, ask) => answer,
            () = self.reader.silence(address), if has_others => {
                let text = format!("{} {address} does not answer any more", kind.replace('_', "-"));
                Err(Error::new(ErrorKind::Unavailable, text))
            }
        }
    }
}

impl Reader {
    /// Has a store-gateway asked last from now on.
    pub(crate) fn avoid(&self, gateway: &Address) {
        if !self.avoided.lock().insert(gateway.to_string()) {
            return;
        }
        let (reader, gateway) = (self.clone(), gateway.clone());
        tokio::spawn(async move {
            let is_listed = || reader.topology().store_gateways().contains(&gateway);
            sleep(AVOIDED).await;
            while is_listed() && !reader.is_there(&gateway).await {
                sleep(AVOIDED).await;
            }
            reader.avoided.lock().remove(&gateway.to_string());
        });
    }

    /// Returns when a process no longer says that it is there.
    async fn silence(&self, address: &Address) {
        sleep(PROBE).await;
        while self.is_there(address).await {
            sleep(PROBE).await;
        }
    }

    async fn is_there(&self, address: &Address) -> bool {
        let Ok(channel) = self.pool.channel(address) else { return false };
        let request = v1::ReplicasRequest { version: 0, only_version: true };
        let answer = timeout(2 * PROBE, StoreClient::new(channel).replicas(request)).await;
        // A process that is no ingester says that.
        answer.is_ok_and(|said| said.err().is_none_or(|no| no.code() == Code::Unimplemented))
    }
}
