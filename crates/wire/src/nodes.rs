//! Names of cluster nodes, as shown to operators and accepted from them.

use crate::v1::{ClusterStatus, NodeStatus};

/// Returns how messages refer to a node, such as `node 2 (varve-1)`. The name is omitted if it is
/// empty.
pub fn node_label(id: u64, name: &str) -> String {
    if name.is_empty() { format!("node {id}") } else { format!("node {id} ({name})") }
}

impl NodeStatus {
    /// Returns the node's [`node_label`].
    pub fn label(&self) -> String {
        node_label(self.node, &self.name)
    }
}

impl ClusterStatus {
    /// Returns the node with this ID or name. An ID takes precedence.
    ///
    /// # Errors
    /// Returns a message if no node or more than one node matches.
    pub fn find_node(&self, id_or_name: &str) -> Result<&NodeStatus, String> {
        if let Some(node) = self.nodes.iter().find(|node| id_or_name.parse() == Ok(node.node)) {
            return Ok(node);
        }
        let named: Vec<_> = self.nodes.iter().filter(|node| node.name == id_or_name).collect();
        match named[..] {
            [node] => Ok(node),
            [] => Err(format!("the cluster has no node {id_or_name}")),
            _ => {
                let ids: Vec<String> = named.iter().map(|node| node.node.to_string()).collect();
                Err(format!(
                    "several nodes are named {id_or_name}; use one of their IDs: {}",
                    ids.join(", ")
                ))
            }
        }
    }
}
