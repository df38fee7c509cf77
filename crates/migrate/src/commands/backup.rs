//! `varve backup`: creates, lists, verifies and prunes snapshots.

use std::convert::Infallible;
use std::time::Duration;

use ulid::Ulid;
use varve_backup::{Backup, Keep, Progress, PruneReport, Roles};
use varve_bucket::{BucketAddress, Catalog};

use super::{CommandError, PrintFn};
use crate::table::{self, bytes, describe_missing, utc, utc_or_unknown};

/// Interval between two lines of progress.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Runs `work`, and periodically prints how many bytes it has read.
pub(super) async fn with_progress<T, E: Into<CommandError>>(
    print: PrintFn,
    work: impl AsyncFnOnce(&Progress) -> Result<T, E>,
) -> Result<(T, u64), CommandError> {
    let progress = Progress::default();
    tokio::select! {
        result = work(&progress) => Ok((result.map_err(Into::into)?, progress.bytes().0)),
        failure = print_progress(&progress, print) => match failure? {},
    }
}

/// Returns only if printing fails.
async fn print_progress(progress: &Progress, print: PrintFn) -> Result<Infallible, CommandError> {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let (done, planned) = progress.bytes();
        if planned > 0 {
            print(&format!("{} of {} done", bytes(done), bytes(planned)))?;
        }
    }
}

/// Creates a snapshot of the bucket of `source`, and prints its ID and the periods that it lacks.
///
/// # Errors
/// Fails like [`Backup::create`].
pub async fn create_snapshot(
    source: &Catalog,
    backup: &Backup,
    roles: &dyn Roles,
    skips_damaged: bool,
    print: PrintFn,
) -> Result<(), CommandError> {
    print(&format!("backing up {} to {}", source.bucket().url(), backup.url()))?;
    let (info, copied) = with_progress(print, async |progress| {
        backup.create(source, roles, skips_damaged, progress).await
    })
    .await?;
    info.missing
        .iter()
        .try_for_each(|period| print(&format!("warning: {}", describe_missing(period))))?;
    print(&format!(
        "created snapshot {} with {} tenants and {} blocks ({}, copied {}); it {}",
        info.id,
        info.tenants.len(),
        info.blocks,
        bytes(info.bytes),
        bytes(copied),
        describe_end(info.complete_until_ms, info.last_sample_ms)
    ))
}

/// Describes the end of a snapshot. Later samples exist if the ingesters have shipped early.
pub(super) fn describe_end(complete_until_ms: i64, last_sample_ms: Option<i64>) -> String {
    let complete = format!("has all samples up to {}", utc_or_unknown(complete_until_ms));
    match last_sample_ms.filter(|last_ms| *last_ms > complete_until_ms) {
        Some(last_ms) => format!("{complete}, and the shipped samples up to {}", utc(last_ms)),
        None => complete,
    }
}

/// Prints a table of the snapshots, oldest first.
///
/// # Errors
/// Fails if the backup is unavailable or has no snapshot.
pub async fn list_snapshots(backup: &Backup, print: PrintFn) -> Result<(), CommandError> {
    backup.snapshot(None).await?;
    let header =
        ["SNAPSHOT", "CREATED", "COMPLETE UNTIL", "TENANTS", "BLOCKS", "SIZE", "MISSING PERIODS"];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(backup.snapshots().await?.iter().map(|info| {
        let [created, complete_until] =
            [utc(info.time_ms()), utc_or_unknown(info.complete_until_ms)];
        let [tenants, missing] =
            [info.tenants.len(), info.missing.len()].map(|count| count.to_string());
        [
            info.id.to_string(),
            created,
            complete_until,
            tenants,
            info.blocks.to_string(),
            bytes(info.bytes),
            missing,
        ]
    }));
    table::lines(&rows).try_for_each(|line| print(&line))
}

/// Reads every byte of the snapshot `id` or of the newest snapshot, and verifies its checksum.
/// Makes the next backup replace the damaged blocks.
///
/// # Errors
/// Fails if a block is damaged, after all blocks have been verified, or if the backup is unavailable.
pub async fn verify_snapshot(
    backup: &Backup,
    id: Option<Ulid>,
    print: PrintFn,
) -> Result<(), CommandError> {
    let info = backup.snapshot(id).await?;
    let (damaged, read) =
        with_progress(print, async |progress| backup.verify(&info, progress).await).await?;
    if !damaged.is_empty() {
        // Pruning may have removed the snapshot in the meantime, together with its files.
        backup.snapshot(Some(info.id)).await?;
    }
    damaged.iter().try_for_each(|block| print(&block.to_string()))?;
    let mut advice = "the next backup copies them again if Varve's bucket has them".to_owned();
    for block in &damaged {
        if let Err(error) = backup.note_damage(block).await {
            advice = format!(
                "failed to record the damage: {error}; delete their directories from the backup, so that the next backup copies them again"
            );
            break;
        }
    }
    info.missing
        .iter()
        .try_for_each(|period| print(&format!("warning: {}", describe_missing(period))))?;
    match damaged.len() {
        0 => print(&format!(
            "verified snapshot {} ({}); all blocks are intact",
            info.id,
            bytes(read)
        )),
        count => Err(format!(
            "{count} of {} blocks of snapshot {} are damaged; {advice}",
            info.blocks, info.id
        )
        .into()),
    }
}

/// Removes the snapshots that `keep` does not select, and their files.
///
/// # Errors
/// Fails like [`Backup::prune`].
pub async fn prune_snapshots(
    backup: &Backup,
    keep: Keep,
    source: Option<&BucketAddress>,
    print: PrintFn,
) -> Result<(), CommandError> {
    let PruneReport { removed, kept, exempt, freed_bytes } = backup.prune(keep, source).await?;
    removed.iter().try_for_each(|id| print(&format!("removed snapshot {id}")))?;
    if exempt > 0 {
        print(&format!(
            "{exempt} snapshots are exempt, because they belong to an earlier history; to remove them, run `varve backup prune` with --all-histories"
        ))?;
    }
    print(&match freed_bytes {
        Some(freed) => format!("kept {kept} snapshots, and deleted {} of files", bytes(freed)),
        None => format!(
            "kept {kept} snapshots and all files, because a backup is running; prune again to delete the files"
        ),
    })
}
