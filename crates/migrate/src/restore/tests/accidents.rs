//! A scheduled backup after an accident or a planned change, compared with the model.
//!
//! A backup that is refused writes nothing. After a planned change, the backup succeeds. In both cases,
//! some snapshot still has every sample that was neither deleted nor expired.

use std::sync::Arc;

use futures::TryStreamExt;
use object_store::memory::InMemory;
use object_store::prefix::PrefixStore;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use ulid::Ulid;
use varve_backup::{Backup, Keep, Progress, Restore, RestorePoint, Undo};
use varve_bucket::Catalog;
use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_model::{DAY_MS, Error, ErrorKind};
use varve_testkit::FaultyStore;

use super::checks::corrupt;
use super::copies::{Backups, paths};
use super::history::History;
use super::site::{Samples, ShippingRoles, Site, bucket, tenant};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    LostTenant,
    LostCatalogAndBlock,
    Rollback,
    LostCatalog,
    LongPause,
    Restore,
    EarlierRestore,
    DamagedCopy,
    Clone,
}

/// A backup that keeps only the newest snapshot.
struct Schedule {
    store: Arc<InMemory>,
}

impl Schedule {
    fn backup(&self, site: &Site) -> Backup {
        Backup::new(bucket(self.store.clone()), site.clock.clone())
    }

    async fn run(&self, site: &Site, source: &Catalog, skips: bool) -> Result<Ulid, Error> {
        site.advance(1);
        let (backup, before) = (self.backup(site), self.objects().await);
        let created = backup.create(source, &ShippingRoles, skips, &Progress::default()).await;
        match &created {
            Ok(_) => {
                let keep = Keep { last: 1, ..Keep::default() };
                backup.prune(keep, Some(&source.bucket().address())).await.unwrap();
            }
            Err(error) => {
                assert!(error.to_string().contains("to start a new backup"), "{error}");
                assert_eq!(self.objects().await, before, "a refused backup has written");
            }
        }
        created.map(|info| info.id)
    }

    async fn objects(&self) -> Vec<ObjectMeta> {
        self.store.list(None).try_collect().await.unwrap()
    }

    async fn ids(&self, site: &Site) -> Vec<Ulid> {
        self.backup(site).snapshots().await.unwrap().iter().map(|info| info.id).collect()
    }

    async fn restore(&self, site: &Site, id: Ulid, target: &Catalog) {
        let point =
            RestorePoint::read(&self.backup(site), (Some(id), &[]), &ShippingRoles).await.unwrap();
        let restore = Restore::plan(point, target, &Undo::default(), &ShippingRoles).await.unwrap();
        assert!(restore.run(true, &Progress::default()).await.unwrap().damaged.is_empty());
    }
}

/// Returns the catalog of `site` at the address that [`Backups`] uses.
fn source(site: &Site) -> Catalog {
    site.catalog_over(Arc::new(FaultyStore::new(site.store.clone())))
}

async fn delete_dir(store: &InMemory, dir: &str) {
    for path in paths(store, dir).await {
        store.delete(&path).await.unwrap();
    }
}

