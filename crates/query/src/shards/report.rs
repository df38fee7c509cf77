//! Carries the coverage and the cost of a shard to its query.

use std::time::Duration;

use varve_cluster::Loss;
use varve_model::rollup::Resolution;
use varve_wire::v1;

use crate::{Cost, Session};

impl Session {
    /// Returns the report for the shard that this session has read.
    pub(super) fn shard_report(&self) -> v1::ShardReport {
        let coverage = self.coverage();
        let loss =
            |Loss { node, name, from_ms, to_ms, .. }| v1::ShardLoss { node, name, from_ms, to_ms };
        v1::ShardReport {
            catalog_version: coverage.catalog_version,
            without_bucket: coverage.without_bucket,
            rolled_back: coverage.rolled_back,
            resolutions: coverage.resolutions.iter().map(|resolution| resolution.ms()).collect(),
            quarantined: coverage.quarantined.into_iter().collect(),
            lost: coverage.lost.into_iter().map(loss).collect(),
            ..v1::ShardReport::default()
        }
    }

    /// Adds the report of an accepted shard to the query's coverage and cost.
    pub(super) async fn add_shard_report(&self, report: v1::ShardReport) {
        let loss = |v1::ShardLoss { node, name, from_ms, to_ms }| Loss {
            node,
            name,
            from_ms,
            to_ms,
            partitions: None,
        };
        let cpu = Duration::from_nanos(report.cpu_ns);
        self.reader.meter.add(Cost { cpu, bytes: report.bytes_read, series: report.series_read });
        let replaced_leaders = report.replaced_leaders;
        self.update_coverage(|coverage| {
            coverage.shards += 1;
            // A result that was computed from several catalog versions must not be cached.
            coverage.repins += u64::from(report.catalog_version != coverage.catalog_version);
            coverage.without_bucket |= report.without_bucket;
            coverage.rolled_back |= report.rolled_back;
            for resolution in report.resolutions.into_iter().filter_map(Resolution::from_ms) {
                coverage.resolutions = coverage.resolutions.union(resolution.into());
            }
            coverage.quarantined.extend(report.quarantined);
            coverage.lost.extend(report.lost.into_iter().map(loss));
        });
        if replaced_leaders {
            // Otherwise each of the remaining shards would wait for the same failed ingester.
            self.forget_leaders().await;
        }
    }
}
