//! Selects: fetches series with encoded chunks from every source, and rollup windows where the
//! query allows them.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_block::EncodedRollup;
use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{Error, LabelRewriter, Matcher, Omission, TimeRange};
use varve_promql::order::sorted;
use varve_promql::source::{MemoryBudget, ReadStats, Reservation, Rollups, Selection, SeriesBatch};
use varve_runtime::trace::Span;
use varve_store_rpc::in_process::SelectPart;
use varve_wire::{convert, v1};

use crate::block_request::Purpose;
use crate::block_retry::BlockRetry;
use crate::coverage::utc;
use crate::fan_out::{FanOutResult, SourceCall, SourceResponse};
use crate::late::LateSeries;
use crate::select_result::{Extent, ReadOptions, SelectResponses, SelectResult, yield_point};
use crate::series_cache::SeriesKey;
use crate::series_index::SeriesIndex;
use crate::stores::BlockPlan;
use crate::tails::DenseTails;
use crate::{Meter, Session};

/// Maximum number of concurrent reads of the raw samples that replace rollups.
const MAX_CONCURRENT_RAW_READS: usize = 8;
/// Maximum number of selections that one read fetches concurrently.
const MAX_CONCURRENT_FETCHES: usize = 4;
/// Size of the parts after which a read yields, so that it can be canceled, in bytes.
const BYTES_PER_YIELD: usize = 256 << 10;

/// The memory budget and the read statistics to which a select is charged.
#[derive(Clone)]
pub(crate) struct Account {
    pub(crate) budget: Arc<dyn MemoryBudget>,
    pub(crate) reads: Arc<ReadStats>,
    /// Maximum number of series that may match in one ingester. 0 means no limit.
    pub(crate) max_series: u64,
    /// The series whose labels the sources may omit.
    pub(crate) known: Arc<SeriesIndex>,
}

impl Account {
    /// Creates an account that has its own statistics and no limit on series.
    pub(crate) fn new(budget: Arc<dyn MemoryBudget>) -> Self {
        Self { budget, reads: Arc::default(), max_series: 0, known: Arc::default() }
    }
}

