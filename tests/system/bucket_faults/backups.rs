//! Backups and restores with the shipped commands. `varve-migrate` has the generated schedules.

use std::fs;
use std::path::Path;
use std::process::Command;

use varve_runtime::{Clock, SystemClock};
use varve_testkit::servers;
use varve_tests::client::Client;
use varve_tests::files::files;
use varve_tests::guide;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{NO_RETENTION_DELAY, Varve, status};

use super::{
    ADMIN_API, RELEASE_SOON, TENANT, TIMEOUT, assert_count, count_and_warnings, days_ago,
    local_bucket, ship_and_release, temp_dir, tool, wait_for_problem, write,
};
use crate::BINARY;
use crate::replicas::delete_dir;

const RULES_PATH: &str = "/prometheus/config/v1/rules/ns";
const FRESH_CATALOG: &str = "catalog: {max_staleness: 100ms}\n";

/// Runs each line of `script`, a `varve` command without spaces in its arguments, in `dir`. Returns the
/// output, which is `Err` if a command failed.
fn shell(dir: &Path, script: &str) -> Result<String, String> {
    let script = script.replace("\\\n", "").replace("$PWD", &dir.display().to_string());
    let run = |line: &str| {
        let args = line.split_whitespace().skip(1).map(|arg| arg.trim_matches(['\'', '"']));
        let output = Command::new(BINARY).args(args).current_dir(dir).output().expect("run varve");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    };
    script.trim().lines().map(run).collect()
}

/// Returns the first code block of the guide that contains `marker`.
fn documented(marker: &str) -> String {
    let mut examples = guide::examples("docs/operations/backup.md").into_iter();
    let example = examples.find(|example| example.contains(marker));
    example.unwrap_or_else(|| panic!("the guide has no {marker:?}")).replace("team-a", TENANT)
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
}

/// Returns the ID in the output of `varve backup`.
fn snapshot_id(output: &str) -> &str {
    let (_, rest) = output.split_once("created snapshot ").expect("a snapshot was created");
    rest.split(' ').next().unwrap_or_default()
}

/// Deletes the matching series, and returns the ID of the deletion.
fn delete(varve: &Varve, selector: &str) -> String {
    super::retention::delete_series(varve, selector);
    let receipts =
        Client::new(TENANT, TIMEOUT).get(&varve.url("/api/v1/admin/tsdb/deletions"), &[]);
    let json = receipts.json();
    let ids = json["data"].as_array().expect("list the receipts").iter();
    ids.filter_map(|receipt| receipt["id"].as_str()).max().expect("find the receipt").to_owned()
}

fn upload_rules(varve: &Varve) {
    let client = Client::new(TENANT, TIMEOUT);
    // A firing alert would write series, which keep the head from becoming empty.
    let group = "{name: g, rules: [{alert: Never, expr: vector(1) > 1}]}";
    let response = client
        .exchange(client.post(&varve.url(RULES_PATH)).header("X-Scope-OrgID", TENANT).body(group));
    assert_eq!(response.status, 202, "{}", response.body);
}

fn has_rules(varve: &Varve) -> bool {
    Client::new(TENANT, TIMEOUT).get(&varve.url(RULES_PATH), &[]).body.contains("Never")
}

/// Acknowledges the loss of a restore, after checking that queries and the status report it.
fn acknowledge_loss(varve: &Varve, dir: &Path) {
    wait_for_problem(varve, "acknowledge-loss 0");
    assert_contains(&count_and_warnings(varve, "m").1, "missing");
    let command = format!("{} --url {}", documented("acknowledge-loss").trim(), varve.url(""));
    shell(dir, &command).expect("acknowledge the loss");
    wait_for("the warning ends", TIMEOUT, || {
        count_and_warnings(varve, "m").1.is_empty().then_some(())
    });
}

