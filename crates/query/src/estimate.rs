//! The estimated cost of a select: every source answers from its indexes, and
//! the answers are added up.

use std::sync::Arc;

use futures::TryFutureExt;
use varve_model::rollup::{Resolution, Resolutions};
use varve_model::{Error, Matcher};
use varve_promql::source::{Estimate, Selection};
use varve_wire::{convert, v1};

use crate::Session;
use crate::fan_out::{Ask, Part};
use crate::peer::Peer;

impl Session {
    /// What a select of the series that match would read. A series counts once
    /// for each head and block that has it.
    pub(crate) async fn estimate(
        self: &Arc<Self>,
        Selection { matchers, range, rollups, .. }: &Selection,
    ) -> Result<Estimate, Error> {
        let gathered = self.gather_rolled(*range, matchers, rollups, ask(matchers)).await?;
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
            resolutions = resolutions.and(Resolution::Raw.into());
        }
        let nothing = Estimate { resolutions, ..Estimate::default() };
        Ok(gathered.parts.into_iter().fold(nothing, add))
    }
}

/// Asks a source what it has of the series that match.
pub(crate) fn ask(matchers: &[Matcher]) -> Ask<v1::EstimateResponse> {
    let asked = convert::matchers(matchers);

    Arc::new(move |Peer { mut client, patience, .. }, scope| {
        let request = v1::EstimateRequest { scope: Some(scope), matchers: asked.clone() };
        Box::pin(async move {
            let failed = |s| varve_wire::status::error("estimate", &s);
            let answer = client.estimate(request).map_err(failed);
            let value = patience.wait(answer).await?.into_inner();
            let released_at = value.header.as_ref().map_or(0, |h| h.released_at);
            Ok(Part { released_at, value })
        })
    })
}