impl Session {
    /// Streams the series that match any of the selectors, sorted by labels, one series per batch.
    /// Also returns the number of series.
    ///
    /// Where raw samples have expired, the series have the samples that their rollups keep. With
    /// `columns`, they also have these columns of the whole windows that overlap `range`. Otherwise,
    /// the coverage reports the missing samples. `renamed` rewrites each label set before sorting.
    ///
    /// # Errors
    /// Fails if a source fails.
    pub fn sorted<'a>(
        self: &'a Arc<Self>,
        selectors: &'a [Vec<Matcher>],
        (range, columns): (TimeRange, Option<RollupNeeds>),
        renamed: Option<LabelRewriter>,
    ) -> BoxFuture<'a, Result<(usize, BoxStream<'static, SeriesBatch>), Error>> {
        Box::pin(async move {
            let account = Account::new(self.budget());
            let needs = RollupNeeds { samples: true, ..columns.unwrap_or_default() };
            let mut all = SelectResponses::default();
            for matchers in selectors {
                let rollups = Rollups { needs, ..Rollups::default() };
                let selection = Selection::new(matchers.clone().into(), range, rollups);
                // A series that matches several selectors is fetched several times, and is merged into
                // one later.
                all.merge(self.fetch(&selection, &account).await?)?;
            }
            let Account { budget, known, .. } = account;
            let extent = if columns.is_some() { Extent::Windows } else { Extent::Range };
            let fetches = vec![(all, range)];
            let (mut results, _) =
                SelectResult::of_fetches(fetches, |_, _| false, (known, extent), &budget).await?;
            let result = Arc::new(results.remove(0));
            let options = ReadOptions { range, newest_only: false, budget: Arc::clone(&budget) };
            if columns.is_none()
                && let Some(period) = result.rolled_up_period(&options).await?
            {
                let (from, to) = (utc(period.start), utc(period.end));
                let text = format!(
                    "the period from {from} to {to} has only rollups, so the response lacks most of \
                     its samples"
                );
                self.update_coverage(|c| c.omissions.add(Omission::DownsampledSamples, text));
            }
            let count = result.series_count();
            self.reader.meter.add_series(count);
            let (ranked, mut reserved) = (&result.labels.ranked, Reservation::new(&budget, 0)?);
            let mut order: Vec<_> = (0..count).map(|rank| (None, rank)).collect();
            if let Some(rename) = renamed {
                reserved.grow((0..count).map(|rank| ranked.text_size(rank as u32)).sum())?;
                order.iter_mut().for_each(|(labels, rank)| {
                    *labels = Some(rename(&ranked.table().labels(*rank as u32)));
                });
                order = sorted(order, Ord::cmp, yield_point).await?;
            }
            let shared = Arc::new((Arc::clone(&result), options, reserved));
            let batches = order.into_iter().map(move |(labels, rank)| {
                let shared = Arc::clone(&shared);
                SeriesBatch::lazy(move || {
                    let (result, options, _reserved) = &*shared;
                    let mut batch = result.batch(rank..rank + 1, options)?.decode()?;
                    batch
                        .series
                        .iter_mut()
                        .zip(labels)
                        .for_each(|(series, labels)| series.labels = labels);
                    Ok(batch)
                })
            });
            Ok((count, stream::iter(batches).boxed()))
        })
    }

    /// Fetches the series of each selection without decoding their chunks. A series has the same raw
    /// samples in all results, each of which also has the series of the other selections.
    pub(crate) async fn select_encoded(
        self: &Arc<Self>,
        selections: &[Selection],
        account: Account,
    ) -> Result<Vec<SelectResult>, Error> {
        let cache = &self.reader.series_cache;
        let key = SeriesKey::new(&self.tenant, selections, self.hash_range());
        let account = Account { known: cache.get(&key), ..account };
        let calls: Vec<_> = selections.iter().map(|one| self.fetch(one, &account)).collect();
        let responses: Vec<_> =
            stream::iter(calls).buffered(MAX_CONCURRENT_FETCHES).try_collect().await?;
        let fetches = responses.into_iter().zip(selections.iter().map(|one| one.range)).collect();
        let has_times_of = |a: usize, b: usize| selections[a].has_times_of(&selections[b]);
        let known = (Arc::clone(&account.known), Extent::Windows);
        let (results, index) =
            SelectResult::of_fetches(fetches, has_times_of, known, &account.budget).await?;
        if !Arc::ptr_eq(&index, &account.known) {
            cache.insert(key, &index);
        }
        self.reader
            .meter
            .add_series(results.iter().map(SelectResult::series_count).max().unwrap_or(0));
        Ok(results)
    }

    /// Fetches the responses of all sources and reserves memory for them. Also fetches the raw
    /// samples of series with late samples or dense tails.
    async fn fetch(
        self: &Arc<Self>,
        selection: &Selection,
        account: &Account,
    ) -> Result<SelectResponses, Error> {
        let Selection { matchers, range, rollups, .. } = selection;
        let range = with_start(*range);
        let mut retry = BlockRetry::default();
        let responses = loop {
            let call = select_call(selection, &[], account, &self.reader.meter);
            let FanOutResult { parts, blocks, .. } =
                self.gather_with_rollups(range, matchers, rollups, call).await?;
            let mut responses = SelectResponses::new(parts, blocks.resolutions.clone());
            if blocks.resolutions.is_raw() {
                break responses;
            }
            let late = LateSeries::find(&responses.raw, &account.known, &blocks.resolutions)?;
            match self.read_raw(selection, account, (&blocks, &responses.rollups), late).await {
                Ok((parts, late)) => {
                    responses.add_late(parts, late);
                    break responses;
                }
                Err(error) => drop(retry.repin(self, blocks.catalog_version, error).await?),
            }
        };
        let metrics = &self.reader.metrics;
        metrics.series.inc_by(responses.series());
        metrics.series_cache_hits.inc_by(responses.known_series());
        metrics.chunk_bytes.inc_by(responses.value_bytes());
        Ok(responses)
    }

    /// Adds the series with dense tails to `late`, and reads the raw samples of all its series.
    async fn read_raw(
        self: &Arc<Self>,
        selection: &Selection,
        account: &Account,
        (blocks, rollups): (&BlockPlan, &[Vec<EncodedRollup>]),
        mut late: LateSeries,
    ) -> Result<(Vec<(Vec<SelectPart>, Reservation)>, LateSeries), Error> {
        let dense = DenseTails::find(rollups, &blocks.resolutions, &account.budget).await?;
        let (reads, reserved) = dense.into_reads(&blocks.resolutions);
        if !reads.is_empty() {
            self.update_coverage(|c| c.resolutions = c.resolutions.union(Resolution::Raw.into()));
        }
        late.reads.extend(reads);
        let mut calls = Vec::new();
        for read in &late.reads {
            let call = select_call(selection, read.hashes(), account, &self.reader.meter);
            calls.push(self.query_replaced(blocks, &read.times, call));
        }
        let parts = stream::iter(calls).buffered(MAX_CONCURRENT_RAW_READS).try_concat().await?;
        let parts = parts.into_iter().map(|part| part.value);
        Ok((parts.chain([(Vec::new(), reserved)]).collect(), late))
    }

    /// Reads the rollups of a selection, and returns the share of its raw samples that dense tails
    /// require, from 0 to 1.
    pub(crate) async fn dense_share(self: &Arc<Self>, selection: &Selection) -> Result<f64, Error> {
        let Selection { matchers, range, rollups, .. } = selection;
        if !rollups.has_tails() {
            return Ok(0.0);
        }
        let snapshot = self.pin().await?;
        let plan =
            self.plan_blocks(&snapshot, *range, (Purpose::Samples, matchers), rollups).await?;
        if plan.resolutions.tails.is_empty() {
            return Ok(0.0);
        }
        let account = Account::new(self.budget());
        let call = select_call(selection, &[], &account, &self.reader.meter);
        let plan = plan.for_request(Purpose::Samples, matchers).without_raw_blocks();
        let FanOutResult { parts, blocks, .. } = self.query_planned(plan, &call).await?;
        let parts = parts.into_iter().map(|part| part.value);
        let responses = SelectResponses::new(parts, blocks.resolutions.clone());
        let dense = DenseTails::find(&responses.rollups, &blocks.resolutions, &account.budget);
        Ok(dense.await?.share())
    }
}

