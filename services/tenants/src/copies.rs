//! Copies of the deletion records, which a process uses while it cannot read the bucket.
//!
//! Each process saves its records in its data directory and serves them to the other nodes. Records
//! are numbered and never change, so the copy with the highest number is the newest.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;
use tonic::Status;
use varve_cluster::{Channel, MAX_MESSAGE};
use varve_disk::{RealDisk, read_file, write_file_atomic};
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::spawn_blocking;
use varve_wire::v1::DeletionRecordsRequest;
use varve_wire::v1::tenants_client::TenantsClient;

use crate::TenantManager;
use crate::records::{Record, Records};

/// Timeout for reading the records of another node.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a file with records.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// Encodes records as a JSON object by tenant.
pub(crate) fn encode(records: &Records) -> Result<Vec<u8>, Error> {
    let by_name: BTreeMap<&str, &Record> =
        records.iter().map(|(tenant, record)| (tenant.as_str(), record)).collect();
    serde_json::to_vec(&by_name).map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))
}

/// Decodes records. A damaged copy has no records.
fn decode(json: &[u8]) -> Records {
    let by_name: BTreeMap<String, Record> = serde_json::from_slice(json).unwrap_or_default();
    by_name
        .into_iter()
        .filter_map(|(name, record)| Some((TenantId::new(&name).ok()?, record)))
        .collect()
}

/// Reads the records in a file. A missing or unreadable file has no records.
pub(crate) async fn load(path: &Path) -> Records {
    let path = path.to_owned();
    match spawn_blocking(move || read_file(&RealDisk, &path, MAX_FILE_BYTES)).await {
        Ok(Ok(json)) => decode(&json),
        _ => Records::new(),
    }
}

/// Replaces a file with `records`, atomically and durably.
pub(crate) async fn save(path: &Path, records: &Records) -> Result<(), Error> {
    let (file, json) = (path.to_owned(), encode(records)?);
    let cause = match spawn_blocking(move || write_file_atomic(&RealDisk, &file, &json)).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    Err(Error::new(ErrorKind::Internal, format!("failed to write {}: {cause}", path.display())))
}

impl TenantManager {
    /// Enforces the records that this process saved before its restart.
    pub(crate) async fn load_saved_deletions(&self) {
        let mut saved = self.saved_records.lock().await;
        *saved = load(&self.deps.deletions_file).await;
        self.adopt_newer(Records::clone(&saved));
    }

    /// Saves the records unless the file is up to date. The next call retries a failed write.
    pub(crate) async fn save_deletions(&self) {
        let mut saved = self.saved_records.lock().await;
        let records = self.records.lock().clone();
        if *saved != records {
            match save(&self.deps.deletions_file, &records).await {
                Ok(()) => *saved = records,
                Err(error) => tracing::debug!(%error, "failed to save the deletions, retrying"),
            }
        }
    }

    /// Enforces and saves the newer records of all reachable nodes.
    pub(crate) async fn copy_deletions_from_nodes(&self) {
        let call = |_: u64, channel: Channel| records_on_node(channel);
        let (responses, _) = self.deps.cluster.call_nodes(|node| self.is_remote(node), call).await;
        for (_, records) in responses {
            self.adopt_newer(records);
        }
        self.save_deletions().await;
    }

    /// Enforces each of `copies` that is newer than the known record of its tenant.
    pub(crate) fn adopt_newer(&self, mut copies: Records) {
        self.change_records(|records| {
            copies.retain(|id, copy| records.get(id).is_none_or(|old| old.number < copy.number));
            records.extend(copies);
        });
    }
}

async fn records_on_node(channel: Channel) -> Result<Records, Status> {
    let mut client = TenantsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
    let response = timeout(NODE_TIMEOUT, client.deletion_records(DeletionRecordsRequest {})).await;
    let response = response.map_err(|_| Status::deadline_exceeded("no response"))??;
    Ok(decode(&response.into_inner().json))
}
