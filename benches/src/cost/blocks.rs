//! Lists the blocks in Varve's catalog, to verify shipping, compaction and rollups.

use std::collections::BTreeSet;
use std::io;

use serde_json::Value;

use super::server::Server;
use crate::clock::HOUR_MS;

/// The totals of the blocks of one resolution.
#[derive(Debug, Default)]
pub(super) struct Blocks {
    pub(super) ids: BTreeSet<String>,
    pub(super) series: u64,
    pub(super) samples: u64,
    pub(super) bytes: u64,
}

/// Returns the raw blocks and the one-hour rollups of the default tenant.
pub(super) fn list(server: &Server) -> io::Result<[Blocks; 2]> {
    let body = server.client().get("/api/v1/status/tsdb/blocks")?;
    let response: Value = serde_json::from_str(&body)?;
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    Ok([0, HOUR_MS].map(|resolution_ms| {
        let mut total = Blocks::default();
        let all = response["data"]["blocks"].as_array().into_iter().flatten();
        for block in all.filter(|block| block["resolutionMs"] == resolution_ms) {
            total.ids.extend(block["ulid"].as_str().map(str::to_owned));
            total.series += number(&block["stats"]["numSeries"]);
            total.samples += number(&block["stats"]["numSamples"]);
            total.bytes += number(&block["sizeBytes"]);
        }
        total
    }))
}
