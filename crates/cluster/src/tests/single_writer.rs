//! Tests for a bucket that allows only one server.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::world::{ALL, simulate};

#[test]
fn refused_second_server_leaves_the_table_unchanged() {
    simulate(1, |mut world| async move {
        world.store.single_writer.store(true, Ordering::Relaxed);
        world.add(ALL);
        world.start(0).await;
        world.settle(60).await;
        let version = world.newest().version;

        world.add(ALL);
        world.start(1).await;
        sleep(Duration::from_secs(60)).await;
        let second = world.machines[1].process.take().unwrap();
        let error = second.ended.await.unwrap().unwrap_err();
        assert!(error.to_string().contains("single_writer allows only one server"), "{error}");
        assert_eq!((world.newest().version, world.newest().nodes.len()), (version, 1));
    });
}
