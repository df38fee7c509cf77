//! Reads the zone of this process from the label of its Kubernetes node.
//!
//! Kubernetes before 1.35 does not copy the label to pods. The result is saved in the data directory,
//! so that a restart on the same node does not depend on the API server.

use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use varve_config::Config;
use varve_disk::{Disk, RealDisk, write_file_atomic};
use varve_kubernetes::{ApiServerConfig, Client};

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// Maximum size of a node object.
const MAX_NODE_BYTES: usize = 16 << 20;
/// The file in the data directory that holds a [`NodeZone`].
const CACHE_FILE: &str = "zone.json";

#[derive(Serialize, Deserialize)]
struct NodeZone {
    node: String,
    zone: String,
}

/// Returns the zone of the Kubernetes node `node`.
///
/// # Errors
/// Fails if the node has no zone label, or if the zone is not saved and the request fails.
pub(super) async fn of_node(config: &Config, node: &str) -> Result<String, String> {
    let path = config.data_dir.join(CACHE_FILE);
    let saved =
        fs::read(&path).ok().and_then(|bytes| serde_json::from_slice::<NodeZone>(&bytes).ok());
    if let Some(saved) = saved.filter(|saved| saved.node == node) {
        return Ok(saved.zone);
    }
    let zone = read_label(&config.zone_lookup, node).await.map_err(|cause| {
        format!("failed to read the zone of Kubernetes node {node} (--zone-from-node): {cause}")
    })?;
    let entry = NodeZone { node: node.to_owned(), zone };
    if let Err(error) = save(&config.data_dir, &entry) {
        tracing::warn!(%error, ?path, "failed to save the zone, the next start will read it again");
    }
    Ok(entry.zone)
}

async fn read_label(config: &ApiServerConfig, node: &str) -> Result<String, String> {
    let client = Client::new(config, "zone_lookup")?;
    let path = format!("/api/v1/nodes/{node}");
    let body = client.get(&path, &[], MAX_NODE_BYTES, "the node does not exist").await;
    let object: Value = serde_json::from_slice(&body.map_err(|e| e.to_string())?)
        .map_err(|e| format!("{} returned an invalid node: {e}", client.api_server()))?;
    let zone = object["metadata"]["labels"][ZONE_LABEL].as_str().map(str::to_owned);
    zone.ok_or_else(|| format!("the node has no label {ZONE_LABEL}"))
}

fn save(data_dir: &Path, entry: &NodeZone) -> io::Result<()> {
    RealDisk.create_dir_all(data_dir)?;
    write_file_atomic(&RealDisk, &data_dir.join(CACHE_FILE), &serde_json::to_vec(entry)?)
}
