//! Restarts the processes of a cluster one at a time, under concurrent writes and queries.
//!
//! If `VARVE_UPGRADE_FROM` is the path of an earlier build's binary (`make upgrade`), the cluster
//! starts with that binary, is upgraded to this build, and is rolled back. The setting
//! `cluster.max_format` keeps the cluster in the oldest format that this build can write.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use varve_model::format::OLDEST;
use varve_tests::seed::seed;

use crate::BINARY;
use crate::cluster::Cluster;
use crate::workload::{CONFIG, Workload};

#[test]
fn rolling_restart_of_split_roles_loses_no_samples() {
    let seed = seed("rolling_restart_of_split_roles_loses_no_samples");
    restart_under_load(seed, |dir, config| Cluster::with_split_roles(dir, config, 3));
}

#[test]
#[ignore = "long tier"]
fn rolling_restart_of_three_nodes_loses_no_samples() {
    restart_under_load(seed("rolling_restart_of_three_nodes_loses_no_samples"), Cluster::of_three);
}

/// Nodes that stop together transfer their leadership to each other.
#[test]
fn nodes_that_stop_at_almost_the_same_time_exit_cleanly() {
    let seed = seed("nodes_that_stop_at_almost_the_same_time_exit_cleanly");
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // With the default timeout, a write to 24 replicas can finish on a busy machine, and each
    // shutdown has requests in flight for longer.
    let config = CONFIG.replace("request_timeout: 500ms, ", "");
    let config = format!("cluster: {{partitions: 8}}{config}");
    let mut cluster = Cluster::of_three(dir.path(), &config).started();
    let (workload, threads) = Workload::start(cluster.urls(), seed);
    for delay_ms in [0, 5, 20] {
        workload.wait_for_progress(&threads);
        std::thread::scope(|scope| {
            for varve in &mut cluster.all {
                scope.spawn(|| varve.terminate());
                std::thread::sleep(Duration::from_millis(delay_ms));
            }
        });
        cluster.start();
    }
    workload.wait_for_progress(&threads);
    workload.finish(threads);
}

fn restart_under_load(seed: u64, create: impl FnOnce(&Path, &str) -> Cluster) {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let earlier = std::env::var_os("VARVE_UPGRADE_FROM").map(PathBuf::from);
    let max_format = if earlier.is_some() { OLDEST } else { 0 };
    let config = format!("cluster: {{partitions: 4, max_format: {max_format}}}{CONFIG}");
    let mut cluster = create(dir.path(), &config);
    let mut binaries = vec![PathBuf::from(BINARY)];
    if let Some(earlier) = earlier {
        cluster.all.iter_mut().for_each(|varve| varve.set_binary(&earlier));
        binaries.push(earlier);
    }
    let mut cluster = cluster.started();
    let urls = cluster.urls();
    let (workload, threads) = Workload::start(urls.clone(), seed);
    for binary in &binaries {
        for (index, varve) in cluster.all.iter_mut().enumerate() {
            workload.wait_for_progress(&threads);
            let start = Instant::now();
            varve.terminate();
            let elapsed = start.elapsed();
            assert!(elapsed < Duration::from_secs(30), "shutdown took {elapsed:?}");
            varve.set_binary(binary);
            // Writes and queries continue while one ingester is down, unless the workload uses
            // that process as its endpoint.
            if index < 3 && urls.write != varve.write_url() && urls.read != varve.url("") {
                workload.wait_for_progress(&threads);
            }
            varve.start();
        }
    }
    workload.wait_for_progress(&threads);
    workload.finish(threads);
    workload.compare("after all restarts");
    cluster.ship();
    workload.compare("shipped");
}
