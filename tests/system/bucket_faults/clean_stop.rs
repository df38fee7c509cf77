//! Tests that a clean stop of the only ingester ships its samples, or fails and keeps them.

use varve_runtime::{Clock, SystemClock};
use varve_testkit::Fault;
use varve_tests::varve::Varve;

use super::{FaultyBucket, TIMEOUT, assert_count, temp_dir, write};
use crate::BINARY;

#[test]
fn stop_fails_while_the_bucket_hangs_and_otherwise_makes_the_data_directory_dispensable() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let config = bucket.config("") + "server: {shutdown_timeout: 16s}\n";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    write(&varve, "recent", SystemClock.now_ms() - 1_000);
    bucket.proxy.set_rule(|request| match request.path.contains("blocks") {
        true => Fault::Hang,
        false => Fault::None,
    });
    let status = varve.process().terminate(TIMEOUT);
    let output = varve.process().output();
    assert!(!status.success() && output.contains("failed to ship the recent samples"), "{output}");
    varve.kill();

    bucket.proxy.set_rule(|_| Fault::None);
    varve.start();
    varve.terminate();
    std::fs::remove_dir_all(varve.data_dir()).expect("discard the data directory");
    varve.start();
    assert_count(&varve, "recent", 10);
}

#[test]
fn stop_ships_nothing_to_a_bucket_inside_the_data_directory() {
    let dir = temp_dir();
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    write(&varve, "recent", SystemClock.now_ms() - 1_000);
    varve.terminate();
    assert!(!varve.data_dir().join("bucket/t/blocks").exists());
}
