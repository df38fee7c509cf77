//! gRPC calls to the distributors and to the node that tracks the senders (the owner).

use std::time::Duration;

use futures::future::join_all;
use tonic::Status;
use varve_cluster::{Address, Channel, MAX_MESSAGE, Pool};
use varve_model::{Error, ErrorKind, TenantId};
use varve_service::TenantProgress;
use varve_wire::v1::ruler_client::RulerClient;
use varve_wire::v1::writers_client::WritersClient;
use varve_wire::{status, v1};

/// Timeout for fetching the senders from the owner.
const OWNER_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a poll, so that one unresponsive node does not delay the rules.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// The outcome of polling all distributors.
#[derive(Default)]
pub(crate) struct Poll {
    /// The responses, each with the address of its distributor.
    pub(crate) reports: Vec<(String, v1::SendersResponse)>,
    /// The errors, each with the address of its distributor.
    pub(crate) failures: Vec<(String, Error)>,
}

/// Fetches the sender statistics of all `distributors` concurrently.
pub(crate) async fn poll_distributors(pool: &Pool, distributors: &[Address]) -> Poll {
    let poll = |address| poll_distributor(pool, address);
    let responses = join_all(distributors.iter().map(poll));
    let mut poll = Poll::default();
    for (address, response) in distributors.iter().zip(responses.await) {
        match response {
            Ok(report) => poll.reports.push((address.to_string(), report)),
            Err(error) => poll.failures.push((address.to_string(), error)),
        }
    }
    poll
}

async fn poll_distributor(pool: &Pool, address: &Address) -> Result<v1::SendersResponse, Error> {
    let mut client =
        WritersClient::new(channel(pool, address)?).max_decoding_message_size(MAX_MESSAGE);
    let request = v1::SendersRequest { with_former_progress: true, with_progress: true };
    let response = with_timeout(POLL_TIMEOUT, client.senders(request)).await;
    Ok(response.map_err(|e| status::error("distributor", &e))?.into_inner())
}

/// Fetches the senders of all tenants from the owner.
pub(crate) async fn senders(pool: &Pool, owner: &Address) -> Result<v1::SendersResponse, Error> {
    let mut client = ruler_client(pool, owner)?;
    let response = with_timeout(OWNER_TIMEOUT, client.watched(v1::SendersRequest::default())).await;
    Ok(response.map_err(|e| status::error("ruler", &e))?.into_inner())
}

/// Fetches the progress of a tenant's senders from the owner.
pub(crate) async fn progress(
    pool: &Pool,
    owner: &Address,
    tenant: &TenantId,
) -> Result<TenantProgress, Error> {
    let (mut client, tenant) = (ruler_client(pool, owner)?, tenant.to_string());
    let response = with_timeout(POLL_TIMEOUT, client.progress(v1::GroupsRequest { tenant })).await;
    let json = response.map_err(|e| status::error("ruler", &e))?.into_inner().json;
    serde_json::from_str(&json).map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))
}

/// Requests that the owner stop tracking `sender`.
pub(crate) async fn forget(pool: &Pool, owner: &Address, sender: v1::Sender) -> Result<(), Error> {
    let response = ruler_client(pool, owner)?.forget(sender).await;
    response.map(drop).map_err(|e| status::error("ruler", &e))
}

/// Fetches the gaps of `sender` from the owner.
pub(crate) async fn gaps(
    pool: &Pool,
    owner: &Address,
    sender: v1::Sender,
) -> Result<v1::SenderGaps, Error> {
    let response = with_timeout(OWNER_TIMEOUT, ruler_client(pool, owner)?.gaps(sender)).await;
    Ok(response.map_err(|e| status::error("ruler", &e))?.into_inner())
}

/// Requests that the owner stop reporting gaps of `sender`.
pub(crate) async fn dismiss_gaps(
    pool: &Pool,
    owner: &Address,
    sender: v1::Sender,
) -> Result<(), Error> {
    let response = ruler_client(pool, owner)?.dismiss_gaps(sender).await;
    response.map(drop).map_err(|e| status::error("ruler", &e))
}

fn ruler_client(pool: &Pool, address: &Address) -> Result<RulerClient<Channel>, Error> {
    Ok(RulerClient::new(channel(pool, address)?).max_decoding_message_size(MAX_MESSAGE))
}

fn channel(pool: &Pool, address: &Address) -> Result<Channel, Error> {
    pool.channel(address).map_err(|e| Error::new(ErrorKind::Unavailable, e.to_string()))
}

async fn with_timeout<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let timed_out = |_| Status::deadline_exceeded(format!("timed out after {timeout:?}"));
    tokio::time::timeout(timeout, call).await.map_err(timed_out)?
}
