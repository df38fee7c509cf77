//! Damaged responses and damaged blocks.

use std::collections::HashSet;
use std::fs;

use varve_testkit::{Fault, SERVING_ROLES, dependency};
use varve_tests::files::copy_dir;
use varve_tests::process::wait_for;
use varve_tests::varve::{NO_ROLLUPS, NO_WEEKS, Varve};

use super::{
    FaultyBucket, RELEASE_SOON, TIMEOUT, assert_count, count_and_warnings, days_ago, local_bucket,
    query, ship_and_release, temp_dir, tool, wait_for_problem, write,
};
use crate::BINARY;
use crate::replicas::delete_dir;
use crate::unhealthy_nodes::flip_bit;

#[test]
fn one_bad_response_per_file_fails_no_query_and_quarantines_no_block() {
    for fault in [Fault::FlipBit, Fault::Status(404)] {
        let (dir, bucket) = (temp_dir(), FaultyBucket::start());
        let config = format!("{RELEASE_SOON}{NO_ROLLUPS}{NO_WEEKS}{}", bucket.config(""));
        let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
        for hour in [0, 3] {
            write(&varve, "m", days_ago(3) + hour * 3_600_000);
        }
        ship_and_release(&varve);
        let spoil_first_read = || {
            let (mut seen, fault) = (HashSet::new(), fault.clone());
            bucket.proxy.set_rule(move |request| {
                match request.is_ranged && seen.insert(request.path.clone()) {
                    true => fault.clone(),
                    false => Fault::None,
                }
            });
        };
        spoil_first_read();
        assert_count(&varve, "m", 20);
        spoil_first_read();
        let reports = varve.compact(&[]);
        assert_eq!(reports[0]["created"].as_array().map(Vec::len), Some(1), "{reports:?}");
        assert_count(&varve, "m", 20);
        assert!(
            !tool(dir.path(), "varve", &["ls"]).expect("list the blocks").contains("quarantined")
        );
    }
}

#[test]
fn damaged_block_is_quarantined_by_a_query_and_released_when_it_is_restored() {
    for is_deleted in [false, true] {
        let dir = temp_dir();
        let ((bucket, path), backup) = (local_bucket(dir.path()), dir.path().join("backup"));
        let config = format!("{RELEASE_SOON}{bucket}");
        let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
        write(&varve, "m", days_ago(4));
        let id = ship_and_release(&varve).remove(0);
        write(&varve, "m", days_ago(3));
        ship_and_release(&varve);
        assert!(
            tool(dir.path(), "varve", &["inspect", &id])
                .expect("inspect the block")
                .contains("samples.parquet")
        );
        let block = path.join("t/blocks").join(&id);
        copy_dir(&block, &backup);
        if is_deleted {
            delete_dir(&block);
        } else {
            flip_bit(&block.join("samples.parquet"), 20);
        }

        let error = tool(dir.path(), "varve", &["verify"]).expect_err("the verification fails");
        assert!(error.contains(&id) && error.contains("1 of 2 blocks are damaged"), "{error}");
        wait_for("the query succeeds", TIMEOUT, || {
            (query(&varve, "m").status == 200).then_some(())
        });
        let (count, warnings) = count_and_warnings(&varve, "m");
        assert!(count == 10 && warnings.contains(&id), "{count} {warnings}");
        // The status does not wait for a compactor run.
        wait_for_problem(&varve, "tenant t has 1 quarantined block(s)");
        varve.compact(&[]);
        assert!(
            tool(dir.path(), "varve", &["ls"]).expect("list the blocks").contains("quarantined: ")
        );

        copy_dir(&backup, &block);
        varve.compact(&[("force", "true")]);
        assert_count(&varve, "m", 20);
        assert!(varve.metric("varve_compactor_quarantined_blocks") < 1.0);
    }
}

