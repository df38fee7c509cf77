//! A test environment for sessions: an in-memory bucket, and a fake head that is a list of series.

use std::sync::Arc;

use futures::TryStreamExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Status, async_trait};
use ulid::Ulid;
use varve_block::SourceId;
use varve_block::{BlockEntry, BlockError, BlockReader, BlockSpec, BlockWriter, EncodedSeries};
use varve_bucket::catalog::Cause;
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig, Change, paths};
use varve_cluster::{LocalNetwork, Pool, RpcConfig, Topology};
use varve_model::rollup::{Resolution, Rollup};
use varve_model::{FloatSamples, METRIC_NAME, Matcher, Series, TenantId, TimeRange};
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, ManualClock};
use varve_store_rpc::in_process::{
    InProcessLabels, InProcessSource, LabelsRequest, PartStream, SelectPart, SeriesStream,
};
use varve_store_rpc::known::KnownSeries;
use varve_wire::{convert, v1};

use crate::{Metrics, QueryConfig, Reader, Session};

/// A fake source that acts as both the head and the store-gateway.
pub(super) struct FakeSource {
    /// The unshipped samples. No series may span several two-hour rows.
    pub(super) head: Mutex<Vec<Series>>,
    bucket: Bucket,
    /// The series hashes of each request that filtered by hash.
    pub(super) hashes: Mutex<Vec<Vec<u64>>>,
    /// The change that is applied to the head before each of its reads.
    pub(super) write: Mutex<Option<HeadWrite>>,
}

type HeadWrite = Box<dyn FnMut(&mut Vec<Series>) + Send>;

/// A single tenant with its catalog and a reader.
pub(super) struct World {
    pub(super) data: Arc<FakeSource>,
    catalog: Arc<Catalog>,
    pub(super) reader: Reader,
    clock: Arc<ManualClock>,
}

impl World {
    /// Creates an empty environment.
    pub(super) fn new(name: &str) -> Self {
        let url = format!("memory://{name}");
        let bucket = Bucket::open(&url, &BucketConfig::default(), &Default::default());
        Self::with_bucket(bucket.expect("the bucket opens"))
    }

    pub(super) fn with_bucket(bucket: Bucket) -> Self {
        let clock = Arc::new(ManualClock::new(2_000_000_000_000));
        let config = CatalogConfig {
            max_staleness: HumanDuration::from_millis(0),
            ..CatalogConfig::default()
        };
        let catalog = Catalog::open(bucket, clock.clone(), config);
        let catalog = Arc::new(catalog.expect("the catalog opens"));
        let (_, topology) = watch::channel(Arc::new(Topology::local(1)));
        let pool = Pool::new(RpcConfig::default(), Arc::new(LocalNetwork::new()));
        let metrics = Metrics::new(&Default::default()).expect("metrics");
        let (head, hashes, bucket) = (Mutex::default(), Mutex::default(), catalog.bucket().clone());
        let data = Arc::new(FakeSource { head, bucket, hashes, write: Mutex::default() });
        let config = QueryConfig::default();
        let reader = Reader::new(config, topology, Arc::new(pool), Arc::clone(&catalog), metrics);
        let reader = reader.with_in_process(Arc::clone(&data) as Arc<dyn InProcessSource>);
        Self { data, catalog, reader, clock }
    }

    pub(super) fn session(&self) -> Arc<Session> {
        self.reader.session(TenantId::anonymous())
    }

    /// Commits a block with the samples of `series` in `range`: either raw, or as a rollup that is
    /// built from the current catalog version.
    pub(super) async fn add(
        &self,
        resolution: Resolution,
        range: TimeRange,
        series: &[Series],
    ) -> BlockEntry {
        let tenant = TenantId::anonymous();
        let version =
            self.catalog.refresh(&tenant).await.expect("the catalog is readable").version();
        let now_ms = self.clock.now_ms();
        let id = Ulid::from_parts(now_ms as u64, version.into());
        let spec = BlockSpec {
            resolution,
            source_version: version,
            created_ms: now_ms,
            ..BlockSpec::new(id, tenant.clone(), range)
        };
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let mut writer = BlockWriter::create(dir.path(), spec).expect("create a block writer");
        for series in series {
            let floats = within(series, range);
            let written = match resolution {
                Resolution::Raw => writer.push(&series.labels, floats, Default::default(), &[]),
                _ => {
                    let mut rollup = Rollup::default();
                    rollup.extend(resolution, &floats, &Default::default());
                    writer.push_rollup(&series.labels, rollup, floats.times)
                }
            };
            written.expect("write a series");
        }
        let block = writer.finish().expect("finish the block");
        for (name, file) in &block.files {
            let path = paths::block_file(&tenant, id, name);
            self.catalog.bucket().put_file(&path, file).await.expect("upload");
        }
        let change = Change::replace(Cause::Import, vec![block.entry.clone()], []);
        self.catalog.commit(&tenant, change).await.expect("commit");
        block.entry
    }

