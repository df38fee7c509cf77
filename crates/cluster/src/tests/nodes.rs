//! Node lifecycle tests: restart without a bucket, copied data directories, drain, forget, address
//! changes and replacement.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use varve_disk::{Disk, SimDisk, read_file};
use varve_model::ErrorKind;

use super::world::{ALL, Machine, World, simulate};
use crate::data_dir::DataDir;
use crate::{Address, ClusterError, Table, Topology};

/// Returns the number of partitions that an ingester hosts.
fn hosted(topology: &Topology, ingester: &Address) -> usize {
    let groups = (0..topology.partitions()).filter_map(|partition| topology.group(partition));
    groups.filter(|group| group.member_at(ingester).is_some()).count()
}

async fn start_three_nodes(world: &mut World) {
    for number in 0..3 {
        world.add(ALL);
        world.start(number).await;
    }
    world.settle(60).await;
}

/// Waits for a process to stop on its own, and returns the reason.
async fn wait_for_exit(world: &mut World, number: usize, within: u64) -> ClusterError {
    let process = world.machines[number].process.take().unwrap();
    let ended = timeout(Duration::from_secs(within), process.ended).await;
    let error = ended.expect("the process stops before the timeout").unwrap().unwrap_err();
    assert_eq!(process.cluster.joined().await.err(), Some(error.clone()));
    error
}

#[test]
fn removed_worker_joins_again_with_its_data_dir() {
    simulate(1, |mut world| async move {
        start_three_nodes(&mut world).await;
        let worker = world.add(&["querier"]);
        world.start(worker).await;
        world.settle(60).await;
        world.kill(worker).await;
        sleep(Duration::from_secs(320)).await;
        assert_eq!(world.newest().nodes.len(), 3);

        world.start(worker).await;
        world.settle(60).await;
        assert_eq!(world.newest().nodes.len(), 4);
    });
}

#[test]
fn drain_of_a_worker_is_refused() {
    simulate(1, |mut world| async move {
        start_three_nodes(&mut world).await;
        let machine = world.add(&["querier"]);
        let worker = world.start(machine).await;
        world.settle(60).await;
        let error = worker.drain(worker.node().unwrap(), false).await.unwrap_err();
        assert!(error.message.contains("stop its process"), "{error}");
        assert!(world.newest().nodes.iter().all(|node| !node.leaving));
    });
}

#[test]
fn node_restarts_without_peers_or_bucket() {
    simulate(1, |mut world| async move {
        start_three_nodes(&mut world).await;
        for number in 0..3 {
            world.kill(number).await;
        }
        world.store.unavailable.store(true, Ordering::Relaxed);
        let cluster = world.start(1).await;
        let joined = timeout(Duration::from_secs(5), cluster.joined()).await.unwrap().unwrap();
        let topology = joined.borrow().clone();
        assert_eq!(hosted(&topology, cluster.address()), 32);
        assert_eq!(topology.ingesters().len(), 3);
        sleep(Duration::from_secs(10)).await;
        let status = cluster.status().await;
        assert_eq!(status.nodes.iter().filter(|node| node.up).count(), 1, "{status:?}");
        let impact = status.problems.iter().filter(|problem| problem.impact.contains("writes"));
        assert_eq!(impact.count(), 2, "{status:?}");
    });
}

#[test]
fn new_process_waits_for_admission_and_reports_the_unreachable_node() {
    simulate(2, |mut world| async move {
        start_three_nodes(&mut world).await;
        for number in 0..3 {
            world.kill(number).await;
        }
        let new = world.add(ALL);
        let cluster = world.start(new).await;
        let joined = timeout(Duration::from_secs(600), cluster.joined()).await;
        assert!(joined.is_err(), "no node is running that could admit the process");
        let waits = cluster.not_joined_reason().unwrap();
        assert!(waits.contains("at machine-") && waits.contains("refused"), "{waits}");
        world.start(0).await;
        world.start(2).await;
        timeout(Duration::from_secs(20), cluster.joined()).await.unwrap().unwrap();
        assert_eq!(cluster.node(), Some(4));
    });
}

#[test]
fn second_process_with_a_copied_data_dir_is_rejected() {
    simulate(3, |mut world| async move {
        start_three_nodes(&mut world).await;
        // While the original is running, the copy is rejected immediately.
        let copy = world.add(ALL);
        world.machines[copy].disk = world.machines[1].disk.clone();
        world.start(copy).await;
        let error = wait_for_exit(&mut world, copy, 3).await;
        assert!(
            error.to_string().contains("machine-1:9095 is running as the same node"),
            "{error}"
        );
        // If the copy starts while the original is down, the original is rejected when it returns.
        world.kill(1).await;
        sleep(Duration::from_secs(10)).await;
        world.start(copy).await;
        sleep(Duration::from_secs(10)).await;
        world.start(1).await;
        let error = wait_for_exit(&mut world, 1, 10).await;
        assert!(
            error.to_string().contains("machine-3:9095 is running as the same node"),
            "{error}"
        );
        world.settle(60).await;
        assert_eq!(world.newest().nodes.len(), 3);
    });
}

