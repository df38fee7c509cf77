//! The three kinds of restore, each compared with the model.

use std::sync::Arc;

use futures::FutureExt;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use varve_backup::{Backup, Progress, Restore, RestorePoint, Undo};
use varve_block::{BlockEntry, Provenance};
use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_bucket::{Change, CutKey, paths as layout};
use varve_model::{DAY_MS, ErrorKind, Matcher, TimeRange, TimeRanges, window_end};
use varve_runtime::Clock;
use varve_testkit::FaultyStore;

use super::copies::{Backups, PlainCopy, paths};
use super::history::{HOUR_MS, History, Removal, SERIES, upload};
use super::site::{Sample, Samples, ShippingRoles, Site, bucket, labels, tenant};
use crate::Scratch;
use crate::restore::{Destination, Selection, TenantRestore};

/// The samples that a restored bucket must have or name as missing, and the samples that it may have.
struct Expected {
    required: Samples,
    allowed: Samples,
}

impl Expected {
    /// Checks the restored bucket, and checks it again after compaction and garbage collection.
    async fn check(&self, site: &Site, rng: &mut StdRng) {
        let missing = recorded_periods(site).await;
        let compare = |stored: Samples, has_compacted: bool| {
            assert_eq!(
                &stored - &self.allowed,
                Samples::new(),
                "revived samples, compacted: {has_compacted}"
            );
            let is_silent = |sample: &&Sample| {
                !(missing.contains(sample.time) || (has_compacted && site.may_expire(sample)))
            };
            let lost: Vec<_> = self.required.difference(&stored).filter(is_silent).collect();
            assert!(
                lost.is_empty(),
                "lost {lost:?} outside {missing:?}, compacted: {has_compacted}"
            );
        };
        compare(site.samples().await, false);
        if rng.random_bool(0.3) {
            for _ in 0..2 {
                site.advance(2 * DAY_MS);
                site.compact(false).await;
            }
            compare(site.samples().await, true);
        }
    }
}

async fn recorded_periods(site: &Site) -> TimeRanges {
    site.catalog()
        .bucket()
        .missing_periods()
        .await
        .unwrap()
        .iter()
        .map(|period| period.range)
        .collect()
}

fn union<'a>(removals: impl Iterator<Item = &'a Removal>) -> Samples {
    removals.flat_map(|removal| &removal.samples).copied().collect()
}

/// Chooses a snapshot. Returns it with its catalog version and some of the deletions in `history`
/// that follow it, up to the version `until`.
async fn choose_snapshot(
    history: &History,
    (backup, backups): (&Backup, &Backups),
    until: u64,
    rng: &mut StdRng,
) -> (RestorePoint, u64, Undo) {
    let (id, versions) = backups.snapshots.choose(rng).unwrap();
    let point = RestorePoint::read(backup, (Some(*id), &[]), &ShippingRoles).await.unwrap();
    let version = point.catalogs[&tenant()].version;
    assert!(
        versions.contains(&version),
        "the snapshot has version {version} instead of {versions:?}"
    );
    let later =
        history.removals.iter().filter(|removal| (version + 1..=until).contains(&removal.version));
    let deletions =
        later.filter_map(|removal| removal.deletion).filter(|_| rng.random_bool(0.4)).collect();
    (point, version, Undo { deletions, ..Undo::default() })
}

