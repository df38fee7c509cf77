//! Handles cardinality requests for a tenant's recent series, with one result per partition.

use std::sync::Arc;

use varve_store_rpc::stream::at_most;
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::Result;

impl Ingester {
    pub(crate) async fn run_cardinality(
        &self,
        request: v1::CardinalityRequest,
    ) -> Result<v1::CardinalityResponse> {
        let scope = Arc::new(self.read_scope(request.scope.as_ref())?);
        let limit = at_most(request.limit);
        self.interruptible(&scope, "cardinality request", move |scope, interrupt| {
            let partitions = scope.partitions.iter();
            let partitions = partitions.map(|p| p.cardinality(&scope.tenant, limit, interrupt));
            let partitions = partitions.collect::<Result<_, _>>()?;
            let ranges = scope.partitions.iter().filter_map(|p| p.hash_range(&scope.tenant));
            let hash_ranges = ranges.map(|r| convert::hash_range(r).unwrap_or_default()).collect();
            Ok(v1::CardinalityResponse { partitions, hash_ranges })
        })
        .await
    }
}
