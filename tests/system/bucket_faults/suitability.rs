//! Object stores that lack a feature that Varve relies on.

use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use tokio::sync::Notify;
use varve_testkit::Fault;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::{
    FaultyBucket, RELEASE_SOON, TIMEOUT, assert_count, count_and_warnings, days_ago,
    ship_and_release, temp_dir, tool, wait_for_problem, write,
};
use crate::BINARY;
use crate::nodes::assert_start_fails;

#[test]
fn unsuitable_store_is_refused_by_the_server_and_the_tool() {
    for (fault, cause, client) in [
        (Fault::IgnoreCondition, "it ignores create-if-absent", ""),
        (Fault::CheckThenWrite, "several concurrent create-if-absent requests", ""),
        // The waiver applies only to create-if-absent.
        (Fault::RangeWithStatus200, "ranged reads", "single_writer: true, max_retries: 1"),
    ] {
        let (dir, bucket) = (temp_dir(), FaultyBucket::start());
        let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&bucket.config(client));
        assert!(
            tool(dir.path(), "varve", &["check"])
                .expect("the check passes")
                .contains("is suitable")
        );
        bucket.proxy.set_rule(move |request| {
            assert!(!request.is_create || request.path.contains("/check/"), "{}", request.path);
            fault.clone()
        });
        assert_start_fails(&mut varve, cause);
        let error = tool(dir.path(), "varve", &["check"]).expect_err("the check fails");
        assert!(error.contains(cause) && error.contains("#tested-servers"), "{error}");
    }
}

#[test]
fn node_that_starts_without_its_bucket_checks_it_before_the_first_commit() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let config = bucket.config("max_retries: 0");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    write(&varve, "m", days_ago(1));
    varve.kill();
    bucket
        .proxy
        .set_rule(|r| if r.method == Method::GET { Fault::None } else { Fault::Status(403) });
    varve.start();
    assert_count(&varve, "m", 10);
    bucket.proxy.set_rule(|_| Fault::IgnoreCondition);
    let response = varve.try_ship();
    assert!(response.status != 200 && response.body.contains("is unsuitable"), "{}", response.body);
}

#[test]
fn node_reports_a_store_that_becomes_unsuitable_and_restarts_on_it() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&bucket.config("")).started();
    write(&varve, "m", days_ago(3));
    varve.ship();
    bucket.proxy.set_rule(|_| Fault::IgnoreCondition);
    let mut samples = 10;
    wait_for("shipping is refused", TIMEOUT, || {
        write(&varve, "m", days_ago(2) + samples * 1000);
        samples += 10;
        varve.try_ship().body.contains("is unsuitable").then_some(())
    });
    let assert_suspended = |varve: &Varve| {
        wait_for_problem(varve, "it ignores create-if-absent");
        assert_eq!(varve.metric("varve_bucket_suitable"), 0.0);
        let (count, warnings) = count_and_warnings(varve, "m");
        assert!(count == samples as u64 && warnings.contains("unsuitable"), "{count} {warnings}");
    };
    assert_suspended(&varve);
    varve.kill();
    varve.start();
    assert_suspended(&varve);

    varve.kill();
    bucket.proxy.set_rule(|_| Fault::None);
    varve.start();
    wait_for("shipping resumes", TIMEOUT, || (varve.try_ship().status == 200).then_some(()));
    wait_for("the result has no warning", TIMEOUT, || {
        (count_and_warnings(&varve, "m") == (samples as u64, String::new())).then_some(())
    });
}

/// Three ingesters commit the same catalog version at once, and the store accepts all their creates.
#[test]
#[ignore = "long tier"]
fn results_stay_complete_when_concurrent_commits_overwrite_each_other() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let limits = "limits: {inline: {defaults: {partitions: 6}}}";
    let config = format!("{limits}\n{}", bucket.config(""));
    let mut nodes =
        ["a", "b", "c"].map(|name| Varve::new(BINARY, name, dir.path()).config(&config));
    nodes.iter_mut().for_each(Varve::start);
    bucket.proxy.set_rule(|_| Fault::CheckThenWrite);
    let mut samples = 0;
    // The commits overlap once the leaders have spread over the nodes.
    wait_for("a node finds the defect", 3 * TIMEOUT, || {
        write(&nodes[0], "m", days_ago(1) + samples * 1000);
        samples += 10;
        nodes[0].try_ship();
        for node in &nodes {
            assert_eq!(count_and_warnings(node, "m").0, samples as u64);
        }
        nodes.iter().any(|node| node.metric("varve_bucket_suitable") == 0.0).then_some(())
    });
    wait_for_problem(&nodes[0], "several concurrent create-if-absent requests");
    for node in &nodes {
        assert_eq!(count_and_warnings(node, "m").0, samples as u64);
    }
}

#[test]
fn single_writer_excludes_a_second_server_and_tools_that_write() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    bucket.proxy.set_rule(|_| Fault::IgnoreCondition);
    let config = format!("{RELEASE_SOON}{}", bucket.config("single_writer: true"));
    let first = Varve::new(BINARY, "first", dir.path()).config(&config).started();
    write(&first, "m", days_ago(1));
    ship_and_release(&first);
    let mut second = Varve::new(BINARY, "second", dir.path()).config(&config);
    assert_start_fails(&mut second, "single_writer allows only one server");
    let error = tool(dir.path(), "first", &["rebuild-catalog"]).expect_err("the tool is refused");
    assert!(error.contains("single_writer"), "{error}");
    assert!(
        tool(dir.path(), "first", &["verify"])
            .expect("tools may read")
            .contains("verified 1 blocks")
    );
    write(&first, "m", days_ago(2));
    ship_and_release(&first);
    assert_count(&first, "m", 20);
}

#[test]
fn late_write_of_a_single_writer_overwrites_no_commit() {
    let (dir, bucket, release) = (temp_dir(), FaultyBucket::start(), Arc::new(Notify::new()));
    let client = "single_writer: true, timeout: 1s, max_retries: 0";
    let config = format!("{RELEASE_SOON}{}", bucket.config(client));
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let mut late = Some(Fault::DeliverLate(Arc::clone(&release)));
    bucket.proxy.set_rule(move |request| {
        let is_commit = request.is_create && request.path.contains("/t/catalog/0");
        late.take_if(|_| is_commit).unwrap_or(Fault::IgnoreCondition)
    });
    write(&varve, "m", days_ago(3));
    assert_ne!(varve.try_ship().status, 200);
    // The next process knows nothing about the write that is still in flight.
    varve.kill();
    varve.start();
    write(&varve, "m", days_ago(2));
    wait_for("shipping succeeds", TIMEOUT, || (varve.try_ship().status == 200).then_some(()));
    ship_and_release(&varve);
    let before = tool(dir.path(), "varve", &["ls"]).expect("list the blocks");
    release.notify_one();
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(tool(dir.path(), "varve", &["ls"]).as_ref(), Ok(&before));
    varve.kill();
    varve.start();
    assert_count(&varve, "m", 20);
}
