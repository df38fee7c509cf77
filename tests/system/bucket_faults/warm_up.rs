//! The loading of catalogs and block footers at startup.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use varve_testkit::{Fault, SERVING_ROLES};
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::{
    FaultyBucket, RELEASE_SOON, TIMEOUT, assert_count, count_and_warnings, days_ago,
    ship_and_release, temp_dir, write,
};
use crate::BINARY;
use crate::replicas::delete_dir;

#[test]
fn small_blocks_need_no_request_after_the_warm_up_and_survive_a_crash_during_an_outage() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let config = format!("{RELEASE_SOON}{}", bucket.config(""));
    // The compactor would read blocks too.
    let mut varve =
        Varve::new(BINARY, "varve", dir.path()).roles(SERVING_ROLES).config(&config).started();
    (1..=12).rev().for_each(|day| write(&varve, "m", days_ago(day)));
    ship_and_release(&varve);
    varve.terminate();
    ["cache", "catalog"].iter().for_each(|name| delete_dir(&varve.data_dir().join(name)));

    let reads = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&reads);
    bucket.proxy.set_rule(move |request| {
        let is_read = ["/t/blocks/", "/t/catalog/leaf/"].iter().any(|p| request.path.contains(p));
        counter.fetch_add(usize::from(is_read), Ordering::Relaxed);
        Fault::None
    });
    varve.start();
    wait_for("the warm-up finishes", TIMEOUT, || {
        varve.process().output().contains("warm-up finished").then_some(())
    });
    assert!(reads.swap(0, Ordering::Relaxed) >= 3 * 12);
    assert_count(&varve, "m", 120);
    assert_eq!(reads.load(Ordering::Relaxed), 0);

    let saved_version = varve.data_dir().join("catalog/t.json.zst");
    wait_for("the catalog version is saved", TIMEOUT, || saved_version.exists().then_some(()));
    bucket.proxy.set_rule(|_| Fault::Hang);
    varve.kill();
    varve.start();
    assert!(varve.process().output().contains("the warm-up continues in the background"));
    let (count, warnings) = count_and_warnings(&varve, "m");
    assert!(count == 120 && warnings.contains("cannot be reached"), "{count} {warnings}");
}

#[test]
fn process_stops_without_waiting_for_the_warm_up() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let client = bucket.config("timeout: 10m, first_byte_timeout: 10m");
    let config = format!("{RELEASE_SOON}{client}server: {{warm_up_timeout: 10m}}\n");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    write(&varve, "m", days_ago(1));
    ship_and_release(&varve);
    varve.terminate();

    let (sender, hung) = std::sync::mpsc::channel();
    bucket.proxy.set_rule(move |request| {
        let is_footer = request.path.contains("/t/blocks/");
        if is_footer && sender.send(()).is_ok() { Fault::Hang } else { Fault::None }
    });
    varve.launch();
    hung.recv_timeout(TIMEOUT).expect("the warm-up reads a footer");
    varve.terminate();
}
