//! Lookups on recent series across partitions: estimates, label sets, label names and values,
//! exemplars and metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use varve_block::Estimate;
use varve_head::{HeadError, HeadResult, LabelSets, Partition};
use varve_model::{Labels, Matcher, TimeRanges};
use varve_runtime::Interrupt;
use varve_runtime::memory::MemoryUse;
use varve_store_rpc::lists::{self, SeriesFrames};
use varve_store_rpc::matchers::compile_selectors;
use varve_store_rpc::stream::{Frames, at_most, channel};
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::Result;
use crate::scope::Scope;

/// Minimum number of label sets that a blocking thread collects at a time. Each partition returns at
/// least one slice, and a slice is often too small to be worth a thread switch and a frame.
const SERIES_PER_GROUP: usize = 2048;
/// Size of the label sets at which a group ends with fewer series, in bytes.
const BYTES_PER_GROUP: usize = 1 << 20;
/// Maximum number of time ranges in an estimate.
const MAX_TIME_RANGES: usize = 64;

fn header(released_at: u64) -> Option<v1::SelectHeader> {
    Some(v1::SelectHeader { released_at })
}

/// The label sets that a series request has not read yet.
struct RemainingSeries {
    matchers: Vec<Matcher>,
    partitions: std::vec::IntoIter<Arc<Partition>>,
    /// The slices of the partition that is being read.
    current: Option<LabelSets>,
}

impl RemainingSeries {
    /// Joins the next slices until they have [`SERIES_PER_GROUP`] label sets or [`BYTES_PER_GROUP`].
    /// Also returns whether all slices were read.
    fn next_group(
        &mut self,
        Scope { tenant, range, hash_range, .. }: &Scope,
        interrupt: &Interrupt,
    ) -> Result<(HeadResult<Labels>, bool), HeadError> {
        let (mut group, mut bytes) = (HeadResult::default(), 0);
        while group.values.len() < SERIES_PER_GROUP && bytes < BYTES_PER_GROUP {
            interrupt.check()?;
            if let Some(slice) = self.current.as_mut().and_then(Iterator::next) {
                group.released_at = group.released_at.max(slice.released_at);
                bytes += slice.values.iter().map(Labels::memory).sum::<usize>();
                group.values.extend(slice.values);
                continue;
            }
            self.current = None;
            let Some(next) = self.partitions.next() else { return Ok((group, true)) };
            self.current =
                Some(next.series(tenant, &self.matchers, *range, *hash_range, interrupt)?);
        }
        Ok((group, false))
    }
}

/// Extends the ranges until they merge into at most [`MAX_TIME_RANGES`].
fn bounded(mut times: TimeRanges) -> TimeRanges {
    let mut length_ms: i64 = 1000;
    while times.as_slice().len() > MAX_TIME_RANGES {
        times = times.as_slice().iter().map(|range| range.whole(length_ms)).collect();
        length_ms = length_ms.saturating_mul(2);
    }
    times
}

impl Ingester {
    pub(crate) async fn run_estimate(
        &self,
        request: v1::EstimateRequest,
    ) -> Result<v1::EstimateResponse> {
        let scope = Arc::new(self.read_scope(request.scope.as_ref())?);
        let matchers =
            varve_store_rpc::matchers::compile(request.scope.as_ref(), &request.matchers).await?;
        // An estimate takes a snapshot of the head like a select, so it counts toward the select
        // concurrency limit.
        let mut permit = self.permit(&scope, "estimate request").await?;
        self.interruptible(&scope, "estimate request", move |scope, interrupt| {
            let (mut released_at, mut sum, mut times) = (0, Estimate::default(), TimeRanges::EMPTY);
            let selections =
                scope.select(&matchers, &Default::default(), &mut permit, interrupt)?.into_iter();
            for read in selections.flat_map(|one| one.snapshots(scope.range, scope.catalog_version))
            {
                interrupt.check().map_err(HeadError::from)?;
                released_at = read.released_at.max(released_at);
                sum += read.estimate();
                times = bounded(read.spans().chain(times.as_slice().iter().copied()).collect());
            }
            let Estimate { series, samples, bytes } = sum;
            let times = Some(convert::times(&times));
            Ok(v1::EstimateResponse { header: header(released_at), series, samples, bytes, times })
        })
        .await
    }