/// Returns the cluster files in a node's data directory.
fn files(disk: &SimDisk) -> Vec<(PathBuf, Vec<u8>)> {
    let names = ["cluster.json", "checkpoints.json"].map(|name| Path::new("/data").join(name));
    names.map(|path| (path.clone(), read_file(disk, &path, 1 << 20).unwrap())).into()
}

#[test]
fn replicas_restored_from_a_backup_are_replaced() {
    // `others_die` sets whether the other nodes also crash. `is_last` sets whether the victim
    // restarts after them.
    for (nodes, victim, others_die, is_last) in [
        (3, 0, false, true),
        (3, 1, false, true),
        (3, 2, true, true),
        (3, 0, true, false),
        (3, 1, true, false),
        (2, 1, false, true),
    ] {
        simulate(11, |mut world| async move {
            world.replication_factor = if nodes < 3 { 1 } else { 3 };
            for number in 0..nodes {
                world.add(ALL);
                world.start(number).await;
            }
            world.settle(60).await;
            // Take the backup between two checkpoint writes, because in this simulation a write in
            // progress survives a kill.
            sleep(Duration::from_secs(62)).await;
            let backup = files(&world.machines[victim].disk);
            let backed_up = world.newest();
            sleep(Duration::from_secs(300)).await;
            for number in 0..nodes {
                if number == victim || others_die {
                    world.kill(number).await;
                }
            }
            for (path, bytes) in backup {
                varve_disk::write_file_atomic(&world.machines[victim].disk, &path, &bytes).unwrap();
            }
            if !is_last {
                world.start(victim).await;
                sleep(Duration::from_secs(3)).await;
            }
            for number in 0..nodes {
                if number != victim && others_die {
                    world.start(number).await;
                }
            }
            if is_last {
                world.start(victim).await;
            }
            let back = world.machines[victim].process.as_ref().unwrap().cluster.clone();
            assert!(!back.0.pool.is_confirmed(), "no other node has confirmed the checkpoint yet");
            let topology = timeout(Duration::from_secs(30), back.joined()).await.unwrap().unwrap();
            let number = back.node().unwrap();
            // None of the restored replicas is still in its group when the node's roles start.
            let shared = backed_up.groups().map(|(_, group)| group).filter(|g| g.len() > 1);
            let own: Vec<_> = shared.flatten().filter(|replica| replica.node == number).collect();
            assert_eq!(own.len(), if nodes == 3 { 32 } else { 0 });
            let takes_part = |id| {
                let topology = topology.borrow();
                topology.group_of(id).and_then(|group| group.member_at(back.address())) == Some(id)
            };
            assert!(!is_last || !own.iter().any(|replica| takes_part(replica.id)));
            world.settle(120).await;
            let newest = world.newest();
            let mut left = newest.groups().flat_map(|(_, group)| group);
            assert!(
                !left.any(|replica| own.contains(&replica)),
                "a restored replica is still in its group"
            );
            assert_eq!(newest.hosted()[&number].len(), if nodes == 3 { 32 } else { 16 });
            // If the node had the only replica, the table records a possible loss.
            // Late samples of any age may have been written after the backup.
            let losses: Vec<_> = newest.losses.iter().map(|l| (l.node, l.from_ms)).collect();
            assert_eq!(losses, if nodes == 3 { vec![] } else { vec![(number, i64::MIN)] });
            // A second restart moves no partitions.
            world.kill(victim).await;
            world.start(victim).await.joined().await.unwrap();
            world.settle(60).await;
            assert_eq!(world.newest().partitions, newest.partitions);
        });
    }
}

#[test]
fn restore_is_detected_although_the_only_other_running_node_was_down_since_the_backup() {
    // The nodes that run until the crash and after it include each possible controller.
    for (outdated, victim, lost) in [(0, 1, 2), (1, 2, 0), (2, 0, 1), (1, 0, 2)] {
        for is_restored in [true, false] {
            simulate(11, |mut world| async move {
                start_three_nodes(&mut world).await;
                sleep(Duration::from_millis(20_500)).await;
                world.kill(outdated).await;
                sleep(Duration::from_secs(30)).await;
                let backup = files(&world.machines[victim].disk);
                sleep(Duration::from_secs(30)).await;
                world.kill(victim).await;
                world.kill(lost).await;
                let before = world.newest();
                if is_restored {
                    for (path, bytes) in backup {
                        let disk = &world.machines[victim].disk;
                        varve_disk::write_file_atomic(disk, &path, &bytes).unwrap();
                    }
                }

                // The outdated node first runs alone, and must keep the newer checkpoints.
                world.start(outdated).await;
                sleep(Duration::from_secs(20)).await;
                let back = world.start(victim).await;
                sleep(Duration::from_secs(20)).await;
                assert!(back.0.pool.is_confirmed());
                let (number, after) = (back.node().unwrap(), world.newest());
                let kept = after.groups().flat_map(|(_, group)| group);
                let kept = kept.filter(|r| r.node == number && r.id < before.next_replica);
                assert_eq!(kept.count(), if is_restored { 0 } else { 32 }, "victim {victim}");
            });
        }
    }
}