/// Restores a snapshot into an empty or a damaged bucket. A first attempt may be killed.
pub(super) async fn restore_of_bucket(history: &History, backups: &Backups, rng: &mut StdRng) {
    let is_empty = rng.random();
    let site =
        history.site.with_store(if is_empty { InMemory::new() } else { history.site.store.fork() });
    for path in paths(&site.store, "anonymous").await {
        match rng.random_range(0..12) {
            _ if path.as_ref().contains("/deletions/") => {}
            0 => site.store.delete(&path).await.unwrap(),
            1 => corrupt(&site.store, &path).await,
            _ => {}
        }
    }
    let (store, mut damaged) = (Arc::new(backups.store.fork()), None);
    if rng.random_bool(0.3) {
        let mut files = paths(&store, "__backup/tenants").await;
        files.retain(|path| path.as_ref().ends_with(".parquet"));
        if let Some(path) = files.choose(rng) {
            corrupt(&store, path).await;
            damaged = Some(path.to_string());
        }
    }
    let backup = Backup::new(bucket(store), site.clock.clone());
    // A lost bucket also loses the deletions that follow the start of the last backup.
    let last_start = *backups.snapshots.last().unwrap().1.start();
    let recorded_until = if is_empty { last_start } else { u64::MAX };
    let (point, version, undo) =
        choose_snapshot(history, (&backup, backups), recorded_until, rng).await;
    let id = point.name.trim_start_matches("snapshot ").parse().ok();
    let blocks = &point.catalogs[&tenant()].blocks;
    let is_damaged = |block: &&BlockEntry| {
        damaged.as_ref().is_some_and(|path| path.contains(&block.id.to_string()))
    };
    let mut may_be_missing: TimeRanges =
        blocks.iter().filter(is_damaged).map(|block| block.span()).collect();

    let store = FaultyStore::new(site.store.clone());
    let restore =
        Restore::plan(point, &site.catalog_over(Arc::new(store.clone())), &undo, &ShippingRoles)
            .await
            .unwrap();
    let difference = &restore.differences[&tenant()];
    assert!(!is_empty || difference.lost.is_empty());
    may_be_missing = may_be_missing.union(&difference.lost);
    let (mut gate, progress) = (store.hold_nth(rng.random_range(1..400)), Progress::default());
    let is_killed = tokio::select! {
        biased;
        report = restore.run(true, &progress) => report.map(|_| false).unwrap(),
        () = gate.arrived() => true,
    };
    if is_killed {
        let point = RestorePoint::read(&backup, (id, &[]), &ShippingRoles).await.unwrap();
        match Restore::plan(point, &site.catalog(), &undo, &ShippingRoles).await {
            // The first attempt has removed the records of the undone deletions, so it was nearly done.
            Err(error) if error.kind == ErrorKind::Invalid && !undo.deletions.is_empty() => {
                may_be_missing = TimeRange::ALL.into();
            }
            restore => {
                let restore = restore.unwrap();
                may_be_missing = may_be_missing.union(&restore.differences[&tenant()].lost);
                restore.run(true, &progress).await.unwrap();
            }
        }
    }
    assert_eq!(recorded_periods(&site).await.without(&may_be_missing), TimeRanges::default());
    let deletions = || {
        history
            .removals
            .iter()
            .filter(|removal| removal.deletion.is_some_and(|id| !undo.deletions.contains(&id)))
    };
    let allowed = history.at(version)
        - &union(deletions().filter(|removal| removal.version <= recorded_until));
    Expected { required: history.at(version) - &union(deletions()), allowed }
        .check(&site, rng)
        .await;
}

/// Inverts one byte of an object.
pub(super) async fn corrupt(store: &InMemory, path: &object_store::path::Path) {
    let mut bytes = store.get(path).await.unwrap().bytes().await.unwrap().to_vec();
    let middle = bytes.len() / 2;
    bytes.get_mut(middle).into_iter().for_each(|byte| *byte = !*byte);
    store.put(path, bytes.into()).await.unwrap();
}

