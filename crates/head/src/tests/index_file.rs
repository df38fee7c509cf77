//! Tests for the index file, and for the cluster format that enables it.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use varve_disk::{Crash, Disk, read_file, write_file_atomic};
use varve_model::Matcher;
use varve_model::TimeRange;
use varve_model::format::COMPACT_SERIES;
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::group_limit::metric;
use super::harness::{Fixture, T0, config, dir, tenant};
use crate::{AppendContext, AppendLimits, HeadConfig};

fn path() -> PathBuf {
    dir().join("index")
}

fn scrape(ids: Range<u32>, time: i64) -> WriteBatch {
    let mut batch = WriteBatch::new(tenant("t"));
    for labels in metric("m", ids) {
        let mut series = BatchSeries::new(SeriesId::New(labels));
        series.floats.push(time, time as f64, 0);
        batch.series.push(series);
    }
    batch
}

impl Fixture {
    async fn seal_scrape(&self, ids: Range<u32>, time: i64) {
        self.append(scrape(ids, time)).await;
        self.partition.seal().await.unwrap();
    }

    /// Returns whether the partition has written or loaded the index file that is on the disk.
    fn uses_index(&self) -> bool {
        let len = |name: &String| self.disk.open(&dir().join(name)).unwrap().len().unwrap();
        let on_disk: u64 = self.disk.list(&dir()).unwrap().iter().map(len).sum();
        self.disk.stat(&path()).is_ok() && self.partition.disk_use().sealed == on_disk
    }
}

#[tokio::test]
async fn restart_has_the_same_series_with_an_intact_damaged_or_outdated_index() {
    let mut fixture = Fixture::new(1).await;
    fixture.seal_scrape(0..12, T0 + 1).await;
    let outdated = read_file(&fixture.disk, &path(), 1 << 20).unwrap();
    fixture.seal_scrape(8..20, T0 + 2).await;
    let intact = read_file(&fixture.disk, &path(), 1 << 20).unwrap();
    let observe = |fixture: &Fixture| {
        let by_name =
            fixture.read(&tenant("t"), &[Matcher::equal("__name__", "m")], TimeRange::ALL);
        (by_name, fixture.partition.uncut(), fixture.partition.series_memory())
    };
    let expected = observe(&fixture);
    assert_eq!(expected.0.len(), 20);

    let positions = (0..intact.len()).step_by(11);
    let flipped = positions.clone().map(|at| {
        let mut bytes = intact.clone();
        bytes[at] ^= 1 << (at % 8);
        bytes
    });
    let truncated = positions.map(|at| intact[..at].to_vec());
    // A power failure can leave blocks of the previous file in the new one.
    let mixed = (8..outdated.len()).step_by(7).map(|at| [&intact[..at], &outdated[at..]].concat());
    for bytes in flipped.chain(truncated).chain(mixed).chain([outdated.clone(), intact.clone()]) {
        write_file_atomic(&fixture.disk, &path(), &bytes).unwrap();
        fixture = fixture.crash(Crash::Process).await;
        assert_eq!(fixture.uses_index(), bytes == intact);
        assert_eq!(observe(&fixture), expected);
    }
    // The loaded series are found by their labels.
    fixture.append(scrape(0..21, T0 + 3)).await;
    assert_eq!(fixture.partition.stats().tenants[&tenant("t")].series, 21);
}

#[tokio::test]
async fn files_and_capacity_of_release_0_2_stay_until_the_format_rises() {
    static FORMAT: AtomicU32 = AtomicU32::new(COMPACT_SERIES - 1);
    let config = HeadConfig { cluster_format: || FORMAT.load(Ordering::SeqCst), ..config() };
    let fixture = Fixture::with_config(2, config).await;
    fixture.seal_scrape(0..100, T0 + 1).await;
    assert!(fixture.disk.stat(&path()).is_err());
    let before = fixture.partition.series_memory();

    FORMAT.store(COMPACT_SERIES, Ordering::SeqCst);
    fixture.append(scrape(0..1, T0 + 2)).await;
    let labels = metric("m", 0..1).into_iter().map(|labels| labels.len() as u64).sum::<u64>();
    assert_eq!(before - fixture.partition.series_memory(), 100 * (240 + 7 * labels));
    fixture.partition.seal().await.unwrap();
    assert!(fixture.crash(Crash::Process).await.uses_index());
}

#[tokio::test]
async fn seal_omits_the_index_if_space_is_low() {
    let fixture = Fixture::new(3).await;
    fixture.seal_scrape(0..500, T0 + 1).await;
    assert!(fixture.uses_index());
    fixture.disk.set_capacity(fixture.disk.used() + (64 << 10));
    fixture.seal_scrape(0..1, T0 + 2).await;
    assert!(fixture.disk.stat(&path()).is_err());
}

#[tokio::test]
async fn summaries_of_an_ha_pair_are_charged_before_and_after_a_restart() {
    let (single, paired) = (Fixture::new(4).await, Fixture::new(5).await);
    single.seal_scrape(0..100, T0 + 1).await;
    let context = AppendContext { ha_server: Some(7), ..AppendContext::default() };
    let batch = scrape(0..100, T0 + 1).encode();
    paired.partition.append(batch, AppendLimits::default(), context).await.unwrap();
    paired.partition.seal().await.unwrap();
    let charged = paired.partition.series_memory();
    let summary = size_of::<(u64, varve_block::ha::HaDedup)>() as u64;
    assert!(charged > single.partition.series_memory() + 100 * summary, "{summary}");
    assert_eq!(paired.crash(Crash::Process).await.partition.series_memory(), charged);
}
