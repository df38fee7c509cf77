//! Storage usage of series in a time range, grouped by the values of one label.
//!
//! Every source returns the hashes of its series, so that a series is counted once even if several
//! blocks hold it. Sample and byte counts are summed, because each sample is either in a block or
//! in a head. There is one exception. If a head drops shipped samples during the read, the blocks
//! are read again at a newer catalog version. Samples that another head has already returned may
//! then be counted twice.

use std::collections::HashMap;
use std::sync::Arc;

use futures::TryFutureExt;
use parking_lot::Mutex;
use varve_block::Estimate;
use varve_model::{Error, LabelHashSet, Matcher, TimeRange};
use varve_promql::source::{MemoryBudget, OverBudget, Reservation};
use varve_wire::{convert, v1};

use crate::Session;
use crate::fan_out::{SourceCall, SourceResponse};
use crate::peer::Peer;

/// Memory overhead of an entry, in addition to its label value.
const BYTES_PER_ENTRY: usize = 96;

/// Storage usage by label value. Series without the label are listed under the empty value.
pub struct Usage {
    /// The approximate numbers of series, samples and bytes for each label value.
    pub by_value: HashMap<String, Estimate>,
    _charge: Reservation,
}

impl Usage {
    fn new(budget: &Arc<dyn MemoryBudget>) -> Result<Self, OverBudget> {
        Ok(Self { by_value: HashMap::new(), _charge: Reservation::new(budget, 0)? })
    }

    fn add(&mut self, value: String, more: Estimate) -> Result<(), OverBudget> {
        if let Some(known) = self.by_value.get_mut(&value) {
            *known += more;
            return Ok(());
        }
        self._charge.grow(value.len() + BYTES_PER_ENTRY)?;
        self.by_value.insert(value, more);
        Ok(())
    }
}

/// The hashes of the series that any source has returned.
struct SeenSeries {
    seen: LabelHashSet,
    charge: Reservation,
}

impl SeenSeries {
    /// Adds the hashes and returns how many of them are new.
    fn add(&mut self, hashes: &[u64]) -> Result<u64, OverBudget> {
        let before = self.seen.len();
        for hash in hashes {
            if self.seen.insert(&hash.to_le_bytes()) {
                self.charge.grow(LabelHashSet::BYTES_PER_ENTRY)?;
            }
        }
        Ok((self.seen.len() - before) as u64)
    }
}

impl Session {
    /// Returns the storage usage of the matching series that have samples in `range`, grouped by
    /// the values of label `by`.
    ///
    /// # Errors
    /// Fails if a source fails or the series do not fit in the memory budget.
    pub async fn usage(
        self: &Arc<Self>,
        matchers: &[Matcher],
        range: TimeRange,
        by: &str,
    ) -> Result<Usage, Error> {
        let budget: Arc<dyn MemoryBudget> = self.budget();
        let series =
            SeenSeries { seen: LabelHashSet::default(), charge: Reservation::new(&budget, 0)? };
        // Series are counted in shared state, when a source first returns them. Reading the blocks
        // again therefore does not count them twice.
        let counted = Arc::new(Mutex::new((series, Usage::new(&budget)?)));
        let call = usage_call(matchers, by, &budget, &counted);
        let parts = self.gather(range, matchers, call).await?;
        let mut all = Usage::new(&budget)?;
        std::mem::swap(&mut all, &mut counted.lock().1);
        for part in parts {
            for (value, estimate) in part.by_value {
                all.add(value, estimate)?;
            }
        }
        Ok(all)
    }
}

/// Returns the call that requests sample and byte counts. It adds the series counts to `counted`.
fn usage_call(
    matchers: &[Matcher],
    by: &str,
    budget: &Arc<dyn MemoryBudget>,
    counted: &Arc<Mutex<(SeenSeries, Usage)>>,
) -> SourceCall<Usage> {
    let (matchers, by) = (convert::matchers(matchers), by.to_owned());
    let (budget, counted) = (Arc::clone(budget), Arc::clone(counted));
    Arc::new(move |Peer { mut client, call_timeout, .. }, scope| {
        let (scope, matchers, by) = (Some(scope), matchers.clone(), by.clone());
        let request = v1::UsageRequest { scope, matchers, by };
        let (budget, counted) = (Arc::clone(&budget), Arc::clone(&counted));
        Box::pin(async move {
            let failed = |s| varve_wire::status::error("usage", &s);
            let response = call_timeout.wait(client.usage(request).map_err(failed)).await?;
            let (mut frames, mut released_at) = (response.into_inner(), 0);
            let mut found = Usage::new(&budget)?;
            while let Some(frame) = call_timeout.wait(frames.message().map_err(failed)).await? {
                released_at = released_at.max(frame.header.map_or(0, |h| h.released_at));
                let size =
                    |v: &v1::ValueUsage| BYTES_PER_ENTRY + v.value.len() + 8 * v.series.len();
                let _held = Reservation::new(&budget, frame.values.iter().map(size).sum())?;
                for v1::ValueUsage { value, series, samples, bytes } in frame.values {
                    let (known, by_value) = &mut *counted.lock();
                    let series = known.add(&series)?;
                    by_value.add(value.clone(), Estimate { series, ..Estimate::default() })?;
                    found.add(value, Estimate { series: 0, samples, bytes })?;
                }
            }
            Ok(SourceResponse { released_at, value: found })
        })
    })
}
