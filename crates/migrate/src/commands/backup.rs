//! `varve backup`: creates, lists, verifies and prunes snapshots.

use std::convert::Infallible;
use std::time::Duration;

use ulid::Ulid;
use varve_backup::{Backup, Keep, Progress, PruneReport, Roles};
use varve_bucket::Catalog;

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
        "created snapshot {} with {} tenants and {} blocks ({}, copied {}); it has all samples up to {}",
        info.id,
        info.tenants.len(),
        info.blocks,
        bytes(info.bytes),
        bytes(copied),
        utc_or_unknown(info.complete_until_ms)
    ))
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
    damaged.iter().try_for_each(|block| print(&block.to_string()))?;
    info.missing
        .iter()
        .try_for_each(|period| print(&format!("warning: {}", describe_missing(period))))?;
    match damaged.len() {
        0 => print(&format!("verified snapshot {} ({}); all blocks are intact", info.id, bytes(read))),
        count => Err(format!(
            "{count} of {} blocks of snapshot {} are damaged; delete their directories from the backup, so that the next backup copies them again",
            info.blocks, info.id
        ).into()),
    }
}

/// Removes the snapshots that `keep` does not select, and their files.
///
/// # Errors
/// Fails like [`Backup::prune`].
pub async fn prune_snapshots(
    backup: &Backup,
    keep: Keep,
    print: PrintFn,
) -> Result<(), CommandError> {
    let PruneReport { removed, kept, freed_bytes } = backup.prune(keep).await?;
    removed.iter().try_for_each(|id| print(&format!("removed snapshot {id}")))?;
    print(&match freed_bytes {
        Some(freed) => format!("kept {kept} snapshots, and deleted {} of files", bytes(freed)),
        None => format!(
            "kept {kept} snapshots and all files, because a backup is running; prune again to delete the files"
        ),
    })
}
