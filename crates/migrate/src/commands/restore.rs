//! `varve restore`: restores a whole bucket, or the data of one tenant in a running cluster.

use std::time::Instant;

use varve_backup::{Restore, RestorePoint, RestoreReport, Roles, Undo};
use varve_bucket::catalog::{CatalogContents, ListedDeletion};
use varve_bucket::{Catalog, MissingPeriod};
use varve_model::{TenantId, TimeRange, TimeRanges};

use super::backup::{PROGRESS_INTERVAL, describe_end, with_progress};
use super::{CommandError, PrintFn};
use crate::endpoint::selector;
use crate::restore::{Destination, Restored, Selection, TenantRestore};
use crate::table::{self, describe_missing, describe_periods, utc};

/// The options of a restore.
#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// The deletions and purges whose data is restored too.
    pub undo: Undo,
    /// Whether to check everything without writing to the bucket.
    pub dry_run: bool,
    /// Whether the restore of a whole bucket may discard newer samples and rule groups.
    pub may_discard: bool,
}

/// Replaces the contents of the bucket of `target` with `point`. Prints the gains and losses first.
///
/// # Errors
/// Fails before it changes anything if a process uses the bucket, or if newer data would be discarded
/// without consent. Also fails, after restoring everything else, if a block is damaged.
pub async fn restore_bucket(
    point: RestorePoint,
    target: &Catalog,
    roles: &dyn Roles,
    options: &RestoreOptions,
    print: PrintFn,
) -> Result<(), CommandError> {
    let (name, bucket) = (point.name.clone(), target.bucket());
    print_end(&point, print)?;
    let restore = Restore::plan(point, target, &options.undo, roles).await?;
    let discards = print_plan(&restore, print)?;
    let consent = "the restore discards newer data of the bucket, and needs --yes";
    let RestoreReport { damaged, missing } = if options.dry_run {
        if bucket.was_probed_recently(target.now_ms()).await? {
            print(
                "note: the bucket seems to be in use; a restore needs all processes to be stopped",
            )?;
        }
        if discards {
            print(&format!("note: {consent}"))?;
        }
        with_progress(print, async |progress| restore.verify(progress).await).await?.0
    } else if discards && !options.may_discard {
        return Err(format!(
            "{consent}; to keep that data, restore with --tenant into the running cluster instead"
        )
        .into());
    } else {
        print(&format!("checking that no process uses {}", bucket.url()))?;
        with_progress(print, async |progress| restore.run(options.may_discard, progress).await)
            .await?
            .0
    };
    damaged.iter().try_for_each(|block| print(&block.to_string()))?;
    missing
        .iter()
        .try_for_each(|period| print(&format!("warning: {}", describe_missing(period))))?;
    match (options.dry_run, damaged.len()) {
        (true, 0) => print(&format!("dry run: {name} is intact; nothing was written")),
        (true, count) => Err(format!("dry run: {count} blocks of {name} are damaged").into()),
        (false, 0) => print(&format!(
            "restored {name} to {}; queries report the missing periods until you run `varve cluster acknowledge-loss 0`",
            bucket.url()
        )),
        (false, count) => Err(format!(
            "restored {name} except for {count} damaged blocks, whose periods queries report"
        )
        .into()),
    }
}

fn print_end(point: &RestorePoint, print: PrintFn) -> Result<(), CommandError> {
    let last_ms = point.catalogs.values().filter_map(CatalogContents::last_sample_ms).max();
    print(&format!("{} {}", point.name, describe_end(point.complete_until_ms, last_ms)))
}

/// Prints the effect of a restore, and returns whether it discards anything.
fn print_plan(restore: &Restore, print: PrintFn) -> Result<bool, CommandError> {
    let mut rows = vec![["TENANT", "BLOCKS", "GAINED", "LOST"].map(str::to_owned)];
    for (tenant, difference) in &restore.differences {
        let blocks = restore.point().catalogs[tenant].blocks.len().to_string();
        rows.push([
            tenant.to_string(),
            blocks,
            describe_periods(&difference.gained),
            describe_periods(&difference.lost),
        ]);
    }
    table::lines(&rows).try_for_each(|line| print(&line))?;
    let (added, replaced) = restore.changed_rule_groups();
    print(&format!("uploaded rule groups: {added} gained, {replaced} replaced or removed"))?;
    for (tenant, deletion) in &restore.enforced {
        print(&format!("stays in effect: {}", describe_deletion(tenant, deletion)))?;
    }
    for (tenant, deletion) in &restore.undone {
        print(&format!("is undone: {}", describe_deletion(tenant, deletion)))?;
    }
    for tenant in &restore.scheduled_purges {
        print(&format!(
            "warning: tenant {tenant} is scheduled for deletion, and may be purged as soon as the cluster starts; pass --undo-purge {tenant} to keep it"
        ))?;
    }
    Ok(replaced > 0 || restore.differences.values().any(|difference| !difference.lost.is_empty()))
}

