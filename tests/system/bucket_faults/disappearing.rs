//! Objects that are deleted from the bucket, or that go back in time.

use std::fs;
use std::time::Duration;

use varve_tests::client::Client;
use varve_tests::files::copy_dir;
use varve_tests::process::wait_for;
use varve_tests::varve::{NO_ROLLUPS, NO_WEEKS, Varve, status};

use super::{
    ADMIN_API, RELEASE_SOON, TENANT, TIMEOUT, assert_count, count_and_warnings, days_ago,
    local_bucket, ship_and_release, temp_dir, tool, wait_for_problem, write,
};
use crate::BINARY;
use crate::cluster::Cluster;
use crate::replicas::delete_dir;

#[test]
fn deleted_cluster_table_is_restored_before_a_new_process_founds_a_cluster() {
    let dir = temp_dir();
    let mut cluster = Cluster::of_three(dir.path(), "cluster: {partitions: 6}\n").started();
    write(&cluster.all[0], "m", days_ago(1));
    let id = status(&cluster.all[0]).expect("get the status").cluster;
    delete_dir(&dir.path().join("bucket/__varve/cluster"));
    cluster = cluster.with("d", "all");
    cluster.all[3].start();
    assert_eq!(status(&cluster.all[3]).expect("get the status").cluster, id);
    assert_count(&cluster.all[3], "m", 10);
    wait_for_problem(&cluster.all[1], "the cluster table was missing from the bucket");
    cluster.all[2].terminate();
    cluster.all[2].start();
}

#[test]
fn restored_bucket_gets_unreleased_blocks_again_and_the_rest_is_reported() {
    for rebuilds in [true, false] {
        let dir = temp_dir();
        let ((bucket, path), backup) = (local_bucket(dir.path()), dir.path().join("backup"));
        let mut varve = Varve::new(BINARY, "varve", dir.path());
        varve = varve.config(&format!("{RELEASE_SOON}{bucket}")).started();
        write(&varve, "backed_up", days_ago(9));
        ship_and_release(&varve);
        varve.snapshot_dir(&path, &backup);
        for day in [8, 7, 6] {
            write(&varve, "released", days_ago(day));
            ship_and_release(&varve);
        }
        varve.terminate();
        varve = varve.config(&bucket).started();
        write(&varve, "held", days_ago(5));
        varve.ship();
        varve.terminate();

        delete_dir(&path);
        copy_dir(&backup, &path);
        if rebuilds {
            tool(dir.path(), "varve", &["rebuild-catalog"]).expect("rebuild the catalog");
        }
        varve.start();
        let (count, warnings) = count_and_warnings(&varve, "backed_up");
        assert!(count == 10 && warnings.contains("rolled back"), "{count} {warnings}");
        wait_for_problem(&varve, "the bucket was rolled back");
        wait_for("the held block is shipped again", TIMEOUT, || {
            let error = tool(dir.path(), "varve", &["verify"]).expect_err("a period is missing");
            error.contains("all 2 blocks are intact").then_some(())
        });
        varve.cluster(&["acknowledge-loss", "0"]).expect("acknowledge the loss");
        wait_for("the warning ends", TIMEOUT, || {
            count_and_warnings(&varve, "held").1.is_empty().then_some(())
        });
        assert_count(&varve, "held", 10);
    }
}

#[test]
fn loss_is_reported_once_even_if_the_catalog_regains_its_version() {
    for is_running in [false, true] {
        let dir = temp_dir();
        let ((bucket, path), backup) = (local_bucket(dir.path()), dir.path().join("backup"));
        let config = format!("{RELEASE_SOON}{bucket}");
        let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
        write(&varve, "backed_up", days_ago(2));
        ship_and_release(&varve);
        varve.snapshot_dir(&path.join("t"), &backup);
        // The lost samples are older than all samples in the backup.
        write(&varve, "backfilled", days_ago(9));
        ship_and_release(&varve);

        if !is_running {
            varve.terminate();
        }
        delete_dir(&path.join("t"));
        copy_dir(&backup, &path.join("t"));
        if is_running {
            write(&varve, "later", days_ago(1));
            ship_and_release(&varve);
            varve.terminate();
        } else {
            tool(dir.path(), "varve", &["rebuild-catalog"]).expect("rebuild the catalog");
        }
        varve.start();
        wait_for_problem(&varve, "the bucket was rolled back");
        let at = (days_ago(9) / 1000).to_string();
        let params = [("query", "backfilled"), ("time", &at)];
        let response = Client::new(TENANT, TIMEOUT).get(&varve.url("/api/v1/query"), &params);
        assert!(response.body.contains("rolled back"), "{}", response.body);

        wait_for("the loss is marked", TIMEOUT, || path.join("t/lost").exists().then_some(()));
        varve.cluster(&["acknowledge-loss", "0"]).expect("acknowledge the loss");
        tool(dir.path(), "varve", &["verify"]).expect("the catalog lists no missing block");
        varve.terminate();
        varve.start();
        std::thread::sleep(Duration::from_secs(2));
        assert_count(&varve, "backed_up", 10);
    }
}

#[test]
fn block_whose_commit_was_lost_is_shipped_again_instead_of_released() {
    let dir = temp_dir();
    let ((bucket, path), backup) = (local_bucket(dir.path()), dir.path().join("backup"));
    let config = format!("ingester: {{shipped_retention: 3s, seal_interval: 1s}}\n{bucket}");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    write(&varve, "m", days_ago(3));
    ship_and_release(&varve);
    varve.snapshot_dir(&path.join("t/catalog"), &backup);
    write(&varve, "m", days_ago(2));
    varve.ship();
    // Undo the commit behind the back of the running process.
    fs::remove_file(path.join("t/catalog/00000000000000000002.json")).expect("delete the manifest");
    copy_dir(&backup, &path.join("t/catalog"));
    wait_for("the loss is noticed", TIMEOUT, || {
        (varve.metric("varve_ingester_lost_commits_total") > 0.0).then_some(())
    });
    ship_and_release(&varve);
    varve.kill();
    varve.start();
    assert_count(&varve, "m", 20);
}

#[test]
fn shipped_block_that_was_never_committed_returns_without_its_deleted_series() {
    let dir = temp_dir();
    let (bucket, _) = local_bucket(dir.path());
    let config = format!(
        "{bucket}{ADMIN_API}{NO_ROLLUPS}{NO_WEEKS}catalog: {{max_staleness: 10ms, max_pin_duration: 500ms, deletion_delay: 1s, orphan_min_age: 4s}}\n"
    );
    let mut first =
        Varve::new(BINARY, "first", dir.path()).config(&config).with_failpoint_file().started();
    write(&first, "committed", days_ago(3));
    first.ship();
    write(&first, "stranded", days_ago(2));
    write(&first, "deleted", days_ago(2));
    first.set_failpoints("ship.before-commit=return");
    assert_ne!(first.try_ship().status, 200);
    first.kill();
    let varve = Varve::new(BINARY, "second", dir.path()).config(&config).started_replacing(1);
    varve.cluster(&["acknowledge-loss", "1"]).expect("acknowledge the loss");
    super::retention::delete_series(&varve, "deleted");
    std::thread::sleep(Duration::from_secs(4));
    varve.compact(&[]);
    wait_for("the block is rewritten", TIMEOUT, || {
        (count_and_warnings(&varve, "stranded").0 == 10).then_some(())
    });
    assert_eq!(count_and_warnings(&varve, "deleted").0, 0);
}
