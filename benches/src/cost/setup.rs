//! The products under comparison, and the settings that a server is started with.

use std::path::PathBuf;
use std::sync::Arc;

use serde_json::{Map, Value, json};
use varve_testkit::Container;

/// A server product that can be benchmarked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Kind {
    /// Varve.
    Varve,
    /// Another build of Varve.
    Baseline,
    /// Single-node VictoriaMetrics, such as Debian's `victoria-metrics` package.
    Victoria,
    /// Prometheus, such as Debian's `prometheus` package.
    Prometheus,
}

impl Kind {
    /// Returns the product name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Varve => "Varve",
            Self::Baseline => "Baseline",
            Self::Victoria => "VictoriaMetrics",
            Self::Prometheus => "Prometheus",
        }
    }

    /// Returns whether the server is a build of Varve.
    pub fn is_varve(self) -> bool {
        matches!(self, Self::Varve | Self::Baseline)
    }
}

/// The settings that a server is started with.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The server product.
    pub kind: Kind,
    /// Path of the server binary.
    pub program: PathBuf,
    /// Directory for the server's data, configuration and log. Starting the server empties it.
    pub dir: PathBuf,
    /// HTTP port on the loopback interface.
    pub http_port: u16,
    /// gRPC port on the loopback interface (Varve only).
    pub grpc_port: u16,
    /// Whether results caches are enabled.
    pub caches: bool,
    /// Varve's configuration, without the data directory and the listen addresses.
    pub varve_config: Value,
    /// Additional lines for Prometheus' configuration file.
    pub prometheus_config: String,
    /// Additional command-line flags.
    pub flags: Vec<String>,
    /// The cgroup to run in, if any.
    pub container: Option<Arc<Container>>,
}

impl Setup {
    /// Merges `patch` into Varve's configuration. A null value restores the default of its key.
    pub fn with(mut self, patch: Value) -> Self {
        merge(&mut self.varve_config, patch);
        self
    }

    /// Sets the interval at which Varve writes in-memory samples to local files.
    pub fn with_seal_interval(self, seconds: u64) -> Self {
        self.with(json!({"ingester": {"seal_interval": format!("{seconds}s")}}))
    }

    /// Postpones Varve's periodic seals, cuts and compactions, so that stored data keeps its layout.
    pub fn without_storage_timers(self) -> Self {
        self.with(json!({
            "ingester": {"seal_interval": "1000h", "cut_delay": "100000h"},
            "compactor": {"compaction_delay": "100000h"},
        }))
    }

    /// Sets the default limits of Varve's tenants.
    pub fn with_limits(self, limits: Value) -> Self {
        self.with(json!({"limits": {"inline": {"defaults": limits}}}))
    }

    /// Restricts Varve to a comma-separated list of roles.
    pub fn with_roles(mut self, roles: &str) -> Self {
        self.flags.push(format!("--roles={roles}"));
        self
    }

    /// Returns the directory of Varve's default bucket.
    pub fn bucket_dir(&self) -> PathBuf {
        self.dir.join("data/bucket")
    }
}

/// Applies a JSON merge patch (RFC 7386).
fn merge(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else {
        *target = patch;
        return;
    };
    let mut fields = if let Value::Object(fields) = target.take() { fields } else { Map::new() };
    for (key, value) in patch {
        match value {
            Value::Null => drop(fields.remove(&key)),
            value => merge(fields.entry(key).or_insert(Value::Null), value),
        }
    }
    *target = Value::Object(fields);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_keeps_siblings_and_removes_null_keys() {
        let mut config = json!({"a": {"b": 1, "c": 2}, "d": 3});
        merge(&mut config, json!({"a": {"b": [4]}, "d": null, "e": {"f": 5}}));
        assert_eq!(config, json!({"a": {"b": [4], "c": 2}, "e": {"f": 5}}));
    }
}
