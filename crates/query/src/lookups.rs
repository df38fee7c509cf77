//! Lookups of blocks, exemplars and metric metadata. Exemplars and metadata are requested from
//! every source and merged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::TryFutureExt;
use varve_block::BlockEntry;
use varve_model::{Error, Exemplar, Labels, Matcher, Metadata, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_wire::{convert, v1};

use crate::block_request::Purpose;
use crate::fan_out::{SourceCall, SourceResponse};
use crate::peer::Peer;
use crate::{Session, error};

/// Approximate memory size of a block entry.
const ENTRY_BYTES: usize = 2048;

fn released(header: Option<v1::SelectHeader>) -> u64 {
    header.map_or(0, |h| h.released_at)
}

impl Session {
    /// Returns all blocks in the session's catalog version, together with their memory reservation.
    pub async fn blocks(self: &Arc<Self>) -> Result<(Vec<BlockEntry>, Reservation), Error> {
        let budget: Arc<dyn MemoryBudget> = self.budget();
        let snapshot = self.pin().await?;
        let entries = usize::try_from(snapshot.block_count()).unwrap_or(usize::MAX);
        let reserved = Reservation::new(&budget, entries.saturating_mul(ENTRY_BYTES))?;
        let blocks = snapshot.all_blocks().await.map_err(error::catalog)?;
        self.note_quarantined(&blocks);
        Ok((blocks, reserved))
    }

    /// Returns the exemplars of the series that match any of the selectors. They are grouped by
    /// series, sorted by time and deduplicated.
    pub async fn exemplars(
        self: &Arc<Self>,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<(Labels, Vec<Exemplar>)>, Error> {
        let sets: Vec<v1::MatcherSet> =
            selectors.iter().map(|s| v1::MatcherSet { matchers: convert::matchers(s) }).collect();
        let call: SourceCall<Vec<v1::SeriesExemplars>> =
            Arc::new(move |Peer { mut client, call_timeout, .. }, scope| {
                let request = v1::ExemplarsRequest { scope: Some(scope), selectors: sets.clone() };
                Box::pin(async move {
                    let failed = |s| varve_wire::status::error("exemplars", &s);
                    let response = client.exemplars(request).map_err(failed);
                    let response = call_timeout.wait(response).await?.into_inner();
                    Ok(SourceResponse {
                        released_at: released(response.header),
                        value: response.series,
                    })
                })
            });
        let budget: Arc<dyn MemoryBudget> = self.budget();
        let mut reserved = Reservation::new(&budget, 0)?;
        let mut all: BTreeMap<Labels, Vec<Exemplar>> = BTreeMap::new();
        let parts = self.gather(range, &[], Purpose::Exemplars(selectors), call).await?;
        for series in parts.into_iter().flatten() {
            let into = all.entry(convert::read_labels(&series.labels)?).or_default();
            for e in &series.exemplars {
                reserved.grow(e.labels.len() + 64)?;
                into.push(convert::read_exemplar(e)?);
            }
        }
        for exemplars in all.values_mut() {
            exemplars.sort_by(|a, b| {
                (a.timestamp, &a.labels)
                    .cmp(&(b.timestamp, &b.labels))
                    .then(a.value.total_cmp(&b.value))
            });
            exemplars.dedup();
        }
        Ok(all.into_iter().collect())
    }

    /// Returns the distinct metadata (type, help and unit) of each metric family, or only of
    /// `metric`. Reads only one of the blocks that have identical metadata.
    pub async fn metadata(
        self: &Arc<Self>,
        metric: Option<&str>,
    ) -> Result<BTreeMap<String, BTreeSet<Metadata>>, Error> {
        let metric = metric.unwrap_or_default().to_owned();
        let call: SourceCall<Vec<v1::MetricMetadata>> =
            Arc::new(move |Peer { mut client, call_timeout, .. }, scope| {
                let (scope, metric) = (Some(scope), metric.clone());
                let request = v1::MetadataRequest { scope, metric, limit: 0 };
                Box::pin(async move {
                    let failed = |s| varve_wire::status::error("metadata", &s);
                    let response = client.metadata(request).map_err(failed);
                    let response = call_timeout.wait(response).await?.into_inner();
                    Ok(SourceResponse {
                        released_at: released(response.header),
                        value: response.metadata,
                    })
                })
            });
        let mut all: BTreeMap<String, BTreeSet<Metadata>> = BTreeMap::new();
        let parts = self.gather(TimeRange::ALL, &[], Purpose::Metadata, call).await?;
        for m in parts.into_iter().flatten() {
            let (name, metadata) = convert::read_metadata(m);
            all.entry(name).or_default().insert(metadata);
        }
        Ok(all)
    }
}