    /// Deletes a file of a listed block.
    pub(super) async fn lose(&self, block: &BlockEntry, name: &str) {
        let path = paths::block_file(&TenantId::anonymous(), block.id, name);
        self.catalog.bucket().delete(&path).await.expect("delete");
    }

    /// Removes raw blocks and raises the raw horizon.
    pub(super) async fn expire(&self, horizon: i64, blocks: &[BlockEntry]) {
        let change = Change::expire_raw(horizon, blocks);
        self.catalog.commit(&TenantId::anonymous(), change).await.expect("commit");
    }
}

/// Returns the samples of a series in a range.
fn within(series: &Series, range: TimeRange) -> FloatSamples {
    let (mut some, all) = (FloatSamples::default(), &series.floats);
    for i in (0..all.len()).filter(|i| range.contains(all.times[*i])) {
        some.push(all.times[i], all.values[i], all.start(i));
    }
    some
}

#[async_trait]
impl InProcessLabels for FakeSource {
    async fn labels(
        &self,
        _: LabelsRequest,
    ) -> Result<tonic::Response<v1::LabelsResponse>, Status> {
        Err(Status::unimplemented("these tests only use select"))
    }

    async fn label_sets(&self, _: v1::SeriesRequest) -> Result<SeriesStream, Status> {
        Err(Status::unimplemented("these tests only use select"))
    }
}

#[async_trait]
impl InProcessSource for FakeSource {
    async fn select(&self, mut request: v1::SelectRequest) -> Result<PartStream, Status> {
        let known = KnownSeries::take(&mut request);
        let v1::SelectRequest { scope, matchers, hashes, .. } = request;
        let scope = scope.expect("the request has a scope");
        let (tenant, range) = convert::read_scope(Some(&scope)).expect("a valid scope");
        let matchers = convert::read_matchers(&matchers).expect("valid matchers");
        if !hashes.is_empty() {
            self.hashes.lock().push(hashes.clone());
        }
        let (mut part, mut parts) = (SelectPart::default(), Vec::new());
        if scope.blocks.is_empty() {
            if let Some(write) = &mut *self.write.lock() {
                write(&mut self.head.lock());
            }
            let shard = convert::read_hash_range(scope.hash_range).expect("a valid hash range");
            let matches = |s: &&Series| {
                shard.contains(s.labels.hash64())
                    && matchers.iter().all(|m| m.matches(s.labels.get(m.name())))
            };
            let encode = |s: &Series| {
                let floats = within(s, range);
                EncodedSeries::encode(s.labels.clone(), &floats, &Default::default())
            };
            part.batch = self.head.lock().iter().filter(matches).map(encode).collect();
        }
        let failed = |e: BlockError| varve_wire::status::status(e.kind(), e.to_string());
        for (i, entry) in scope.blocks.iter().enumerate() {
            let entry: BlockEntry = serde_json::from_slice(entry).expect("a valid block entry");
            let times = scope.times.get(i).map_or(range.into(), convert::read_times);
            let is_raw = entry.resolution == 0;
            let files = Arc::new(self.bucket.files(&tenant, &entry));
            let (reader, matchers) = (BlockReader::new(entry, files), matchers.clone());
            if is_raw {
                let known = known.of(SourceId::of_block(reader.entry().id));
                let found = reader.select_batches(matchers, times, hashes.clone().into(), known);
                let found: Vec<_> = found.try_collect().await.map_err(failed)?;
                parts.extend(
                    found.into_iter().map(|batch| SelectPart { batch, ..SelectPart::default() }),
                );
            } else {
                let needs = convert::read_needs(scope.needs);
                let found = reader.select_rollups(matchers, range, needs);
                let found: Vec<_> = found.try_collect().await.expect("rollups");
                part.rollups.extend(found.into_iter().flatten());
            }
        }
        Ok(Box::pin(futures::stream::iter(parts.into_iter().chain([part]).map(Ok))))
    }
}

/// Returns a matcher for a metric name.
pub(super) fn named(name: &str) -> Matcher {
    Matcher::new(varve_model::MatchOp::Equal, METRIC_NAME, name).expect("a valid name")
}
