//! Lookups in blocks: estimates, label sets, label names and values, and exemplars.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use tonic::Status;
use varve_block::{BlockReader, Estimate};
use varve_model::{Matcher, PageBuilder};
use varve_runtime::trace;
use varve_store_rpc::lists::{self, SeriesFrames};
use varve_store_rpc::matchers::compile_selectors;
use varve_store_rpc::stream::{Frames, at_most, channel};
use varve_wire::{convert, v1};

use crate::Gateway;
use crate::admission::MAX_BLOCK_BYTES;
use crate::covered_digests::CoveredDigests;
use crate::parallel::{StopReason, put, read_concurrently, read_lookup};
use crate::scope::{from_block, read_matchers};

impl Gateway {
    pub(crate) async fn run_series(
        &self,
        request: v1::SeriesRequest,
    ) -> Result<Frames<v1::SeriesFrame>, Status> {
        let matchers = read_matchers(request.scope.as_ref(), &request.matchers).await?;
        let scope = self.open(request.scope, &[&matchers]).await?;
        let (limit, covered) = (at_most(request.limit), Arc::new(CoveredDigests::default()));
        let range = scope.range;
        let has_limit = request.limit > 0;
        let mut batches = read_lookup(scope.untimed(), has_limit, move |reader, send| {
            let reader = reader.during(range);
            let new = covered.insert(reader.digests().map(|d| d.series));
            let matchers = matchers.clone();
            async move {
                if new {
                    let mut batches = reader.series(matchers, limit).map_err(failed);
                    while let Some(batch) = batches.try_next().await? {
                        put(&send, batch).await?;
                    }
                }
                Ok(())
            }
        });
        let (send, end, receive) = channel();
        let mut frames = SeriesFrames::new(send.clone(), request.limit);
        varve_runtime::spawn(trace::inherit(async move {
            loop {
                let batch = tokio::select! {
                    batch = batches.next() => batch,
                    () = send.closed() => return,
                };
                match batch {
                    Some(Ok(batch)) if frames.put(0, &batch).await => {}
                    Some(Err(status)) => {
                        let _ = send.send(Err(status)).await;
                        return;
                    }
                    _ => break,
                }
            }
            end.finish();
        }));
        Ok(receive)
    }

    pub(crate) async fn run_estimate(
        &self,
        request: v1::EstimateRequest,
    ) -> Result<v1::EstimateResponse, Status> {
        let matchers = read_matchers(request.scope.as_ref(), &request.matchers).await?;
        let scope = self.open(request.scope, &[&matchers]).await?;
        let mut all = read_concurrently(
            scope.timed(MAX_BLOCK_BYTES),
            move |(reader, times), send| {
                let matchers = matchers.clone();
                async move { put(&send, reader.estimate(matchers, times).await.map_err(failed)?).await }
            },
        );
        let mut sum = Estimate::default();
        while let Some(estimate) = all.recv().await {
            sum += estimate?;
        }
        let Estimate { series, samples, bytes } = sum;
        let header = Some(Default::default());
        Ok(v1::EstimateResponse { header, series, samples, bytes, times: None })
    }

    pub(crate) async fn run_label_names(
        &self,
        request: v1::LabelNamesRequest,
    ) -> Result<v1::LabelsResponse, Status> {
        let matchers = read_matchers(request.scope.as_ref(), &request.matchers).await?;
        let all = lists::page(&request.after, request.limit);
        self.strings(request.scope, None, matchers, all).await
    }

    pub(crate) async fn run_label_values(
        &self,
        request: v1::LabelValuesRequest,
    ) -> Result<v1::LabelsResponse, Status> {
        let mut matchers = read_matchers(request.scope.as_ref(), &request.matchers).await?;
        // Only series that have the label can contribute a value.
        if let Ok(present) = Matcher::new(varve_model::MatchOp::NotEqual, &request.name, "")
            && !matchers.is_empty()
        {
            matchers.push(present);
        }
        let all = lists::page(&request.after, request.limit);
        self.strings(request.scope, Some(request.name), matchers, all).await
    }

    /// Returns one page of the values of `label`, or of all label names if `label` is `None`.
    async fn strings(
        &self,
        scope: Option<v1::Scope>,
        label: Option<String>,
        matchers: Vec<Matcher>,
        mut all: PageBuilder,
    ) -> Result<v1::LabelsResponse, Status> {
        let scope = self.open(scope, &[&matchers]).await?;
        let (page, covered) = (all.clone(), Arc::new(CoveredDigests::default()));
        let range = scope.range;
        // With matchers, the strings of earlier blocks can save the scans of later blocks. A page
        // holds the smallest strings of all blocks, so its limit saves no block.
        let selects = !matchers.is_empty();
        let mut pages = read_lookup(scope.untimed(), selects, move |reader, send| {
            let (label, matchers) = (label.clone(), matchers.clone());
            let (page, covered) = (page.clone(), Arc::clone(&covered));
            async move {
                let label = label.as_deref();
                let reader = if selects { reader.during(range) } else { reader };
                let digests = reader.digests();
                let strings = digests.and_then(|d| d.strings(label));
                // With matchers, the result depends on the block's series, not only on its
                // vocabulary.
                let result_digest = if selects { digests.map(|d| d.series) } else { strings };
                if covered.contains(strings) || !covered.insert(result_digest) {
                    return Ok(());
                }
                let vocabulary = read(&reader, label, Vec::new(), page.clone());
                // Searching cached rows is cheaper than reading the vocabulary.
                let needs_scan =
                    selects && !(label.is_some() && reader.has_cached_values(&matchers));
                if needs_scan && covered.covers(vocabulary).await? {
                    covered.insert(strings);
                    return Ok(());
                }
                let items = read(&reader, label, matchers, page).await?;
                if needs_scan {
                    covered.add(&items);
                }
                put(&send, items).await
            }
        });
        while let Some(page) = pages.try_next().await? {
            all.absorb(page);
        }
        Ok(lists::page_response(0, all))
    }

    pub(crate) async fn run_exemplars(
        &self,
        request: v1::ExemplarsRequest,
    ) -> Result<v1::ExemplarsResponse, Status> {
        let selectors = compile_selectors(request.scope.as_ref(), &request.selectors).await?;
        let borrowed: Vec<&[Matcher]> = selectors.iter().map(Vec::as_slice).collect();
        let scope = self.open(request.scope, &borrowed).await?;
        let range = scope.range;
        let mut results = read_concurrently(scope.untimed(), move |reader, send| {
            let selectors = selectors.clone();
            async move { put(&send, reader.exemplars(selectors, range).await.map_err(failed)?).await }
        });
        let mut series = Vec::new();
        while let Some(items) = results.recv().await.transpose()? {
            series.extend(items.into_iter().map(|s| v1::SeriesExemplars {
                labels: convert::labels(&s.labels),
                exemplars: s.exemplars.iter().map(convert::exemplar).collect(),
            }));
        }
        Ok(v1::ExemplarsResponse { header: Some(Default::default()), series })
    }
}

pub(crate) fn failed(e: varve_block::BlockError) -> StopReason {
    StopReason::Failed(from_block(e))
}

/// Reads one block's page of label values, or of label names if `label` is `None`. Without
/// matchers, this is the block's vocabulary.
async fn read(
    reader: &BlockReader,
    label: Option<&str>,
    matchers: Vec<Matcher>,
    mut page: PageBuilder,
) -> Result<PageBuilder, StopReason> {
    let read = match label {
        None => reader.label_names(matchers, &mut page).await,
        Some(name) => reader.label_values(name, matchers, &mut page).await,
    };
    read.map_err(failed)?;
    Ok(page)
}