/// Imports the data of `selection` that a running cluster lacks. On return, queries include the data.
///
/// # Errors
/// Fails if there is nothing to restore, or if unreachable ingesters have samples of the period. Also fails, after restoring everything else, if retention
/// would remove some of the data again.
pub async fn restore_tenant(
    point: RestorePoint,
    selection: Selection,
    destination: Destination,
    options: RestoreOptions,
    (bucket_flag, print): (&str, PrintFn),
) -> Result<(), CommandError> {
    let RestoreOptions { undo, dry_run, .. } = options;
    let (name, tenant, range) = (point.name.clone(), selection.tenant.clone(), selection.range);
    print_end(&point, print)?;
    check_ingesters(&point, &selection, &destination).await?;
    // Running queriers can use their cached catalog for this long.
    let staleness = destination.catalog.config().max_staleness.0;
    let restore = TenantRestore::new(point, selection, undo, destination, dry_run).await?;
    let enforced = restore.enforced_deletions().await?;
    for deletion in &enforced {
        print(&format!("stays in effect: {}", describe_deletion(&tenant, deletion)))?;
    }
    for import in restore.undone_imports() {
        print(&format!("stays undone: import {import}"))?;
    }
    let lacked = restore
        .point()
        .missing
        .iter()
        .filter(|period| period.tenant.as_ref().is_none_or(|of| *of == tenant));
    let lacked = TimeRanges::from_iter(lacked.map(|period| period.range))
        .union(&restore.unreadable_periods());
    for &range in lacked.intersection(&range.into()).as_slice() {
        print(&format!(
            "warning: in {name}, {}",
            describe_missing(&MissingPeriod { tenant: Some(tenant.clone()), range })
        ))?;
    }
    let mut printed = Instant::now();
    let print_progress = |share: f64| {
        if printed.elapsed() >= PROGRESS_INTERVAL {
            printed = Instant::now();
            // A failure to print progress does not stop the restore.
            let _ = print(&format!("{:.1}% done", 100.0 * share));
        }
    };
    let Restored { samples, windows, times, rolled_up, refused } =
        restore.run(print_progress).await?;
    if rolled_up > 0 {
        print(&format!(
            "warning: omitted {rolled_up} raw samples that raw_retention has replaced with rollups; only a restore of the whole bucket brings them back"
        ))?;
    }
    if !times.is_empty() {
        let verb = if dry_run { "dry run: would restore" } else { "restored" };
        print(&format!(
            "{verb} {samples} samples and {windows} rollup windows of tenant {tenant}, {}",
            describe_periods(&times)
        ))?;
        if !dry_run {
            tokio::time::sleep(staleness).await;
            print(&format!(
                "to undo this restore: varve tools undo-import {} {bucket_flag}",
                restore.id()
            ))?;
        }
    }
    if let Some((limit, periods)) = refused.first_key_value() {
        let end = refused
            .values()
            .flat_map(TimeRanges::as_slice)
            .map(|period| period.end)
            .max()
            .unwrap_or(0);
        return Err(format!(
            "refused the data {}, because the limit {limit} would remove it again; raise the limit on the compactors first, or pass --start {}",
            describe_periods(periods), utc(end + 1000)
        ).into());
    }
    match (times.is_empty(), enforced.is_empty()) {
        (false, _) => Ok(()),
        (true, true) => Err(format!("{name} has no selected samples that tenant {tenant} lacks; check --snapshot, --match, --start and --end").into()),
        (true, false) => Err(format!("nothing to restore from {name}; to restore deleted samples, name their deletion with --undo-deletion or --undo-purge").into()),
    }
}

/// Fails if restored samples may replace unshipped samples, which the restore cannot read.
async fn check_ingesters(
    point: &RestorePoint,
    Selection { tenant, range, .. }: &Selection,
    Destination { ingesters, catalog, .. }: &Destination,
) -> Result<(), CommandError> {
    let Some(ingesters) = ingesters else { return Ok(()) };
    let Some(failure) = ingesters.failures.first() else { return Ok(()) };
    let last_ms = point.catalogs.get(tenant).and_then(CatalogContents::last_sample_ms);
    let shipped_ms = ingesters.shipped_until(catalog.now_ms()).await;
    if last_ms.min(Some(range.end)) <= shipped_ms
        || ingesters.leaders(catalog, tenant).await.is_ok()
    {
        return Ok(());
    }
    let end = shipped_ms.map(|ms| format!(", or pass --end {}", utc(ms))).unwrap_or_default();
    Err(format!(
        "{failure}; restored samples could replace unshipped samples, so run the restore where it can reach the running ingesters{end}"
    )
    .into())
}

fn describe_deletion(tenant: &TenantId, listed: &ListedDeletion) -> String {
    let selectors = listed.deletion.selectors.iter().map(selector);
    let period = match listed.deletion.range {
        TimeRange::ALL => "at all times".to_owned(),
        range => describe_periods(&range.into()),
    };
    let requested = utc(i64::try_from(listed.id.timestamp_ms()).unwrap_or(i64::MAX));
    format!(
        "deletion {} of tenant {tenant}, requested at {requested}: {} {period}",
        listed.id,
        Vec::from_iter(selectors).join(" or ")
    )
}
