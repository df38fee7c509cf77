//! The main loop of a backfill, over stages, days and rules.

use std::collections::BTreeMap;

use varve_model::{DAY_MS, Error, TenantId, TimeRange};
use varve_service::WriteLimits;

use super::buffer::Buffer;
use super::evaluator::Evaluator;
use super::report::Report;

use super::stages::Stage;
use crate::Ruler;
use crate::for_each::LabelKey;
use crate::rules::{ForEachValue, GroupKey};

/// The evaluators of a stage, by the index of their rule and their `for_each` value.
type Evaluators = BTreeMap<(usize, Option<ForEachValue>), Evaluator>;

/// A running backfill.
pub(super) struct Run<'a> {
    pub(super) ruler: &'a Ruler,
    pub(super) tenant: &'a TenantId,
    /// The range of the slots to evaluate.
    pub(super) range: TimeRange,
    pub(super) limits: Box<dyn WriteLimits>,
    pub(super) report: Report<'a>,
}

impl Run<'_> {
    /// Evaluates all stages. On return, the results are durable and visible to all queriers.
    pub(super) async fn evaluate(&mut self, stages: &[Stage]) -> Result<(), Error> {
        let rule_count = stages.iter().map(Vec::len).sum::<usize>() as f64;
        let mut completed = 0.0;
        for stage in stages {
            let ranges = stage.iter().map(|rule| rule.sample_range(self.range));
            let Some(range) = ranges.reduce(TimeRange::hull) else { continue };
            let (mut evaluators, mut start) = (Evaluators::new(), range.start);
            while start < range.end {
                let end = TimeRange::aligned(start + 1, DAY_MS).end.min(range.end);
                let (day, days) = (TimeRange::new(start, end), (range.end - range.start) as f64);
                let share = stage.len() as f64 / rule_count * (end - start) as f64 / days;
                evaluators = self.evaluators(stage, day, evaluators).await?;
                self.evaluate_day(&mut evaluators, day, (completed, share)).await?;
                (completed, start) = (completed + share, end);
            }
            // Wait until no querier uses a cached catalog version that lacks the results.
            tokio::time::sleep(self.ruler.deps.backfiller.catalog.config().max_staleness.0).await;
        }
        Ok(())
    }

    /// Returns the evaluators for `day`, which continue with the state of the `previous` day.
    async fn evaluators(
        &self,
        stage: &Stage,
        day: TimeRange,
        mut previous: Evaluators,
    ) -> Result<Evaluators, Error> {
        let mut values = BTreeMap::from([(None, vec![None])]);
        let mut evaluators = Evaluators::new();
        for (index, rule) in stage.iter().enumerate() {
            let for_each = rule.for_each.clone().map(|label| LabelKey {
                tenant: self.tenant.clone(),
                sources: rule.group.sources.clone(),
                label,
            });
            if let Some(key) = for_each.as_ref().filter(|_| !values.contains_key(&for_each)) {
                let each = |value| Some(ForEachValue { label: key.label.clone(), value });
                let allows_partial = stage
                    .iter()
                    .all(|one| one.for_each.is_none() || one.group.scope().allows_partial());
                let active = self.label_values(key, day, allows_partial).await?;
                values.insert(for_each.clone(), active.into_iter().map(each).collect());
            }
            for each in &values[&for_each] {
                let key = (index, each.clone());
                let evaluator = match previous.remove(&key) {
                    Some(evaluator) => evaluator,
                    None => {
                        let group_key = GroupKey { each: each.clone(), ..rule.group.key.clone() };
                        let group = self.ruler.shared.compile(group_key, &rule.group.config);
                        let group = group.map_err(Error::invalid)?;
                        let start = self.range.start.max(day.start + group.offset);
                        let slots = TimeRange::new(start, self.range.end);
                        Evaluator::new(&self.ruler.shared, group, slots, &*self.limits).await?
                    }
                };
                evaluators.insert(key, evaluator);
            }
        }
        Ok(evaluators)
    }

    /// Evaluates and stores the results that have timestamps in `day`. The day is the fraction
    /// `share` of the backfill, and follows the fraction `completed`.
    async fn evaluate_day(
        &mut self,
        evaluators: &mut Evaluators,
        day: TimeRange,
        (completed, share): (f64, f64),
    ) -> Result<(), Error> {
        let (ruler, count) = (self.ruler, evaluators.len());
        let mut pending = evaluators.values_mut().enumerate().peekable();
        while pending.peek().is_some() {
            let _turn = ruler.deps.backfiller.turn.lock().await;
            let mut buffer = Buffer::default();
            while let Some((finished, evaluator)) = pending.peek_mut().filter(|_| !buffer.is_full())
            {
                self.report.publish(completed + share * *finished as f64 / count as f64);
                if !evaluator.advance(&ruler.shared, day.end, &mut buffer, &mut self.report).await?
                {
                    pending.next();
                }
            }
            self.store(buffer).await?;
        }
        self.report.publish(completed + share);
        Ok(())
    }
}
