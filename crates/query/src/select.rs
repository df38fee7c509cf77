//! Selects: every source is asked for series with coded chunks, and for windows of
//! rollups where these may answer.

use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::rollup::Needs;
use varve_model::{Error, Matcher, Renaming, TimeRange};
use varve_promql::source::{MemoryBudget, Reads, Reservation, Rollups, Selection, SeriesBatch};
use varve_store_rpc::in_process::SelectPart;
use varve_wire::{convert, v1};

use crate::fan_out::{Ask, Gathered, Part};
use crate::late::LateSeries;
use crate::select_result::{Answers, Extent, Order, SelectResult};
use crate::{Session, error};

/// How often a select is made anew because blocks were collected meanwhile.
const ATTEMPTS: usize = 3;

/// Who pays for a select, and where it is counted.
#[derive(Clone)]
struct Account {
    budget: Arc<dyn MemoryBudget>,
    reads: Arc<Reads>,
}

impl Session {
    /// Streams the series that fit any of the selectors, sorted by labels, one
    /// a batch: their raw samples, and where these have expired those that rollups
    /// keep. What `renamed` makes of their labels is what they are called and sorted by.
    ///
    /// # Errors
    /// When a source does not answer.
    pub async fn sorted(
        self: &Arc<Self>,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        renamed: Option<Renaming>,
    ) -> Result<BoxStream<'static, SeriesBatch>, Error> {
        let account = Account { budget: self.budget(), reads: Arc::default() };
        let needs = Needs { samples: true, ..Needs::default() };
        let mut all = Answers::default();
        for matchers in selectors {
            let rollups = Rollups { needs, ..Rollups::default() };
            let selection = Selection::new(matchers.clone().into(), range, rollups);
            // A series that several of them take comes several times, and is
            // one when it has been put together.
            all.merge(self.answers(&selection, &account).await?)?;
        }
        let order = renamed.map_or(Order::Labels, Order::Renamed);
        let result = SelectResult::new(all, range, Extent::Range, order, &account.budget).await?;
        Ok(stream::iter(Arc::new(result).batches(range, 1, account.budget)).boxed())
    }

    /// Reads the series that match, still coded.
    pub(crate) async fn coded(
        self: &Arc<Self>,
        selection: &Selection,
        order: Order,
        budget: &Arc<dyn MemoryBudget>,
        reads: &Arc<Reads>,
    ) -> Result<SelectResult, Error> {
        let account = Account { budget: Arc::clone(budget), reads: Arc::clone(reads) };
        let answers = self.answers(selection, &account).await?;
        SelectResult::new(answers, selection.range, Extent::Windows, order, budget).await
    }

    /// The answers of all sources, with the memory reserved for them.
    async fn answers(
        self: &Arc<Self>,
        selection: &Selection,
        account: &Account,
    ) -> Result<Answers, Error> {
        let Selection { matchers, range, rollups, .. } = selection;
        let range = with_start(*range);
        let mut attempt = 1;
        let answers = loop {
            let ask = select(selection, &[], account);
            let Gathered { parts, blocks, .. } =
                self.gather_rolled(range, matchers, rollups, ask).await?;
            let mut answers = Answers::new(parts, blocks.resolutions.clone());
            if blocks.resolutions.is_raw() {
                break answers;
            }
            let late = LateSeries::find(answers.raw(), &blocks.resolutions);
            if late.is_empty() {
                break answers;
            }
            let ask = select(selection, late.hashes(), account);
            match self.ask_planned(blocks.replaced(&late.times), &ask).await {
                Ok(read) => {
                    answers.add_late(read.parts.into_iter().map(|part| part.value), late);
                    break answers;
                }
                Err(e) if error::is_gone(&e) && attempt < ATTEMPTS => attempt += 1,
                Err(e) => return Err(e),
            }
            self.pin_anew(self.coverage().catalog_version + 1).await?;
        };
        let metrics = &self.reader.metrics;
        metrics.series.inc_by(answers.series());
        metrics.chunk_bytes.inc_by(answers.value_bytes());
        Ok(answers)
    }
}

/// What is read for a range. A sample right at its excluded beginning tells whether the
/// histogram after it was reset, also where a block ends between the two.
pub(crate) fn with_start(range: TimeRange) -> TimeRange {
    TimeRange::new(range.start.saturating_sub(1), range.end)
}

/// Asks for series with their samples and rollups; of all where there are no
/// hashes.
fn select(
    selection: &Selection,
    hashes: &[u64],
    account: &Account,
) -> Ask<(Vec<SelectPart>, Reservation)> {
    let (matchers, hashes) = (convert::matchers(&selection.matchers), hashes.to_vec());
    let (newest_only, account) = (selection.newest_only, account.clone());
    Arc::new(move |peer, scope| {
        let request = v1::SelectRequest {
            scope: Some(scope),
            matchers: matchers.clone(),
            hashes: hashes.clone(),
            newest_only,
        };
        let Account { budget, reads } = account.clone();
        Box::pin(async move {
            reads.request();
            let patience = peer.patience;
            let mut parts = patience.wait(peer.select(request)).await?;
            let mut reserved = Reservation::new(&budget, 0)?;
            let (mut all, mut released_at) = (Vec::new(), 0);
            while let Some(part) = patience.wait(parts.try_next()).await? {
                // Parts may come faster than they are read.
                tokio::task::yield_now().await;
                released_at = part.released_at.max(released_at);
                let bytes = part.memory();
                reads.came(bytes);
                reserved.grow(bytes)?;
                all.push(part);
            }
            Ok(Part { released_at, value: (all, reserved) })
        })
    })
}