/// Restores a selection into the running cluster, twice. One lost sample has been corrected.
pub(super) async fn restore_of_tenant(history: &History, backups: &Backups, rng: &mut StdRng) {
    let site = history.site.with_store(history.site.store.fork());
    let (point, version, undo) =
        choose_snapshot(history, (&backups.backup, backups), u64::MAX, rng).await;
    let (id, mut stored) =
        (point.name.trim_start_matches("snapshot ").parse().ok(), history.current().clone());
    let horizon = site.catalog().refresh(&tenant()).await.unwrap().raw_horizon();
    if let Some(lost) = history.at(version).difference(&stored).find(|sample| sample.time > horizon)
    {
        let corrected = Samples::from([Sample { write: 0, ..*lost }]);
        let cut = CutKey { partition: 1, window_end: window_end(lost.time), cut: 0 };
        let block = upload(&site, (cut, cut.window_end), Provenance::default(), &corrected).await;
        site.catalog().commit(&tenant(), Change::ship(cut, vec![block])).await.unwrap();
        stored.extend(corrected);
    }
    let series = rng.random_bool(0.3).then(|| rng.random_range(0..SERIES));
    let start = site.clock.now_ms() / HOUR_MS * HOUR_MS - rng.random_range(1..200) * HOUR_MS;
    let range = if rng.random_bool(0.3) {
        TimeRange::new(start, start + 100 * HOUR_MS)
    } else {
        TimeRange::ALL
    };
    let matchers =
        Vec::from_iter(series.map(|series| Matcher::equal("series", &series.to_string())));
    let selection = Selection { tenant: tenant(), matchers, range };
    let mut runs = Vec::new();
    for point in
        [point, RestorePoint::read(&backups.backup, (id, &[]), &ShippingRoles).await.unwrap()]
    {
        let retention = site.retention.clone();
        let destination = Destination {
            catalog: site.catalog(),
            ingesters: None,
            check_tenant: Box::new(|_| std::future::ready(Ok(())).boxed()),
            retention: Box::new(move |labels, age_ms, is_raw| {
                retention.exceeded_limit(labels, age_ms, is_raw)
            }),
            supports_rollups: true,
            scratch: Scratch::create(site.dir.path()).unwrap(),
        };
        let restore =
            TenantRestore::new(point, selection.clone(), undo.clone(), destination, false)
                .await
                .unwrap();
        runs.push(restore.run(|_| ()).await.unwrap());
    }
    assert_eq!((runs[1].samples, runs[1].windows), (0, 0), "the second run has restored data");
    let enforced = history
        .removals
        .iter()
        .filter(|removal| removal.deletion.is_none_or(|id| !undo.deletions.contains(&id)));
    let mut restored = history.at(version) - &union(enforced);
    restored.retain(|sample| {
        let is_selected =
            series.is_none_or(|series| series == sample.series) && range.contains(sample.time);
        let age_ms = site.clock.now_ms() - TimeRange::aligned(sample.time, DAY_MS).end;
        let expires = site.retention.exceeded_limit(&labels(sample.series), age_ms, true).is_some();
        let is_lost = is_selected
            && !stored.contains(sample)
            && !stored.contains(&Sample { write: 0, ..*sample });
        assert!(
            !is_lost
                || !expires
                || runs[0].refused.values().any(|periods| periods.contains(sample.time)),
            "{sample:?} is neither restored nor refused: {:?}",
            runs[0]
        );
        is_lost && !expires
    });
    let all = &stored | &restored;
    Expected { required: all.clone(), allowed: all }.check(&site, rng).await;
}

/// Rebuilds the catalog of a plain copy, or restores the copy into an empty bucket.
pub(super) async fn restore_of_copy(history: &History, copy: &mut PlainCopy, rng: &mut StdRng) {
    let is_complete = rng.random_bool(0.2);
    match is_complete {
        true => copy.complete(history, rng).await,
        false => copy.copy(history, rng.random_range(0..150), rng).await,
    }
    let names: Vec<String> =
        paths(&copy.store, "anonymous").await.iter().map(ToString::to_string).collect();
    let newest = names
        .iter()
        .filter_map(|name| layout::manifest_version(name.strip_prefix("anonymous/catalog/")?))
        .max();
    let mut site = history.site.with_store(copy.store.fork());
    if rng.random_bool(0.7) {
        rebuild_catalog(&site.catalog(), &tenant()).await.unwrap();
    } else {
        let source = Backup::new(site.catalog().bucket().clone(), site.clock.clone());
        let point = match RestorePoint::read(&source, (None, &[]), &ShippingRoles).await {
            Err(error) if error.to_string().contains("neither snapshots nor complete blocks") => {
                return;
            }
            point => point.unwrap(),
        };
        site = site.with_store(InMemory::new());
        let restore =
            Restore::plan(point, &site.catalog(), &Undo::default(), &ShippingRoles).await.unwrap();
        assert!(restore.run(false, &Progress::default()).await.unwrap().damaged.is_empty());
        // The model has no unshipped samples, so only the other periods are checked.
        let bucket = site.catalog().bucket().clone();
        for period in
            bucket.missing_periods().await.unwrap().iter().filter(|period| period.tenant.is_none())
        {
            bucket.clear_missing(period).await.unwrap();
        }
    }
    if is_complete {
        assert_eq!(recorded_periods(&site).await, TimeRanges::default());
        let all = history.current().clone();
        return Expected { required: all.clone(), allowed: all }.check(&site, rng).await;
    }
    let is_recorded = |removal: &&Removal| match removal.deletion {
        Some(id) => names.iter().any(|name| name.ends_with(&format!("/{id}.json"))),
        None => names.iter().any(|name| {
            name.contains("/undone-imports/")
                && name.ends_with(&format!("_{}", removal.version - 1))
        }),
    };
    let required = history.at(newest.unwrap_or(0)) & history.current();
    Expected {
        required,
        allowed: &history.written - &union(history.removals.iter().filter(is_recorded)),
    }
    .check(&site, rng)
    .await;
}
