//! Requests to which the bucket never responds.

use std::time::{Duration, Instant};

use reqwest::Method;
use varve_testkit::Fault;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::{
    FaultyBucket, RELEASE_SOON, TIMEOUT, assert_count, days_ago, ship_and_release, temp_dir,
    wait_for_problem, write,
};
use crate::BINARY;

#[test]
fn hanging_read_is_hedged_or_retried_within_seconds() {
    for (client, is_hedged) in [("", true), ("max_hedged_percent: 0", false)] {
        let (dir, bucket) = (temp_dir(), FaultyBucket::start());
        let config = format!("{RELEASE_SOON}{}", bucket.config(client));
        let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
        (1..=4).rev().for_each(|day| write(&varve, "m", days_ago(day)));
        ship_and_release(&varve);
        let mut reads = 0;
        bucket.proxy.set_rule(move |request| {
            reads += u32::from(request.is_ranged);
            if request.is_ranged && reads == 3 { Fault::Hang } else { Fault::None }
        });
        let started = Instant::now();
        assert_count(&varve, "m", 40);
        // Without hedging and the first-byte timeout, the query takes 30 s.
        assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
        assert_eq!(varve.metric("varve_bucket_hedged_requests_total") > 0.0, is_hedged);
    }
}

#[test]
fn hanging_listing_of_a_block_does_not_stop_the_compactor() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let config = format!(
        "{RELEASE_SOON}{}compactor: {{interval: 1s}}\n\
         catalog: {{max_staleness: 10ms, max_pin_duration: 500ms, deletion_delay: 1s}}\n",
        bucket.config("timeout: 2s")
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let (sender, hung) = std::sync::mpsc::channel();
    let mut sender = Some(sender);
    bucket.proxy.set_rule(move |request| {
        let is_listing =
            request.method == Method::GET && request.path.contains("prefix=p/t/blocks/0");
        sender.take_if(|_| is_listing).map_or(Fault::None, |sender| {
            sender.send(()).expect("the test is waiting");
            Fault::Hang
        })
    });
    for hour in [0, 3] {
        write(&varve, "m", days_ago(3) + hour * 3_600_000);
    }
    varve.ship();
    hung.recv_timeout(TIMEOUT).expect("garbage collection lists a replaced block");
    let last_run = || varve.metric("varve_compactor_last_successful_run_timestamp_seconds");
    let before = last_run();
    wait_for("another run completes", TIMEOUT, || (last_run() > before).then_some(()));
}

#[test]
fn background_task_that_completes_no_round_is_reported_until_it_recovers() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let config = format!("{}compactor: {{interval: 200ms}}\n", bucket.config("max_retries: 0"));
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    write(&varve, "m", days_ago(3));
    varve.ship();
    let is_listing = |path: &str| path.contains("prefix=p/t/");
    bucket
        .proxy
        .set_rule(move |r| if is_listing(&r.path) { Fault::Status(500) } else { Fault::None });
    wait_for_problem(&varve, "the compaction task of");
    let stalled = || varve.metric(r#"varve_background_task_stalled{task="compaction"}"#);
    assert_eq!(stalled(), 1.0);
    bucket.proxy.set_rule(|_| Fault::None);
    wait_for("the task recovers", TIMEOUT, || (stalled() == 0.0).then_some(()));
}