    pub(crate) async fn run_series(
        &self,
        request: v1::SeriesRequest,
    ) -> Result<Frames<v1::SeriesFrame>> {
        let scope = Arc::new(self.read_scope(request.scope.as_ref())?);
        let matchers =
            varve_store_rpc::matchers::compile(request.scope.as_ref(), &request.matchers).await?;
        let (send, end, receive) = channel();
        let mut frames = SeriesFrames::new(send.clone(), request.limit);
        let (ingester, partitions) = (self.clone(), scope.partitions.clone().into_iter());
        let mut remaining = RemainingSeries { matchers, partitions, current: None };
        varve_runtime::spawn(async move {
            loop {
                // No thread or lock is held while waiting for a slow reader.
                let next =
                    ingester.interruptible(&scope, "series request", move |scope, interrupt| {
                        Ok((remaining.next_group(scope, interrupt)?, remaining))
                    });
                let next = tokio::select! {
                    biased;
                    () = send.closed() => return,
                    next = next => next,
                };
                let Ok(((group, is_last), rest)) = next else { return };
                remaining = rest;
                if !frames.put(group.released_at, &group.values).await || is_last {
                    break;
                }
            }
            end.finish();
        });
        Ok(receive)
    }

    pub(crate) async fn run_label_names(
        &self,
        request: v1::LabelNamesRequest,
    ) -> Result<v1::LabelsResponse> {
        let scope = Arc::new(self.read_scope(request.scope.as_ref())?);
        let matchers =
            varve_store_rpc::matchers::compile(request.scope.as_ref(), &request.matchers).await?;
        let mut page = lists::page(&request.after, request.limit);
        self.interruptible(&scope, "label names request", move |scope, interrupt| {
            let (Scope { tenant, range, partitions, .. }, mut released_at) = (scope, 0);
            for partition in partitions {
                let found = partition.label_names(tenant, &matchers, *range, &mut page, interrupt);
                released_at = found?.max(released_at);
            }
            Ok(lists::page_response(released_at, page))
        })
        .await
    }

    pub(crate) async fn run_label_values(
        &self,
        request: v1::LabelValuesRequest,
    ) -> Result<v1::LabelsResponse> {
        let scope = Arc::new(self.read_scope(request.scope.as_ref())?);
        let matchers =
            varve_store_rpc::matchers::compile(request.scope.as_ref(), &request.matchers).await?;
        let mut page = lists::page(&request.after, request.limit);
        self.interruptible(&scope, "label values request", move |scope, interrupt| {
            let (Scope { tenant, range, partitions, .. }, mut released_at) = (scope, 0);
            for partition in partitions {
                let found = partition.label_values(
                    tenant,
                    &request.name,
                    &matchers,
                    *range,
                    &mut page,
                    interrupt,
                );
                released_at = found?.max(released_at);
            }
            Ok(lists::page_response(released_at, page))
        })
        .await
    }

    pub(crate) async fn run_exemplars(
        &self,
        request: v1::ExemplarsRequest,
    ) -> Result<v1::ExemplarsResponse> {
        let scope = Arc::new(self.read_scope(request.scope.as_ref())?);
        let selectors = compile_selectors(request.scope.as_ref(), &request.selectors).await?;
        let memory = self.read_memory.tenant(scope.tenant.as_str());
        let memory =
            memory.child("request", MemoryUse::HeadReads.setting(), memory.limit()).lease();
        self.interruptible(&scope, "exemplars request", move |scope, interrupt| {
            let mut released_at = 0;
            let mut series: BTreeMap<Labels, Vec<v1::Exemplar>> = BTreeMap::new();
            for partition in &scope.partitions {
                let result = partition.exemplars(
                    &scope.tenant,
                    &selectors,
                    scope.range,
                    &memory,
                    interrupt,
                )?;
                released_at = released_at.max(result.released_at);
                for one in result.values {
                    let exemplars = one.exemplars.iter().map(convert::exemplar);
                    series.entry(one.labels).or_default().extend(exemplars);
                }
            }
            let series = series
                .into_iter()
                .map(|(labels, exemplars)| v1::SeriesExemplars {
                    labels: convert::labels(&labels),
                    exemplars,
                })
                .collect();
            Ok(v1::ExemplarsResponse { header: header(released_at), series })
        })
        .await
    }

    pub(crate) async fn run_metadata(
        &self,
        request: v1::MetadataRequest,
    ) -> Result<v1::MetadataResponse> {
        let scope = Arc::new(self.read_scope(request.scope.as_ref())?);
        let limit = at_most(request.limit);
        self.interruptible(&scope, "metadata request", move |scope, _| {
            let metric = (!request.metric.is_empty()).then_some(request.metric.as_str());
            let (mut released_at, mut families) = (0, BTreeSet::new());
            for partition in &scope.partitions {
                let result = partition.metadata(&scope.tenant, metric, limit);
                released_at = released_at.max(result.released_at);
                families.extend(result.values);
            }
            let families = families.iter().take(limit);
            let metadata = families.map(|f| convert::metadata(&f.metric, &f.metadata)).collect();
            Ok(v1::MetadataResponse { header: header(released_at), metadata })
        })
        .await
    }
}
