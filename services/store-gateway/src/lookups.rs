//! Lookups in blocks: estimates, label sets, names, values, exemplars and
//! metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use tonic::Status;
use varve_block::{BlockReader, Estimate};
use varve_model::{Matcher, Page, PageBuilder};
use varve_store_rpc::lists::{self, SeriesFrames};
use varve_store_rpc::stream::{Frames, at_most, channel};
use varve_wire::{convert, v1};

use crate::Gateway;
use crate::covered_digests::CoveredDigests;
use crate::parallel::{Stop, put, side_by_side};
use crate::scope::{from_block, read_matchers};

/// How much less of a block a lookup reads than a select.
const LESS: usize = 4;

impl Gateway {
    /// Blocks of one lookup that are read at once.
    fn lookups_at_once(&self) -> usize {
        LESS * self.blocks_in_flight
    }

    pub(crate) fn run_series(
        &self,
        request: v1::SeriesRequest,
    ) -> Result<Frames<v1::SeriesFrame>, Status> {
        let matchers = read_matchers(&request.matchers)?;
        let scope = self.open(request.scope, &matchers)?;
        let (limit, told) = (at_most(request.limit), CoveredDigests::default());
        let mut batches =
            side_by_side(scope.readers, self.lookups_at_once(), move |reader, send| {
                let new = told.remember(reader.digests().map(|d| d.series));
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
        tokio::spawn(async move {
            loop {
                let batch = tokio::select! {
                    batch = batches.recv() => batch,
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
        });
        Ok(receive)
    }

    pub(crate) async fn run_estimate(
        &self,
        request: v1::EstimateRequest,
    ) -> Result<v1::EstimateResponse, Status> {
        let matchers = read_matchers(&request.matchers)?;
        let scope = self.open(request.scope, &matchers)?;
        let at_once = self.lookups_at_once();
        let mut all = side_by_side(scope.timed(), at_once, move |(reader, times), send| {
            let matchers = matchers.clone();
            async move { put(&send, reader.estimate(matchers, times).await.map_err(failed)?).await }
        });
        let mut sum = Estimate::default();
        while let Some(estimate) = all.recv().await {
            sum += estimate?;
        }
        let Estimate { series, samples, bytes } = sum;
        Ok(v1::EstimateResponse { header: Some(Default::default()), series, samples, bytes })
    }

    pub(crate) async fn run_label_names(
        &self,
        request: v1::LabelNamesRequest,
    ) -> Result<v1::LabelsResponse, Status> {
        let matchers = read_matchers(&request.matchers)?;
        let all = lists::page(&request.after, request.limit);
        self.strings(request.scope, None, matchers, all).await
    }

    pub(crate) async fn run_label_values(
        &self,
        request: v1::LabelValuesRequest,
    ) -> Result<v1::LabelsResponse, Status> {
        let mut matchers = read_matchers(&request.matchers)?;
        // Only series that have the label can add a value.
        if let Ok(present) = Matcher::new(varve_model::MatchOp::NotEqual, &request.name, "")
            && !matchers.is_empty()
        {
            matchers.push(present);
        }
        let all = lists::page(&request.after, request.limit);
        self.strings(request.scope, Some(request.name), matchers, all).await
    }

    /// One page of the values of a label, or of all names.
    async fn strings(
        &self,
        scope: Option<v1::Scope>,
        label: Option<String>,
        matchers: Vec<Matcher>,
        all: PageBuilder,
    ) -> Result<v1::LabelsResponse, Status> {
        let scope = self.open(scope, &matchers)?;
        let (page, told) = (all.clone(), Arc::new(CoveredDigests::default()));
        let pages = side_by_side(scope.readers, self.lookups_at_once(), move |reader, send| {
            let (label, matchers) = (label.clone(), matchers.clone());
            let (page, told) = (page.clone(), Arc::clone(&told));
            async move {
                let label = label.as_deref();
                let digests = reader.digests();
                let strings = digests.and_then(|d| d.strings(label));
                let selects = !matchers.is_empty();
                // Which strings a selector takes depends on the series.
                let whole = if selects { digests.map(|d| d.series) } else { strings };
                if told.knows(strings) || !told.remember(whole) {
                    return Ok(());
                }
                let vocabulary = read(&reader, label, Vec::new(), page.clone());
                if selects && told.covers(vocabulary).await? {
                    told.remember(strings);
                    return Ok(());
                }
                let found = read(&reader, label, matchers, page).await?;
                if selects {
                    told.add(&found);
                }
                put(&send, found).await
            }
        });
        merged(pages, all).await
    }

    pub(crate) async fn run_exemplars(
        &self,
        request: v1::ExemplarsRequest,
    ) -> Result<v1::ExemplarsResponse, Status> {
        let selectors: Vec<Vec<Matcher>> = request
            .selectors
            .iter()
            .map(|s| read_matchers(&s.matchers))
            .collect::<Result<_, _>>()?;
        let scope = self.open(request.scope, &[])?;
        let range = scope.range;
        let mut answers = stream::iter(scope.readers)
            .map(|r| {
                let selectors = selectors.clone();
                async move { r.exemplars(selectors, range).await }
            })
            .buffer_unordered(self.blocks_in_flight);
        let mut series = Vec::new();
        while let Some(found) = answers.try_next().await.map_err(from_block)? {
            series.extend(found.into_iter().map(|s| v1::SeriesExemplars {
                labels: convert::labels(&s.labels),
                exemplars: s.exemplars.iter().map(convert::exemplar).collect(),
            }));
        }
        Ok(v1::ExemplarsResponse { header: Some(Default::default()), series })
    }

    pub(crate) async fn run_metadata(
        &self,
        request: v1::MetadataRequest,
    ) -> Result<v1::MetadataResponse, Status> {
        let scope = self.open(request.scope, &[])?;
        let mut answers = stream::iter(scope.readers)
            .map(|r| async move { r.metadata().await })
            .buffer_unordered(self.blocks_in_flight);
        let mut all: BTreeMap<String, BTreeSet<varve_model::Metadata>> = BTreeMap::new();
        while let Some(found) = answers.try_next().await.map_err(from_block)? {
            for (metric, metadata) in found {
                if request.metric.is_empty() || request.metric == metric {
                    all.entry(metric).or_default().insert(metadata);
                }
            }
        }
        let metadata = all
            .iter()
            .take(at_most(request.limit))
            .flat_map(|(name, set)| set.iter().map(|m| convert::metadata(name, m)))
            .collect();
        Ok(v1::MetadataResponse { header: Some(Default::default()), metadata })
    }
}

pub(crate) fn failed(e: varve_block::BlockError) -> Stop {
    Stop::Failed(from_block(e))
}

/// What a block adds to a page of the values of a label, or of all names.
/// Without matchers that is its vocabulary.
async fn read(
    reader: &BlockReader,
    label: Option<&str>,
    matchers: Vec<Matcher>,
    mut page: PageBuilder,
) -> Result<Page, Stop> {
    let read = match label {
        None => reader.label_names(matchers, &mut page).await,
        Some(name) => reader.label_values(name, matchers, &mut page).await,
    };
    read.map_err(failed)?;
    Ok(page.into_page())
}

/// Makes one page of those of all blocks.
async fn merged(
    mut pages: Frames<Page>,
    mut all: PageBuilder,
) -> Result<v1::LabelsResponse, Status> {
    let mut last = Page::default();
    while let Some(page) = pages.recv().await {
        let page = page?;
        // Most blocks say what their neighbour says.
        if page != last {
            all.merge(&page);
            last = page;
        }
    }
    Ok(lists::page_response(0, all))
}
