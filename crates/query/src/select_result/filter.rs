//! Restricts a result to the series of one selector, without copying samples.

use std::slice;
use std::sync::Arc;

use varve_model::{Error, ErrorKind, LabelTable, Matcher};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_runtime::Interrupt;

use super::SelectResult;

impl SelectResult {
    /// Returns the series that match all `matchers`. Each distinct label value is matched once. A slow
    /// pattern blocks the thread, so call this only on the thread of a query.
    ///
    /// # Errors
    /// Fails if the budget is exceeded, or soon after the query has ended.
    pub(crate) fn filtered(
        &self,
        matchers: &[&Matcher],
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<Self, Error> {
        let _costs_charge = Reservation::new(budget, size_of_val(&*self.costs))?;
        let (ranked, mut costs) = (&self.labels.ranked, self.costs.clone());
        let (table, interrupt) = (ranked.table(), Interrupt::current());
        for matcher in matchers {
            let accepts = |value: &str| {
                Matcher::try_all(slice::from_ref(*matcher), |_| value, |_| interrupt.check())
                    .map_err(|error| Error::new(ErrorKind::Canceled, error.to_string()))
            };
            let accepts_pair = |id: u32| {
                let (_, value) = LabelTable::split_pair(table.pairs().get(id as usize));
                accepts(&String::from_utf8_lossy(value))
            };
            let (ids, accepts_absent) = (ranked.pair_ids(matcher.name()), accepts("")?);
            let accepted: Vec<bool> = ids.clone().map(accepts_pair).collect::<Result<_, _>>()?;
            for (set, cost) in table.sets().iter().zip(&mut costs).filter(|(_, cost)| **cost > 0) {
                let id = set.iter().find(|id| ids.contains(id));
                if !id.map_or(accepts_absent, |id| accepted[(id - ids.start) as usize]) {
                    *cost = 0;
                }
            }
        }
        let (labels, raw) = (self.labels.clone(), Arc::clone(&self.raw));
        Ok(Self { labels, raw, rollups: self.rollups.clone(), costs, _costs_charge })
    }
}