#[test]
fn guide_backs_up_and_restores_between_s3_buckets() {
    let Some(server) = servers::seaweedfs("varve") else { return };
    let (server, temp) = (server.expect("start SeaweedFS"), temp_dir());
    let (dir, client) = (temp.path(), Client::new(TENANT, TIMEOUT));
    for bucket in ["varve-backup", "varve-replica"] {
        let request = varve_tests::http::client().put(format!("{}/{bucket}", server.url()));
        assert_eq!(client.exchange(request).status, 200);
    }
    let config = |bucket: &str| {
        let keys = "aws_access_key_id: test, aws_secret_access_key: test";
        let options = format!("{{aws_endpoint: '{}', {keys}, allow_http: 'true'}}", server.url());
        let bucket = format!("bucket: {{url: 's3://{bucket}', client: {{options: {options}}}}}\n");
        format!("{ADMIN_API}{RELEASE_SOON}{FRESH_CATALOG}{bucket}")
    };
    let run = |[snapshot, deletion]: [&str; 2], marker: &str| {
        shell(
            dir,
            &documented(marker).replace("$SNAPSHOT", snapshot).replace("$DELETION", deletion),
        )
    };
    let mut varve = Varve::new(BINARY, "varve", dir).config(&config("varve")).started();
    let write_shop = |varve: &Varve, time: i64| {
        let shop = series(&[("__name__", "orders"), ("job", "shop")], &[(time, 1.0)]);
        assert_eq!(send(&varve.write_url(), TENANT, body(vec![shop])).status, 204);
    };
    write(&varve, "m", days_ago(9));
    write(&varve, "secret", days_ago(9));
    write_shop(&varve, days_ago(9));
    upload_rules(&varve);

    let created = run([""; 2], "--keep-within").expect("back up");
    let snapshot = snapshot_id(&created);
    assert_contains(
        &run([""; 2], "backup list").expect("list and verify"),
        "all blocks are intact",
    );
    assert_contains(&run([""; 2], "--dry-run").expect("run the drill"), "nothing was written");
    let refusal =
        run([snapshot, ""], r#""$SNAPSHOT" --config-file"#).expect_err("Varve is running");
    assert_contains(&refusal, "is in use");

    // One deletion is a mistake, and the other one is an obligation.
    let mistake = delete(&varve, r#"{job="shop"}"#);
    delete(&varve, "secret");
    write_shop(&varve, days_ago(8));
    ship_and_release(&varve);
    varve.compact(&[]);
    assert_count(&varve, "orders", 1);

    assert_contains(
        &run([snapshot, &mistake], "--undo-deletion").expect("restore"),
        "restored 1 samples",
    );
    assert_count(&varve, "orders", 2);
    assert_count(&varve, "secret", 0);
    assert_contains(
        &run([snapshot, &mistake], "--undo-deletion").expect_err("nothing is left"),
        "nothing to restore",
    );
    run([""; 2], "--keep-within").expect("back up again");

    // The bucket and the disk are lost. The original cluster keeps running, and is not contacted.
    fs::write(dir.join("varve.yaml"), config("varve-replica")).expect("use an empty bucket");
    let restored = run([snapshot, ""], r#""$SNAPSHOT" --config-file"#).expect("restore the bucket");
    assert_contains(&restored, "stays in effect");
    assert_contains(
        &run([""; 2], "--bucket-url s3://varve-replica").expect("restore in place"),
        "restored",
    );
    let second = Varve::new(BINARY, "second", dir).config(&config("varve-replica")).started();
    assert_ne!(
        status(&second).map(|status| status.cluster),
        status(&varve).map(|status| status.cluster)
    );
    acknowledge_loss(&second, dir);
    for (metric, count) in [("m", 10), ("secret", 0), ("orders", 0)] {
        assert_count(&second, metric, count);
    }
    assert!(has_rules(&second));
    assert_contains(&run([""; 2], "--keep-within").expect_err("it is a clone"), "another cluster");
    varve.terminate();

    assert_contains(
        &run([""; 2], "backup prune").expect_err("it is a clone"),
        "not from s3://varve-replica",
    );
    fs::write(dir.join("varve.yaml"), config("varve")).expect("use the original bucket");
    assert_contains(&run([""; 2], "backup prune").expect("prune"), "kept 1 snapshots");
    assert_contains(
        &run([""; 2], "backup list").expect("list and verify"),
        "all blocks are intact",
    );
}

#[test]
fn surviving_ingester_ships_again_into_a_restored_bucket() {
    let temp = temp_dir();
    let (dir, (bucket, path)) = (temp.path(), local_bucket(temp.path()));
    let mut varve = Varve::new(BINARY, "varve", dir).config(&bucket).started();
    write(&varve, "m", days_ago(9));
    varve.ship();
    shell(dir, "varve backup backup --config-file varve.yaml").expect("back up");
    write(&varve, "m", days_ago(8));
    varve.ship();
    write(&varve, "m", days_ago(7));
    stop(&mut varve, &path);

    delete_dir(&path.join(TENANT));
    shell(dir, "varve restore backup --config-file varve.yaml").expect("restore");
    varve.start();
    // The ingester compares its shipments with the catalog just after it has opened its replica.
    wait_for("the ingester's samples are readable", TIMEOUT, || {
        let (count, warnings) = count_and_warnings(&varve, "m");
        assert!(count == 30 || warnings.contains("may be missing"), "{count} {warnings}");
        (count == 30).then_some(())
    });
    varve.terminate();
    varve.set_config(&format!("{RELEASE_SOON}{bucket}"));
    varve.start();
    ship_and_release(&varve);
    assert_eq!(count_and_warnings(&varve, "m").0, 30);
    let resumed = shell(dir, "varve backup backup --keep-last 1 --config-file varve.yaml");
    assert_contains(&resumed.expect("back up the restored bucket"), "kept 1 snapshots");
}

#[test]
fn purge_stays_in_force_unless_it_is_named() {
    let temp = temp_dir();
    let (dir, (bucket, _)) = (temp.path(), local_bucket(temp.path()));
    let config = format!("{ADMIN_API}{FRESH_CATALOG}tenants: {{poll_interval: 200ms}}\n");
    let varve = Varve::new(BINARY, "varve", dir).config(&format!("{config}{bucket}")).started();
    write(&varve, "m", days_ago(9));
    upload_rules(&varve);
    varve.ship();
    let created = shell(dir, "varve backup backup --config-file varve.yaml").expect("back up");
    let tenants = |args: &str| shell(dir, &format!("varve tenants {args} --url {}", varve.url("")));
    tenants("delete t --yes --grace-period 0s").expect("delete the tenant");
    wait_for("the tenant is purged", TIMEOUT, || {
        tenants("show t").ok().filter(|shown| shown.contains("deleted"))
    });
    shell(dir, "varve backup backup --config-file varve.yaml").expect("back up again");
    let restore = format!("varve restore backup --snapshot {}", snapshot_id(&created));

    shell(dir, &format!("{restore} --bucket-url file://$PWD/empty")).expect("restore the bucket");
    let restored = files(&dir.join("empty"));
    let is_data = |path: &&_| {
        ["parquet", "__varve/rules/"].iter().any(|part| format!("{path:?}").contains(part))
    };
    assert_eq!(restored.iter().find(is_data), None);

    let restore = format!("{restore} --tenant t --config-file varve.yaml");
    assert_contains(&shell(dir, &restore).expect_err("the tenant is deleted"), "delet");
    tenants("restore t").expect("release the name");
    assert_contains(&shell(dir, &restore).expect_err("the purge stays in effect"), "--undo-purge");
    shell(dir, &format!("{restore} --undo-purge t")).expect("restore the tenant");
    assert_count(&varve, "m", 10);
    wait_for("the rules are back", TIMEOUT, || has_rules(&varve).then_some(()));
}

#[test]
fn expired_data_is_restored_only_after_the_retention_was_raised() {
    let temp = temp_dir();
    let (dir, (bucket, _)) = (temp.path(), local_bucket(temp.path()));
    let config = |retention: &str| {
        let limits = format!("limits: {{inline: {{defaults: {{retention: {retention}}}}}}}\n");
        format!("{RELEASE_SOON}{NO_RETENTION_DELAY}{FRESH_CATALOG}{limits}{bucket}")
    };
    let mut varve = Varve::new(BINARY, "varve", dir).config(&config("30d")).started();
    let change_retention = |varve: &mut Varve, retention: &str| {
        varve.terminate();
        varve.set_config(&config(retention));
        varve.start();
        varve.compact(&[]);
    };
    write(&varve, "m", days_ago(20));
    write(&varve, "m", days_ago(1));
    ship_and_release(&varve);
    shell(dir, "varve backup backup --config-file varve.yaml").expect("back up");
    change_retention(&mut varve, "3d");
    wait_for("the old day expires", TIMEOUT, || {
        (count_and_warnings(&varve, "m").0 == 10).then_some(())
    });

    let restore = "varve restore backup --tenant t --config-file varve.yaml";
    assert_contains(&shell(dir, restore).expect_err("the limit is too low"), "limit retention");
    change_retention(&mut varve, "30d");
    shell(dir, restore).expect("restore the tenant");
    varve.compact(&[]);
    assert_count(&varve, "m", 20);
}

#[test]
fn copy_without_a_block_is_rebuilt_with_a_warning_and_fails_verification() {
    let temp = temp_dir();
    let (dir, (bucket, path)) = (temp.path(), local_bucket(temp.path()));
    let mut varve = Varve::new(BINARY, "varve", dir).config(&bucket).started();
    write(&varve, "m", days_ago(9));
    varve.ship();
    write(&varve, "m", days_ago(8));
    let late = varve.ship().remove(0);
    varve.terminate();
    delete_dir(&path.join("t/blocks").join(late));
    delete_dir(&path.join("__varve"));

    assert_contains(&tool(dir, "varve", &["rebuild-catalog"]).expect("rebuild"), "warning");
    assert_contains(&tool(dir, "varve", &["verify"]).expect_err("a period is missing"), "missing");
    let export = |flags: &str| {
        shell(dir, &format!("varve tools export out --tenant t --config-file varve.yaml {flags}"))
    };
    for format in ["--format tsdb", "--format parquet --bucket-only"] {
        assert_contains(&export(format).expect_err("a period is missing"), "acknowledge-loss 0");
        assert!(!dir.join("out").exists(), "the refused export has written");
    }
    let second = Varve::new(BINARY, "second", dir).config(&bucket).started();
    acknowledge_loss(&second, dir);
    assert_count(&second, "m", 10);
    tool(dir, "second", &["verify"]).expect("verify the bucket");
    assert_contains(&export("").expect("export"), "10 samples exported");
}

/// Stops `varve`, and spares a restore the wait for the next health probe.
fn stop(varve: &mut Varve, bucket: &Path) {
    varve.terminate();
    date_probe_back(bucket);
}

fn date_probe_back(bucket: &Path) {
    fs::create_dir_all(bucket.join("__varve")).expect("create the bucket");
    let probe = fs::File::create(bucket.join("__varve/written"));
    probe.and_then(|file| file.set_modified(std::time::UNIX_EPOCH)).expect("date the probe back");
}

#[test]
fn restore_into_a_bucket_with_another_history_needs_consent_and_keeps_its_deletions() {
    let temp = temp_dir();
    let dir = temp.path();
    let start = |name: &str| {
        let bucket = format!("bucket: {{url: '{}'}}\n", dir.join(name).join("bucket").display());
        Varve::new(BINARY, name, dir).config(&format!("{ADMIN_API}{bucket}")).started()
    };
    let mut second = start("second");
    for day in [9, 8, 7] {
        write(&second, "m", days_ago(day));
        write(&second, "secret", days_ago(day));
        second.ship();
    }
    let mut first = start("first");
    write(&first, "other", days_ago(2));
    first.ship();
    delete(&first, "secret");
    stop(&mut first, &dir.join("first/bucket"));
    write(&second, "m", days_ago(6));
    second.ship();
    second.terminate();
    shell(dir, "varve backup backup --config-file second.yaml").expect("back up");

    let restore = "varve restore backup --config-file first.yaml";
    assert_contains(&shell(dir, restore).expect_err("samples would be lost"), "--yes");
    assert_contains(&shell(dir, &format!("{restore} --yes")).expect("restore"), "stays in effect");
    delete_dir(&first.data_dir());
    first.start();
    assert_eq!(["m", "secret"].map(|metric| count_and_warnings(&first, metric).0), [40, 0]);
}

#[test]
fn damage_on_one_side_does_not_destroy_the_intact_side() {
    let temp = temp_dir();
    let (dir, (bucket, path)) = (temp.path(), local_bucket(temp.path()));
    let mut varve = Varve::new(BINARY, "varve", dir).config(&bucket).started();
    let other = series(&[("__name__", "m")], &[(days_ago(9), 1.0)]);
    assert_eq!(send(&varve.write_url(), "other", body(vec![other])).status, 204);
    let mut blocks = Vec::new();
    for hours in [0, 2] {
        write(&varve, "m", days_ago(9) + hours * 3_600_000);
        blocks = varve.ship();
    }
    shell(dir, "varve backup $PWD/bucket/backup --config-file varve.yaml")
        .expect_err("it is in the bucket");
    delete_dir(&path.join("backup"));
    let backup = "varve backup backup --keep-last 1 --config-file varve.yaml";
    shell(dir, backup).expect("back up");
    varve.compact(&[]);
    stop(&mut varve, &path);

    for store in [dir.join("backup/__backup/tenants"), path.clone()] {
        delete_dir(&store.join("t/blocks").join(&blocks[0]));
    }
    let refusal = shell(dir, "varve restore backup --config-file varve.yaml");
    assert_contains(&refusal.expect_err("the bucket has the samples"), "--yes");
    varve.start();
    assert_count(&varve, "m", 20);
    varve.terminate();

    delete_dir(&path.join("other"));
    assert_contains(&shell(dir, backup).expect_err("a tenant is lost"), "samples of tenant other");
}

/// Removes the fields that release 0.3.0 does not write from the summaries of a backup.
fn downgrade_summaries(backup: &Path) {
    for entry in fs::read_dir(backup.join("__backup/snapshots")).expect("list the snapshots") {
        let path = entry.expect("list the snapshots").path();
        let json = zstd::decode_all(fs::File::open(&path).expect("open a summary"));
        let mut summary: serde_json::Map<_, _> =
            serde_json::from_slice(&json.expect("decompress")).expect("parse the summary");
        summary.retain(|name, _| !["origin", "last_sample_ms"].contains(&name.as_str()));
        let json = serde_json::to_vec(&summary).expect("encode the summary");
        fs::write(path, zstd::encode_all(&json[..], 0).expect("compress")).expect("write");
    }
}

#[test]
fn schedule_survives_an_upgrade_and_damage_but_not_an_emptied_bucket() {
    let temp = temp_dir();
    let (dir, (bucket, path)) = (temp.path(), local_bucket(temp.path()));
    let mut varve = Varve::new(BINARY, "varve", dir).config(&bucket).started();
    let run = |args: &str| shell(dir, &format!("varve backup {args} --config-file varve.yaml"));
    let scheduled = "backup --ship --keep-last 1";
    write(&varve, "m", days_ago(9));
    write(&varve, "m", SystemClock.now_ms());
    run("backup --ship").expect("back up");
    downgrade_summaries(&dir.join("backup"));
    assert_contains(&run(scheduled).expect("back up after the upgrade"), "kept 1 snapshots");

    // The damage keeps the size and the modification time.
    let copies = dir.join("backup/__backup/tenants");
    let file = files(&copies).into_iter().find(|file| file.ends_with("samples.parquet"));
    let file = file.expect("find a copy");
    let metadata = fs::metadata(&file).expect("inspect the copy");
    fs::write(&file, vec![0; metadata.len() as usize]).expect("damage the copy");
    let modified = metadata.modified().expect("read the modification time");
    fs::File::open(&file).and_then(|file| file.set_modified(modified)).expect("date the copy back");
    assert_contains(&run("verify backup").expect_err("the copy is damaged"), "1 of 2 blocks");
    varve.kill();
    let unshipped = run(scheduled).expect_err("no ingester runs");
    assert_contains(&unshipped, "created snapshot");
    assert_contains(&unshipped, "failed to ship");
    run("verify backup").expect("verify the new copy");
    let restore = shell(dir, "varve restore backup --tenant t --config-file varve.yaml");
    assert_contains(&restore.expect_err("no ingester runs"), "could replace unshipped samples");

    delete_dir(&path);
    delete_dir(&varve.data_dir());
    varve.start();
    write(&varve, "m", SystemClock.now_ms());
    assert_contains(&run(scheduled).expect_err("the history is lost"), "to start a new backup");
    assert!(!path.join("t/blocks").exists(), "the refused backup has shipped");
    run("backup --ship --skip-damaged-blocks").expect("accept the loss");
    assert_contains(&run(scheduled).expect("continue the schedule"), "kept 2 snapshots");
    let pruned = run("prune backup --keep-last 1 --all-histories");
    assert_contains(&pruned.expect("prune"), "kept 1 snapshots");
}

#[test]
fn backup_ships_with_authentication() {
    let temp = temp_dir();
    let (dir, (bucket, _)) = (temp.path(), local_bucket(temp.path()));
    let mut varve = Varve::new(BINARY, "varve", dir).config(&bucket).started();
    write(&varve, "m", SystemClock.now_ms());
    varve.kill();
    fs::write(dir.join("tools.yaml"), &bucket).expect("write the settings of the backup");
    let token = dir.join("token");
    fs::write(&token, "0123456789abcdef0123456789abcdef").expect("write the token");
    let user = format!("{{name: ann, token_file: {token:?}, tenants: ['*'], allow: [admin]}}");
    varve.set_config(&format!("{bucket}auth: {{inline: {{users: [{user}]}}}}\n"));
    varve.start();
    assert_eq!(varve.try_ship().status, 401);
    let output = shell(dir, "varve backup backup --ship --config-file tools.yaml");
    assert_contains(&output.expect("back up"), "with 1 tenants");
}

#[test]
fn original_keeps_the_backup_that_a_clone_or_a_copy_has_used() {
    let temp = temp_dir();
    let (dir, (bucket, path)) = (temp.path(), local_bucket(temp.path()));
    let mut varve = Varve::new(BINARY, "varve", dir).config(&bucket).started();
    let run =
        |bucket: &str, args: &str| shell(dir, &format!("varve {args} --bucket-url ./{bucket}"));
    let mut outputs = Vec::new();
    for day in [9, 8] {
        write(&varve, "m", days_ago(day));
        varve.ship();
        outputs.push(run("bucket", "backup backup").expect("back up"));
    }
    stop(&mut varve, &path);
    let [first, second] = [0, 1].map(|at| snapshot_id(&outputs[at]));
    let scheduled = "backup backup --keep-last 1";

    // The clone of a stopped cluster looks like its replacement.
    date_probe_back(&dir.join("clone"));
    run("clone", "restore backup").expect("restore a clone");
    run("clone", scheduled).expect("back up the clone");
    assert_contains(&run("bucket", "restore backup").expect_err("two snapshots fit"), second);
    run("bucket", &format!("restore backup --snapshot {first} --yes")).expect("restore");
    assert_contains(&run("clone", scheduled).expect("back up the clone"), "kept 3 snapshots");
    // The original starts a later history than the clone.
    assert_contains(&run("bucket", scheduled).expect("back up"), "kept 4 snapshots");
    assert_contains(&run("clone", scheduled).expect_err("it is a clone"), "another cluster");
    run("clone", "backup prune backup --keep-last 1 --all-histories").expect_err("it is a clone");

    for file in files(&path) {
        let copy = dir.join("copy").join(file.strip_prefix(&path).expect("list the bucket"));
        fs::create_dir_all(copy.parent().expect("find the directory")).expect("create it");
        fs::copy(file, copy).expect("copy the bucket");
    }
    delete_dir(&path);
    date_probe_back(&dir.join("copy"));
    let refusal = run("copy", scheduled).expect_err("the copy may be a clone");
    run(
        "copy",
        refusal.split("`varve ").nth(1).and_then(|rest| rest.split('`').next()).expect(&refusal),
    )
    .expect("follow the advice");
    assert_contains(&run("copy", scheduled).expect("back up the copy"), "kept 5 snapshots");
    let pruned = shell(dir, "varve backup prune backup --keep-last 1 --all-histories");
    assert_contains(&pruned.expect("prune without the settings of a cluster"), "kept 1 snapshots");
}

#[test]
fn size_limit_does_not_explain_the_losses_of_a_rebuilt_catalog() {
    let temp = temp_dir();
    let (dir, (config, bucket)) = (temp.path(), local_bucket(temp.path()));
    let config = format!("{config}{RELEASE_SOON}compactor: {{max_bucket_size: 500GiB}}\n");
    let mut varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let [oldest, _] = [9, 1].map(|days| {
        write(&varve, "m", days_ago(days));
        ship_and_release(&varve).remove(0)
    });
    let back_up = || shell(dir, "varve backup ./backup --keep-last 1 --config-file varve.yaml");
    back_up().expect("back up");
    varve.terminate();

    fs::remove_dir_all(bucket.join(TENANT).join("blocks").join(oldest)).expect("lose a block");
    for entry in fs::read_dir(bucket.join(TENANT)).expect("list the tenant").flatten() {
        if entry.file_name().to_string_lossy().starts_with("catalog") {
            fs::remove_dir_all(entry.path())
                .or_else(|_| fs::remove_file(entry.path()))
                .expect("remove");
        }
    }
    tool(dir, "varve", &["rebuild-catalog", "--tenants", TENANT]).expect("rebuild the catalog");
    for _ in 0..2 {
        assert_contains(&back_up().expect("back up"), "kept 2 snapshots");
    }
    let typo = shell(dir, "varve backup prune ./backup --keep-last 1 --bucket-url ./typo");
    assert_contains(&typo.expect_err("the bucket is missing"), "does not exist");
}

#[test]
fn catalog_is_not_rebuilt_in_an_empty_bucket() {
    let temp = temp_dir();
    let output =
        shell(temp.path(), "varve tools bucket rebuild-catalog --tenants t --bucket-url ./bucket");
    assert_contains(&output.expect_err("the bucket is empty"), "check --bucket-url");
    assert!(!temp.path().join("bucket/t").exists());
}