pub(super) async fn backup_after_event(mut history: History, backups: &Backups, rng: &mut StdRng) {
    use Event::*;
    let events = [
        LostTenant,
        LostCatalogAndBlock,
        Rollback,
        LostCatalog,
        LongPause,
        Restore,
        EarlierRestore,
        DamagedCopy,
        Clone,
    ];
    let event = *events.choose(rng).unwrap();
    let schedule = Schedule { store: Arc::new(backups.store.fork()) };
    // The locks of killed commands expire.
    history.site.advance(DAY_MS);
    let earlier = history.site.store.fork();
    history.write(rng).await;
    let (site, known_removals) = (&history.site, history.removals.len());
    let snapshot = schedule.run(site, &source(site), false).await.unwrap();
    let (saved, changed) = (history.current().clone(), site.with_store(site.store.fork()));
    // The store's clock is the real one, and a new marker must have a later time.
    std::thread::sleep(std::time::Duration::from_millis(1));
    match event {
        LostTenant => delete_dir(&changed.store, "anonymous").await,
        LostCatalog | LostCatalogAndBlock => {
            let blocks =
                site.catalog().refresh(&tenant()).await.unwrap().all_blocks().await.unwrap();
            if let Some(block) = blocks.choose(rng).filter(|_| event == LostCatalogAndBlock) {
                delete_dir(&changed.store, &format!("anonymous/blocks/{}", block.id)).await;
            }
            delete_dir(&changed.store, "anonymous/catalog").await;
            rebuild_catalog(&changed.catalog(), &tenant()).await.unwrap();
        }
        Restore => {
            delete_dir(&changed.store, "anonymous").await;
            schedule.restore(site, snapshot, &source(&changed)).await;
        }
        EarlierRestore => {
            return earlier_restore_keeps_later_samples(&schedule, history, snapshot, rng).await;
        }
        DamagedCopy => return damaged_copy_is_replaced(&schedule, site, rng).await,
        Clone => return clone_prunes_no_snapshot_of_the_original(&schedule, site, snapshot).await,
        LongPause | Rollback => {}
    }
    history.replace_bucket(if event == Rollback { earlier } else { changed.store.fork() }).await;
    history.write(rng).await;
    for _ in 0..rng.random_range(0..4) {
        history.step(rng).await;
    }
    let is_paused = event == LongPause || rng.random_bool(0.2);
    for _ in 0..if is_paused { 2 } else { 0 } {
        history.site.advance(31 * DAY_MS);
        history.compact(false).await;
        history.write(rng).await;
    }

    let site = &history.site;
    let mut lost: Samples = &saved - history.current();
    let removals = &history.removals[known_removals..];
    lost.retain(|sample| {
        !site.may_expire(sample) && !removals.iter().any(|of| of.samples.contains(sample))
    });
    match schedule.run(site, &source(site), false).await {
        // After a pause, nothing shows whether rollups have the expired raw samples.
        Ok(id)
            if is_paused
                && site.retention.raw > 0
                && schedule.ids(site).await == [snapshot, id] => {}
        Ok(id) => {
            assert!(lost.is_empty(), "{event:?}: the backup has pruned {lost:?}");
            assert_eq!(schedule.ids(site).await, [id], "{event:?}");
        }
        Err(error) => {
            let is_accident = [LostTenant, LostCatalogAndBlock, Rollback].contains(&event);
            assert!(is_accident && error.kind == ErrorKind::Corrupt, "{event:?}: {error}");
            // An accepted loss resumes the schedule, which still keeps the history.
            schedule.run(site, &source(site), true).await.unwrap();
            let id = schedule.run(site, &source(site), false).await.unwrap();
            assert_eq!(schedule.ids(site).await, [snapshot, id], "{event:?}");
        }
    }
}

async fn earlier_restore_keeps_later_samples(
    schedule: &Schedule,
    mut history: History,
    snapshot: Ulid,
    rng: &mut StdRng,
) {
    let saved = history.current().clone();
    history.write(rng).await;
    let (site, progress) = (&history.site, Progress::default());
    let later = schedule.backup(site).create(&source(site), &ShippingRoles, false, &progress).await;
    let restored = site.with_store(InMemory::new());
    restored.advance(1000);
    schedule.restore(&restored, snapshot, &source(&restored)).await;
    schedule.run(&restored, &source(&restored), false).await.unwrap();
    let is_kept = schedule.ids(site).await.contains(&later.unwrap().id);
    assert!(is_kept || history.current().difference(&saved).all(|of| site.may_expire(of)));
}

async fn damaged_copy_is_replaced(schedule: &Schedule, site: &Site, rng: &mut StdRng) {
    let files = paths(&schedule.store, "__backup/tenants").await;
    let Some(path) = files.choose(rng) else { return };
    corrupt(&schedule.store, path).await;
    schedule.run(site, &source(site), false).await.unwrap();
    let (backup, progress) = (schedule.backup(site), Progress::default());
    let damaged = backup.verify(&backup.snapshot(None).await.unwrap(), &progress).await.unwrap();
    assert!(damaged.is_empty(), "{damaged:?}");
}

/// Restores `snapshot` to another bucket, from which the original bucket is unreachable.
async fn clone_prunes_no_snapshot_of_the_original(
    schedule: &Schedule,
    site: &Site,
    snapshot: Ulid,
) {
    let clone = site.catalog_over(Arc::new(PrefixStore::new(InMemory::new(), "clone")));
    site.advance(1000);
    schedule.restore(site, snapshot, &clone).await;
    schedule.run(site, &clone, false).await.unwrap();
    let of_clone = schedule.run(site, &clone, false).await.unwrap();
    assert_eq!(schedule.ids(site).await, [snapshot, of_clone]);
    let (backup, address) = (schedule.backup(site), source(site).bucket().address());
    let all = Keep { prunes_all_histories: true, ..Keep::default() };
    assert_eq!(backup.prune(all, Some(&address)).await.unwrap_err().kind, ErrorKind::Conflict);
    let refusal = backup.check_default_snapshot(&address).await.unwrap_err().message;
    assert!(refusal.contains(&format!("--snapshot {snapshot}")), "{refusal}");
    let of_original = schedule.run(site, &source(site), false).await.unwrap();
    assert_eq!(schedule.ids(site).await, [of_clone, of_original]);
    assert_eq!(schedule.run(site, &clone, true).await.unwrap_err().kind, ErrorKind::Conflict);
    backup.check_default_snapshot(&clone.bucket().address()).await.unwrap();
}
