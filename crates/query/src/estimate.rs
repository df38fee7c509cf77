//! Estimates the cost of a select by summing the index-based estimates of all sources.

use std::sync::Arc;

use futures::TryFutureExt;
use varve_model::rollup::{Resolution, Resolutions};
use varve_model::{Error, Matcher};
use varve_promql::source::{Estimate, Selection};
use varve_wire::{convert, v1};

use crate::Session;
use crate::fan_out::{SourceCall, SourceResponse};
use crate::peer::Peer;

impl Session {
    /// Estimates how much data a select would read. A series is counted once for each head and
    /// block that holds it.
    pub(crate) async fn estimate(
        self: &Arc<Self>,
        Selection { matchers, range, rollups, .. }: &Selection,
    ) -> Result<Estimate, Error> {
        let gathered =
            self.gather_with_rollups(*range, matchers, rollups, estimate_call(matchers)).await?;
        let add = |sum: Estimate, part: v1::EstimateResponse| Estimate {
            series: sum.series.saturating_add(part.series),
            samples: sum.samples.saturating_add(part.samples),
            bytes: sum.bytes.saturating_add(part.bytes),
            requests: sum.requests + 1,
            ..sum
        };
        let mut resolutions = gathered.blocks.resolutions();
        let heads = &gathered.parts[..gathered.heads];
        let is_recent = heads.iter().any(|part| part.samples > 0);
        if is_recent || resolutions == Resolutions::default() {
            resolutions = resolutions.union(Resolution::Raw.into());
        }
        let nothing = Estimate { resolutions, ..Estimate::default() };
        Ok(gathered.parts.into_iter().fold(nothing, add))
    }
}

/// Returns the call that requests a source's estimate for the matching series.
pub(crate) fn estimate_call(matchers: &[Matcher]) -> SourceCall<v1::EstimateResponse> {
    let wire_matchers = convert::matchers(matchers);

    Arc::new(move |Peer { mut client, call_timeout, .. }, scope| {
        let request = v1::EstimateRequest { scope: Some(scope), matchers: wire_matchers.clone() };
        Box::pin(async move {
            let failed = |s| varve_wire::status::error("estimate", &s);
            let response = client.estimate(request).map_err(failed);
            let value = call_timeout.wait(response).await?.into_inner();
            let released_at = value.header.as_ref().map_or(0, |h| h.released_at);
            Ok(SourceResponse { released_at, value })
        })
    })
}
