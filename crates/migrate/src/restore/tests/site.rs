//! A bucket in memory with a compactor, and a reader of all its samples.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{FutureExt, TryStreamExt};
use object_store::ObjectStore;
use object_store::memory::InMemory;
use prometheus::Registry;
use tempfile::TempDir;
use varve_backup::{BucketUse, Coverage, Expiry, Roles, TenantState};
use varve_block::merge::merge_chunks;
use varve_bucket::{Bucket, BucketAddress, BucketConfig, Catalog, CatalogConfig};
use varve_compactor::{Config, Deps, Membership, Retention, RetentionSource, latest_retention};
use varve_model::rollup::RollupNeeds;
use varve_model::{DAY_MS, Error, FloatSamples, Labels, Matcher, TenantId, TimeRange};
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, ManualClock};

use crate::stored_block::StoredBlock;

/// A sample, whose value is the number of the write that added it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sample {
    pub(super) series: u8,
    pub(super) time: i64,
    pub(super) write: usize,
}

pub(super) type Samples = BTreeSet<Sample>;

pub(super) fn tenant() -> TenantId {
    TenantId::anonymous()
}

pub(super) fn labels(series: u8) -> Labels {
    Labels::from_pairs([("__name__", "m"), ("series", series.to_string().as_str())]).unwrap()
}

/// Returns the selector of the only retention rule.
pub(super) fn short_lived() -> Vec<Matcher> {
    vec![Matcher::equal("series", "3")]
}

pub(super) fn bucket(store: Arc<dyn ObjectStore>) -> Bucket {
    Bucket::from_store(store, &BucketConfig::default(), Default::default())
}

/// The roles of a cluster whose ingesters ship every write at once.
pub(super) struct ShippingRoles;

#[async_trait(?Send)]
impl Roles for ShippingRoles {
    async fn expiry(&self, bucket: &Bucket, tenant: &TenantId) -> Result<Expiry, Error> {
        let retention =
            latest_retention(bucket, tenant, |_| Ok(short_lived())).await?.unwrap_or_default();
        let is_past = move |labels: &Labels, age_ms, is_raw| {
            retention.exceeded_limit(labels, age_ms, is_raw).is_some()
        };
        Ok(Expiry { is_past: Box::new(is_past), has_size_limit: false })
    }

    async fn use_of(&self, _: &BucketAddress, _: Option<i64>) -> BucketUse {
        BucketUse::Unknown
    }

    async fn coverage(&self, _: &Bucket) -> Result<Coverage, Error> {
        Ok(Coverage { shipped_until_ms: Some(i64::MAX), missing: Vec::new() })
    }

    fn tenant_state(&self, _: &[u8]) -> TenantState {
        TenantState::Active
    }

    fn is_alert_state_of(&self, _: &[u8], _: &TenantId) -> bool {
        false
    }
}

struct FixedRetention(Retention);

impl RetentionSource for FixedRetention {
    fn retention(&self, _: &TenantId) -> Retention {
        self.0.clone()
    }

    fn all(&self) -> (Retention, Vec<(TenantId, Retention)>) {
        (self.0.clone(), Vec::new())
    }
}

pub(super) struct Site {
    pub(super) store: Arc<InMemory>,
    pub(super) clock: Arc<ManualClock>,
    pub(super) retention: Retention,
    pub(super) dir: TempDir,
}

impl Site {
    /// Returns a site with the same time and settings, whose bucket is `store`.
    pub(super) fn with_store(&self, store: InMemory) -> Self {
        let clock = Arc::new(ManualClock::new(self.clock.now_ms()));
        Self {
            store: Arc::new(store),
            clock,
            retention: self.retention.clone(),
            dir: TempDir::new().unwrap(),
        }
    }

    /// Returns the catalog of a new process.
    pub(super) fn catalog(&self) -> Catalog {
        self.catalog_over(self.store.clone())
    }

    pub(super) fn catalog_over(&self, store: Arc<dyn ObjectStore>) -> Catalog {
        Catalog::open(bucket(store), self.clock.clone(), CatalogConfig::default()).unwrap()
    }

    pub(super) fn advance(&self, ms: i64) {
        self.clock.advance(Duration::from_millis(ms.unsigned_abs()));
    }

    /// Returns whether retention may have removed `sample` by now.
    pub(super) fn may_expire(&self, sample: &Sample) -> bool {
        self.retention
            .exceeded_limit(&labels(sample.series), self.clock.now_ms() - sample.time, true)
            .is_some()
    }

    /// Runs a compactor once, including retention and garbage collection.
    pub(super) async fn compact(&self, force: bool) {
        let merge_weeks_after = HumanDuration(Duration::from_millis(DAY_MS.unsigned_abs()));
        let config = Config {
            retention_delay: HumanDuration::default(),
            merge_weeks_after,
            ..Config::default()
        };
        let deps = Deps {
            node: "compactor".to_owned(),
            membership: Arc::new(|| Membership::ALONE),
            catalog: Arc::new(self.catalog()),
            clock: self.clock.clone(),
            retentions: Arc::new(FixedRetention(self.retention.clone())),
            ship: Arc::new(|_, _| std::future::ready(Ok(())).boxed()),
            lost_periods: Arc::new(|_| Vec::new()),
            scratch: self.dir.path().join("compactor"),
            registry: Registry::new(),
        };
        varve_compactor::start(config, deps).unwrap().compact(None, force).await.unwrap();
    }

    /// Reads all samples that queries return. A window has at most one sample, so rollups keep all.
    pub(super) async fn samples(&self) -> Samples {
        let (catalog, mut all) = (self.catalog(), Samples::new());
        let snapshot = catalog.refresh(&tenant()).await.unwrap();
        let mut add = |labels: &Labels, floats: FloatSamples, until: i64| {
            let series = labels.get("series").parse().unwrap();
            let samples =
                floats.times.into_iter().zip(floats.values).filter(|(time, _)| *time <= until);
            all.extend(samples.map(|(time, value)| Sample { series, time, write: value as usize }));
        };
        for entry in snapshot.all_blocks().await.unwrap() {
            assert_eq!(entry.quarantine_reason, None);
            let block =
                StoredBlock::new(&snapshot, &entry, catalog.bucket().files(&tenant(), &entry));
            let until = if entry.is_derived_rollup() { snapshot.raw_horizon() } else { i64::MAX };
            if entry.resolution == 0 {
                for series in block
                    .stream(|reader| reader.select(Vec::new(), TimeRange::ALL))
                    .try_concat()
                    .await
                    .unwrap()
                {
                    add(
                        &series.labels,
                        merge_chunks(&series.chunks, TimeRange::ALL).unwrap().0,
                        until,
                    );
                }
            } else if entry.min_time <= until {
                let needs = RollupNeeds { samples: true, ..RollupNeeds::default() };
                for series in block
                    .stream(|reader| reader.select_rollups(Vec::new(), TimeRange::ALL, needs))
                    .try_concat()
                    .await
                    .unwrap()
                {
                    add(&series.labels, series.decode(TimeRange::ALL).unwrap().floats, until);
                }
            }
        }
        all
    }
}