#[test]
fn drained_node_leaves_once_it_holds_no_data() {
    simulate(4, |mut world| async move {
        start_three_nodes(&mut world).await;
        let drained = world.machines[0].process.as_ref().unwrap().cluster.clone();
        let other = world.machines[2].process.as_ref().unwrap().cluster.clone();
        assert_eq!(other.drain(7, false).await.unwrap_err().kind, ErrorKind::NotFound);
        let number = drained.node().unwrap();
        let node_ids = [&drained, &other].map(|cluster| async { cluster.status().await.node });
        let [first, last] = node_ids;
        assert_eq!((first.await, last.await), (number, other.node().unwrap()));
        other.drain(number, false).await.unwrap();
        assert_eq!(wait_for_exit(&mut world, 0, 120).await, ClusterError::Left(number));
        world.settle(60).await;
        let newest = world.newest();
        assert!(newest.node(number).is_none());
        assert_eq!(newest.hosted().values().map(Vec::len).collect::<Vec<_>>(), [32, 32]);
        // The drained data directory joins again only on request, and as a new node.
        let disk = world.machines[0].disk.clone();
        let dirs = (Path::new("/data"), Path::new("/data/ingester"));
        let opened = DataDir::open(Arc::new(disk.clone()), dirs, String::new()).await;
        assert!(opened.is_err_and(|error| error.contains("delete /data/drained")));
        disk.remove(Path::new("/data/drained")).unwrap();
        let again = world.start(0).await;
        world.settle(60).await;
        assert_eq!(again.node(), Some(4));
    });
}

#[test]
fn node_is_forgotten_only_on_request_and_only_when_down() {
    simulate(5, |mut world| async move {
        start_three_nodes(&mut world).await;
        let [first, last] =
            [0, 2].map(|n| world.machines[n].process.as_ref().unwrap().cluster.clone());
        let number = last.node().unwrap();
        assert_eq!(first.forget(number).await.unwrap_err().kind, ErrorKind::Execution);
        world.kill(2).await;
        sleep(Duration::from_secs(900)).await;
        assert_eq!(
            world.newest().hosted()[&number].len(),
            32,
            "no other node can take over the partitions"
        );
        first.forget(number).await.unwrap();
        assert!(!world.newest().hosted().contains_key(&number));
        world.settle(60).await;
        // The forgotten node is rejected when it returns.
        world.start(2).await;
        let error = wait_for_exit(&mut world, 2, 10).await;
        assert!(error.to_string().contains("was removed from the cluster"), "{error}");
    });
}

