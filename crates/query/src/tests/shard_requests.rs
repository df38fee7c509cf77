//! Tests the limit on the size of the shard requests that one query has in flight.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use varve_cluster::{Address, RoleMembers};
use varve_model::{HashRange, TenantId};
use varve_promql::engine::{Engine, EngineOptions};
use varve_promql::source::ShardTask;
use varve_runtime::config::ByteSize;

use super::world::World;
use crate::{ShardService, ShardingConfig};

/// Lets the spawned shards run until they wait.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn requests_in_flight_use_a_quarter_of_the_memory_limit() {
    let nodes = (1..=4).map(|node| (node, Address::Remote(format!("node-{node}:1")))).collect();
    let queriers = RoleMembers { local_node: 5, nodes };
    let world = World::new("shard-requests");
    let mut reader = world.reader.clone().with_queriers(Arc::new(move || queriers.clone()));
    reader.config.max_memory_per_query = ByteSize(4000);
    let engine = Engine::new(EngineOptions::default());
    let service = Arc::new(ShardService::new(ShardingConfig::default(), reader.clone(), engine, 1));

    // A request that exceeds the limit is sent alone.
    for (size, in_flight) in [(100, 4), (400, 2), (1500, 1)] {
        let session = reader.session(TenantId::anonymous());
        let sharder = service.sharder(&session.source_for(Vec::new()), Duration::from_secs(600));
        let (sharder, budget) = (sharder.expect("sharding is enabled"), session.budget());
        // Each call needs the leaders, so this lock keeps the calls in flight.
        let _leaders = session.leaders.lock().await;
        let start = |range| {
            let request = Bytes::from(vec![0; size]);
            sharder.evaluate(ShardTask { range, selections: Vec::new(), request }, session.budget())
        };
        let mut shards: Vec<_> = HashRange::ALL.split(2).map(start).collect();
        while !shards.is_empty() {
            settle().await;
            assert_eq!(budget.used(), size * shards.len().min(in_flight), "{size} bytes each");
            drop(shards.remove(0));
        }
    }
}
