//! Runs random schedules of committers, readers and garbage collectors, and compares the bucket
//! with a model. A block must never be deleted while it is listed, in use by a reader or being
//! committed. Every other block must eventually be deleted. One test verifies that the model
//! detects violations.

use proptest::prelude::*;
use proptest::test_runner::{Config, TestError, TestRunner};

use crate::common::world::{CommitPoint, PROCESSES, SKEW_MS, Step, World, step};
use crate::common::{HOUR_MS, MINUTE_MS};

fn run(skew_ms: [i64; PROCESSES], steps: &[Step]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut world = World::new(skew_ms);
        for step in steps {
            world.run(*step).await;
            world.check().await;
        }
        world.finish().await;
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(varve_testkit::by_tier(50, 500)))]
    #[test]
    fn gc_deletes_only_unreferenced_objects(
        steps in prop::collection::vec(step(), 1..60),
    ) {
        run(SKEW_MS, &steps);
    }
}

/// Clock skew beyond the supported bound breaks the guarantees, and the model must detect the
/// violation. The test uses a fixed seed and stops at the first failing schedule.
#[test]
fn model_detects_excessive_clock_skew() {
    let config = Config { max_shrink_iters: 0, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(
        Config { cases: 2000, ..config },
        proptest::test_runner::TestRng::deterministic_rng(
            proptest::test_runner::RngAlgorithm::ChaCha,
        ),
    );
    let skew_ms = [-3 * HOUR_MS, 0, 3 * HOUR_MS];
    let found = runner.run(&prop::collection::vec(step(), 1..60), |steps| {
        run(skew_ms, &steps);
        Ok(())
    });
    assert!(
        matches!(found, Err(TestError::Fail(..))),
        "the model detected no violation: {found:?}"
    );
}

/// A commit must fail before it creates a manifest if garbage collection has deleted the files that
/// it adds. Repairing the manifest afterwards is not enough, because the committer may crash first.
#[test]
fn commit_fails_after_its_files_were_collected() {
    use Step::{
        AdvanceTime, Build, Collect, Crash, ExpireAndPause, ResumeToNextPause, Ship, ShipAndPause,
    };
    let point = CommitPoint::BeforeManifest;
    for paused in [ShipAndPause(0, point), ExpireAndPause(0, point)] {
        let steps = [Build(0), Ship(0), Build(0), paused, AdvanceTime(25 * HOUR_MS)];
        run(
            [0; 3],
            &[&steps[..], &[Collect(1), ResumeToNextPause(0), Collect(1), Crash(0)]].concat(),
        );
    }
}

/// A commit of a shipped block and a commit of a compaction both stall across several garbage
/// collection runs. Neither commit may lose data.
#[test]
fn stalled_commits_resume_safely_after_gc() {
    use Step::{AdvanceTime, Build, Collect, MergeAndPause, Resume, Ship, ShipAndPause};
    run(
        SKEW_MS,
        &[
            Build(0),
            Ship(0),
            Build(1),
            Ship(1),
            Build(2),
            ShipAndPause(0, CommitPoint::BeforeManifest),
            MergeAndPause(1, CommitPoint::BeforeManifest),
            Build(0),
            Ship(0),
            AdvanceTime(2 * HOUR_MS),
            Build(0),
            Ship(0),
            Collect(0),
            AdvanceTime(2 * HOUR_MS),
            Collect(1),
            Resume(0),
            Resume(0),
            Collect(0),
        ],
    );
}

/// A stalled committer creates a manifest whose timestamp is hours old. The old timestamp must not
/// cause the previous version to be deleted immediately.
#[test]
fn manifest_with_an_old_timestamp_does_not_shorten_the_grace_period() {
    use Step::{AdvanceTime, Build, Collect, MergeAndPause, Pin, Resume, Ship};
    let paused = MergeAndPause(1, CommitPoint::BeforeManifest);
    let steps =
        [Build(1), Ship(1), Build(1), Ship(1), paused, AdvanceTime(3 * HOUR_MS), Pin(1), Resume(0)];
    run([0; 3], &[&steps[..], &[Collect(1)]].concat());
}

/// A compaction is committed so late that garbage collection could mistake its output for an
/// abandoned block. The committer then stalls again while the source blocks are garbage collected.
#[test]
fn gc_keeps_the_files_of_a_merge_that_commits_late() {
    use Step::{AdvanceTime, Build, Collect, MergeAndPause, Resume, ResumeToNextPause, Ship};
    for resumes in 1..=3 {
        let paused = MergeAndPause(1, CommitPoint::BeforeManifest);
        let mut steps =
            vec![Build(1), Ship(1), Build(1), Ship(1), paused, AdvanceTime(19 * HOUR_MS)];
        steps.extend(vec![ResumeToNextPause(0); resumes]);
        for _ in 0..3 {
            steps.extend([Build(1), Ship(1), AdvanceTime(90 * MINUTE_MS), Collect(1)]);
        }
        steps.extend([Resume(0), Collect(1)]);
        run([0; 3], &steps);
    }
}

/// A stalled committer writes its marks (the objects that record that a block was added or removed)
/// after the blocks were deleted. This leaves directories that contain only marks, which garbage
/// collection must delete too.
#[test]
fn marks_written_after_block_deletion_are_collected_as_orphans() {
    use Step::{AdvanceTime, Build, Collect, Crash, ExpireAndPause, MergeAndPause, Resume, Ship};
    for point in [CommitPoint::AfterManifest, CommitPoint::AfterFloor] {
        for paused in [ExpireAndPause(0, point), MergeAndPause(0, point)] {
            for ends in [Resume(0), Crash(0)] {
                let mut steps = vec![Build(0), Ship(0), Build(1), Ship(1), paused];
                steps.extend([AdvanceTime(2 * HOUR_MS), Collect(1)].repeat(5));
                steps.extend([ends, Collect(1), AdvanceTime(2 * HOUR_MS), Collect(1)]);
                run(SKEW_MS, &steps);
            }
        }
    }
}