#[test]
fn verify_fails_for_an_unknown_tenant_an_empty_bucket_and_a_damaged_block_json() {
    let dir = temp_dir();
    let (bucket, path) = local_bucket(dir.path());
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&bucket).started();
    let assert_fails = |args: &[&str], message: &str| {
        let error = tool(dir.path(), "varve", args).expect_err("the command fails");
        assert!(error.contains(message), "{error}");
    };
    assert_fails(&["verify"], "has no blocks");
    write(&varve, "m", days_ago(3));
    let id = varve.ship().remove(0);
    tool(dir.path(), "varve", &["verify"]).expect("verify the intact block");
    for command in ["verify", "ls", "restore-expired"] {
        assert_fails(&[command, "--tenants", "t,typo"], "has no tenant typo");
    }
    fs::write(path.join("t/blocks").join(id).join("block.json"), "junk").expect("damage the file");
    assert_fails(&["verify"], "a catalog rebuild would skip it");
}

#[test]
fn damaged_cluster_table_and_retention_settings_stop_no_work() {
    let dir = temp_dir();
    let (bucket, path) = local_bucket(dir.path());
    let config = format!("limits: {{inline: {{defaults: {{retention: 5d}}}}}}\n{bucket}");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    for hour in [0, 3] {
        write(&varve, "m", days_ago(3) + hour * 3_600_000);
    }
    varve.ship();

    fs::create_dir_all(path.join("__varve/retention")).expect("create the directory");
    fs::write(path.join("__varve/retention/other.json"), "junk").expect("write the file");
    assert_eq!(varve.compact(&[]).len(), 1);
    wait_for_problem(&varve, "the undecodable object __varve/retention/other.json");

    let files = fs::read_dir(path.join("__varve/cluster")).expect("list the versions");
    let names = files.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
    let newest = names.filter(|name| name.starts_with('0')).max().expect("a version");
    let newest = path.join("__varve/cluster").join(newest);
    let intact = fs::read(&newest).expect("read the table");
    fs::write(&newest, "junk").expect("damage the table");
    wait_for_problem(&varve, "the cluster table was missing from the bucket or damaged");
    assert_eq!(fs::read(&newest).expect("read the table"), intact);
}

#[test]
fn catalog_without_its_leaves_is_reported_until_it_is_rebuilt() {
    let Some(bash) = dependency::BASH.require() else { return };
    let dir = temp_dir();
    let (bucket, path) = local_bucket(dir.path());
    let config = format!("{RELEASE_SOON}{bucket}");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    for day in 3..9 {
        write(&varve, "m", days_ago(day));
    }
    ship_and_release(&varve);
    varve.kill();
    delete_dir(&path.join("t/catalog/leaf"));
    fs::remove_dir_all(varve.data_dir().join("catalog")).ok();
    let mut varve = varve.config(&format!("compactor: {{interval: 1s}}\n{config}"));
    varve.start();

    wait_for_problem(&varve, "the catalog of tenant t is damaged: t/catalog/leaf/");
    let status = varve.cluster(&["status"]).expect("read the status");
    let remedy = status.lines().find_map(|line| line.split_once("run on a node: varve "));
    let command = format!("\"$0\" {}", remedy.expect("the status has a command").1);
    let output = bash.command().args(["-c", &command, BINARY]).current_dir(dir.path()).output();
    assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{command}: {output:?}");
    wait_for("the problem ends", TIMEOUT, || {
        varve.cluster(&["status"]).ok().filter(|status| !status.contains("is damaged"))
    });
    assert_count(&varve, "m", 60);
}

#[test]
fn catalog_damage_that_a_query_finds_is_reported_without_a_compactor() {
    let dir = temp_dir();
    let (bucket, path) = local_bucket(dir.path());
    let mut varve =
        Varve::new(BINARY, "varve", dir.path()).config(&bucket).roles(SERVING_ROLES).started();
    write(&varve, "m", days_ago(3));
    varve.ship();
    varve.terminate();
    for leaf in fs::read_dir(path.join("t/catalog/leaf")).expect("list the leaves").flatten() {
        fs::write(leaf.path(), "junk").expect("damage the leaf");
    }
    // The local copies of the leaves would hide the damage.
    let _ = fs::remove_dir_all(varve.data_dir().join("catalog"));
    varve.start();
    query(&varve, "m");
    wait_for_problem(&varve, "the catalog of tenant t is damaged");
}