#[test]
fn nodes_find_each_other_after_all_addresses_change() {
    // The cases are: all addresses are new, one node takes over another node's address, and the
    // nodes swap addresses.
    for addresses in [[5, 6, 7], [1, 6, 7], [6, 0, 7], [1, 2, 0], [2, 0, 1]] {
        simulate(6, |mut world| async move {
            start_three_nodes(&mut world).await;
            let before = world.newest();
            for number in 0..3 {
                world.kill(number).await;
            }
            for (machine, index) in world.machines.iter_mut().zip(addresses) {
                machine.address = Address::Remote(format!("machine-{index}:9095"));
            }
            for number in 0..3 {
                world.start(number).await;
            }
            world.settle(60).await;
            let has_address = |table: &Table, machine: &Machine| {
                let node = machine.process.as_ref().unwrap().cluster.node().unwrap();
                table.node(node).unwrap().info.address == machine.address
            };
            let started = Instant::now();
            while !world.machines.iter().all(|machine| has_address(&world.newest(), machine)) {
                assert!(started.elapsed() < Duration::from_secs(30), "{:?}", world.newest());
                sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(world.newest().partitions, before.partitions, "no partition has moved");
        });
    }
}

#[test]
fn sole_node_is_replaced_after_its_lease_expires() {
    for stopped_empty in [false, true] {
        simulate(7, |mut world| async move {
            world.add(ALL);
            let first = world.start(0).await;
            timeout(Duration::from_secs(1), first.joined()).await.unwrap().unwrap();
            // While the node renews its lease, it is not replaced, even if it is unreachable.
            let next = world.add(ALL);
            world.net.isolated.lock().insert(world.machines[0].address.clone());
            let second = world.start(next).await;
            sleep(Duration::from_secs(1000)).await;
            assert_eq!(second.node(), None);
            world.kill(0).await;
            if stopped_empty {
                first.stopped_empty().await;
            }
            let started = tokio::time::Instant::now();
            let topology = second.joined().await.unwrap();
            let waited = started.elapsed().as_secs();
            let expected = if stopped_empty { 0..15 } else { 115..200 };
            assert!(expected.contains(&waited), "{waited} s, {stopped_empty}");
            sleep(Duration::from_secs(3)).await;
            assert_eq!(hosted(&topology.borrow(), second.address()), 32);
            // A process that returns with the old data directory is rejected.
            world.start(0).await;
            let error = wait_for_exit(&mut world, 0, 10).await;
            assert!(error.to_string().contains("was removed from the cluster"), "{error}");
        });
    }
}

#[test]
fn data_dir_and_bucket_of_different_clusters_are_rejected() {
    simulate(8, |mut world| async move {
        world.add(ALL);
        world.start(0).await.joined().await.unwrap();
        world.kill(0).await;
        // The node writes its saved table to a bucket that has none.
        world.store = Default::default();
        world.start(0).await.joined().await.unwrap();
        assert_eq!(world.store.versions().len(), 1);
        world.kill(0).await;

        world.store = Default::default();
        let other = world.add(ALL);
        world.start(other).await.joined().await.unwrap();
        world.start(0).await;
        let error = wait_for_exit(&mut world, 0, 10).await;
        assert!(error.to_string().contains("the data directory belongs to cluster"), "{error}");
    });
}

#[test]
fn process_with_a_copy_of_the_bucket_is_rejected() {
    simulate(12, |mut world| async move {
        start_three_nodes(&mut world).await;
        let before = world.newest();
        world.store = Arc::new(world.store.copy());
        let other = world.add(ALL);
        world.start(other).await;
        let error = wait_for_exit(&mut world, other, 60).await;
        assert!(error.to_string().contains("delete __varve/cluster"), "{error}");
        let known = world.running().next().and_then(|cluster| cluster.0.table());
        assert_eq!(known.map(|table| table.version), Some(before.version));
    });
}

#[test]
fn existing_node_rejects_an_empty_bucket() {
    simulate(13, |mut world| async move {
        start_three_nodes(&mut world).await;
        world.kill(0).await;
        // If only the table is missing from the bucket, the node continues.
        let bucket = std::mem::take(&mut world.store);
        world.start(0).await;
        sleep(Duration::from_secs(60)).await;
        assert!(world.store.newest_bytes().is_some(), "the node restores its table to the bucket");
        world.kill(0).await;
        world.store = Arc::default();
        world.store.blank.store(true, Ordering::Relaxed);
        world.start(0).await;
        let error = wait_for_exit(&mut world, 0, 60).await;
        assert!(error.to_string().contains("the bucket is empty"), "{error}");
        assert!(world.store.newest_bytes().is_none());
        world.store = bucket;
        world.start(0).await;
        world.settle(60).await;
    });
}

#[test]
fn first_ingester_to_join_gets_all_partitions() {
    simulate(9, |mut world| async move {
        let (querier, compactor) = (world.add(&["querier"]), world.add(&["compactor"]));
        let querier = world.start(querier).await;
        world.start(compactor).await;
        world.settle(20).await;
        assert!(querier.status().await.problems[0].summary.contains("have no ingester"));
        let ingester = world.add(ALL);
        let ingester = world.start(ingester).await;
        world.settle(20).await;
        assert_eq!(world.newest().hosted()[&ingester.node().unwrap()].len(), 32);
        sleep(Duration::from_secs(2)).await;
        let status = querier.status().await;
        assert!(status.problems.is_empty(), "{status:?}");
    });
}

#[test]
fn error_for_unreadable_cluster_file_includes_its_path() {
    simulate(10, |mut world| async move {
        world.add(ALL);
        let path = std::path::Path::new("/data/cluster.json");
        let disk = world.machines[0].disk.clone();
        varve_disk::write_file_atomic(&disk, path, b"{\"folder\":\"x\",\"table\":{\"format\":9}}")
            .unwrap();
        let dirs = (std::path::Path::new("/data"), std::path::Path::new("/data/ingester"));
        let opened =
            crate::data_dir::DataDir::open(std::sync::Arc::new(disk.clone()), dirs, "y".into());
        let error = opened.await.err().unwrap();
        assert!(
            error.starts_with("failed to load /data/cluster.json") && error.contains("newer build"),
            "{error}"
        );
        disk.remove(path).unwrap();
        world.start(0).await.joined().await.unwrap();
    });
}