/// Adds the size of one source's response to the span of its call.
fn record_in_span(parts: &[SelectPart]) {
    let span = Span::current();
    if span.is_recording() {
        let series = parts.iter().map(|part| part.batch.len() + part.rollups.len());
        span.set_number("varve.series", series.sum::<usize>());
        span.set_number("varve.bytes", parts.iter().map(SelectPart::memory).sum::<usize>());
    }
}

/// Extends the left-open `range` to include its start timestamp. A sample at that timestamp is
/// needed to detect whether the next histogram is a counter reset, even if the two samples are in
/// different blocks.
pub(crate) fn with_start(range: TimeRange) -> TimeRange {
    TimeRange::new(range.start.saturating_sub(1), range.end)
}

/// Returns the call that requests the samples and rollups of the series with the given `hashes`, or
/// of all matching series if `hashes` is empty.
fn select_call(
    selection: &Selection,
    hashes: &[u64],
    account: &Account,
    meter: &Meter,
) -> SourceCall<(Vec<SelectPart>, Reservation)> {
    let (matchers, hashes) = (convert::matchers(&selection.matchers), hashes.to_vec());
    let (newest_only, account, meter) = (selection.newest_only, account.clone(), meter.clone());
    Arc::new(move |peer, scope| {
        let request = v1::SelectRequest {
            accepts_batches: true,
            known: account.known.known(&peer.blocks),
            scope: Some(scope),
            matchers: matchers.clone(),
            hashes: hashes.clone(),
            newest_only,
            max_series: account.max_series,
        };
        let Account { budget, reads, .. } = account.clone();
        let meter = meter.clone();
        Box::pin(async move {
            reads.record_request();
            let call_timeout = peer.call_timeout;
            let mut parts = call_timeout.wait(peer.select(request)).await?;
            let mut reserved = Reservation::new(&budget, 0)?;
            let (mut all, mut released_at, mut yielded_at) = (Vec::new(), 0, 0);
            while let Some(part) = call_timeout.wait(parts.try_next()).await? {
                released_at = part.released_at.max(released_at);
                let bytes = part.memory();
                reads.record_bytes(bytes);
                meter.add_bytes(bytes);
                reserved.grow(bytes)?;
                all.push(part);
                // Parts may arrive so fast that this loop never waits.
                if reserved.bytes() >= yielded_at + BYTES_PER_YIELD {
                    yielded_at = reserved.bytes();
                    tokio::task::yield_now().await;
                }
            }
            record_in_span(&all);
            Ok(SourceResponse { released_at, value: (all, reserved) })
        })
    })
}
