//! Checks that every sync is necessary: with the syncs of one call site disabled, some seed must
//! detect data loss.
//!
//! The WAL's syncs are also tested in `crates/wal`, with shorter runs.

use varve_disk::SyncCall;

use super::world::{OPENING, Phase, RUNNING, World};

/// Disables the syncs that match `site` and asserts that some seed below `within` detects it.
fn assert_detected(within: u64, site: fn(&SyncCall<'_>, &Phase) -> bool) {
    for seed in 0..within {
        let mut world = World::new(seed);
        let phase = world.phase.clone();
        world.disk.ignore_syncs(move |sync| site(sync, &phase));
        if let Err(loss) = world.run() {
            println!("seed {seed} detected: {loss}");
            return;
        }
    }
    panic!("no seed below {within} detected the missing sync");
}

fn ends(sync: &SyncCall<'_>, end: &str) -> bool {
    sync.path.to_string_lossy().ends_with(end)
}

fn is_wal_dir(sync: &SyncCall<'_>) -> bool {
    sync.is_dir && sync.path.ends_with("log")
}

/// Returns whether the sync is for a partition's seal directory.
fn is_seal_dir(sync: &SyncCall<'_>) -> bool {
    sync.is_dir && sync.path.parent().is_some_and(|parent| parent.ends_with("partitions"))
}

fn is_bucket(sync: &SyncCall<'_>) -> bool {
    sync.path.starts_with("/bucket")
}

fn last_name<'a>(sync: &'a SyncCall<'_>) -> &'a str {
    sync.last_name.and_then(|name| name.to_str()).unwrap_or_default()
}

/// Returns whether a directory entry is an object rather than a subdirectory.
fn is_object(name: &str) -> bool {
    name.contains('.') || (!name.is_empty() && name.bytes().all(|b| b.is_ascii_digit()))
}

#[test]
fn missing_wal_batch_sync_is_detected() {
    assert_detected(50, |sync, phase| {
        ends(sync, ".segment") && phase.is(RUNNING) && sync.last_offset > Some(0)
    });
}

#[test]
fn missing_segment_header_sync_is_detected() {
    assert_detected(2000, |sync, phase| {
        ends(sync, ".segment") && phase.is(RUNNING) && sync.last_offset == Some(0)
    });
}

#[test]
fn missing_wal_directory_sync_is_detected() {
    assert_detected(50, |sync, phase| is_wal_dir(sync) && phase.is(RUNNING));
}

#[test]
fn missing_sync_of_recovered_batch_is_detected() {
    assert_detected(500, |sync, phase| ends(sync, ".segment") && phase.is(OPENING));
}

#[test]
fn missing_wal_directory_sync_in_recovery_is_detected() {
    assert_detected(500, |sync, phase| is_wal_dir(sync) && phase.is(OPENING));
}

#[test]
fn missing_chunk_file_sync_is_detected() {
    assert_detected(100, |sync, _| ends(sync, ".chunks"));
}

#[test]
fn missing_series_file_sync_is_detected() {
    assert_detected(100, |sync, _| ends(sync, ".series"));
}

#[test]
fn missing_manifest_sync_is_detected() {
    assert_detected(100, |sync, _| ends(sync, "manifest.tmp"));
}

#[test]
fn missing_directory_sync_before_manifest_is_detected() {
    assert_detected(500, |sync, phase| {
        is_seal_dir(sync) && phase.is(RUNNING) && last_name(sync) != "manifest"
    });
}

#[test]
fn missing_directory_sync_after_manifest_is_detected() {
    assert_detected(100, |sync, phase| {
        is_seal_dir(sync) && phase.is(RUNNING) && last_name(sync) == "manifest"
    });
}

#[test]
fn missing_parent_directory_sync_is_detected() {
    assert_detected(50, |sync, _| {
        sync.is_dir && !is_wal_dir(sync) && !is_seal_dir(sync) && !is_bucket(sync)
    });
}

#[test]
fn missing_object_data_sync_is_detected() {
    assert_detected(100, |sync, _| !sync.is_dir && is_bucket(sync));
}

#[test]
fn missing_directory_sync_for_new_object_is_detected() {
    assert_detected(100, |sync, phase| {
        sync.is_dir && is_bucket(sync) && phase.is(RUNNING) && is_object(last_name(sync))
    });
}

#[test]
fn missing_sync_of_new_bucket_directory_is_detected() {
    assert_detected(200, |sync, phase| {
        sync.is_dir && is_bucket(sync) && phase.is(RUNNING) && !is_object(last_name(sync))
    });
}

#[test]
fn missing_sync_of_object_left_by_crash_is_detected() {
    assert_detected(2000, |sync, phase| sync.is_dir && is_bucket(sync) && phase.is(OPENING));
}
