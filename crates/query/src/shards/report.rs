//! Carries the coverage and the cost of a shard to its query.

use std::time::Duration;

use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind};
use varve_wire::v1;

use crate::{Cost, Session};

impl Session {
    /// Returns the report for the shard that this session has read.
    pub(super) fn shard_report(&self) -> v1::ShardReport {
        let coverage = self.coverage();
        v1::ShardReport {
            catalog_version: coverage.catalog_version,
            without_bucket: coverage.without_bucket,

            resolutions: coverage.resolutions.iter().map(|resolution| resolution.ms()).collect(),
            omissions: serde_json::to_vec(&coverage.omissions).unwrap_or_default().into(),
            ..v1::ShardReport::default()
        }
    }

    /// Adds the report of an accepted shard to the query's coverage and cost.
    ///
    /// # Errors
    /// Fails if the report is malformed.
    pub(super) async fn add_shard_report(&self, report: v1::ShardReport) -> Result<(), Error> {
        let omissions = serde_json::from_slice(&report.omissions).map_err(|e| {
            Error::new(ErrorKind::Internal, format!("failed to decode the report of a shard: {e}"))
        })?;
        let cpu = Duration::from_nanos(report.cpu_ns);
        self.reader.meter.add(Cost { cpu, bytes: report.bytes_read, series: report.series_read });
        let replaced_leaders = report.replaced_leaders;
        self.update_coverage(|coverage| {
            coverage.shards += 1;
            // A result that was computed from several catalog versions must not be cached.
            coverage.repins += u64::from(report.catalog_version != coverage.catalog_version);
            coverage.without_bucket |= report.without_bucket;

            for resolution in report.resolutions.into_iter().filter_map(Resolution::from_ms) {
                coverage.resolutions = coverage.resolutions.union(resolution.into());
            }
            coverage.omissions.merge(omissions);
        });
        if replaced_leaders {
            // Otherwise each of the remaining shards would wait for the same failed ingester.
            self.forget_leaders().await;
        }
        Ok(())
    }
}
