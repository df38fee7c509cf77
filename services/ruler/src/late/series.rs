//! Reads from storage which of a rule's series lack a sample, and whether others are on time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::slice;
use std::time::Duration;

use futures::StreamExt;
use tokio::time::timeout;
use varve_model::{
    Error, Labels, MatchOp, Matcher, Series, TenantId, TimeRange, is_stale, literal_pattern, promql,
};

use varve_service::{Caller, SenderProgress, TENANT_LABEL};

use super::writer::{LateInput, LateWriter, WriterKind, has_labels_of};
use crate::for_each::CLUSTER_LABEL;
use crate::rules::{Selector, Strategy};
use crate::storage::{Scope, SourceReader};

/// Timeout for counting remote series. The other rules of the batch wait meanwhile.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(2);

/// The series of a rule that are not late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtherSeries {
    /// The rule selects no live series at all.
    NoSeries,
    /// All live series belong to late writers.
    NoneOnTime,
    SomeOnTime,
}

/// Returns the timestamps of a series in order, each with whether its sample is a stale marker.
fn timestamps(series: &Series) -> Vec<(i64, bool)> {
    let (floats, histograms) = (&series.floats, &series.histograms);
    let floats = floats.times.iter().zip(&floats.values).map(|(t, v)| (*t, is_stale(*v)));
    let histograms =
        histograms.times.iter().zip(&histograms.values).map(|(t, h)| (*t, h.is_stale()));
    let mut all: Vec<_> = floats.chain(histograms).collect();
    all.sort_unstable();
    all
}

fn last_time(samples: &[(i64, bool)]) -> i64 {
    samples.last().map_or(0, |(timestamp, _)| *timestamp)
}

/// Returns the first gap from `start_ms` that later samples follow. A replica leaves such a
/// gap if it restarts during an outage, because Prometheus then discards its backlog.
///
/// The interval of the series is its longest earlier distance, because timestamps can be irregular.
fn first_gap(samples: &[(i64, bool)], start_ms: i64) -> Option<Range<i64>> {
    let mut interval_ms = 0;
    for &[(last, _), (next, _)] in samples.array_windows().filter(|[(_, is_marker), _]| !is_marker)
    {
        if interval_ms > 0 && (last + interval_ms).max(start_ms) + interval_ms / 2 < next {
            return Some(start_ms.max(last + 1)..next);
        }
        interval_ms = interval_ms.max(next - last);
    }
    None
}

impl LateInput<'_> {
    /// Returns the first timestamp that a series of `writer` lacks, if a selector needs that sample.
    /// The selector reads `range_ms` up to `end`.
    fn first_missing(
        &self,
        writer: &LateWriter,
        (labels, samples): (&Labels, &[(i64, bool)]),
        (end, range_ms): (i64, i64),
    ) -> Option<i64> {
        let due = match &writer.kind {
            WriterKind::Sender(sender) => {
                // A lost shard has not left the later gaps in the series of other shards. A gap that
                // has just ended may show a return that the progress does not reflect yet.
                let recent_ms = self.now - self.shared.down_after / 5;
                let is_own =
                    |gap: &Range<i64>| gap.start <= sender.reached_ms || gap.end > recent_ms;
                let gap = first_gap(samples, writer.missing_ms).filter(is_own);
                // A remote rule that waits for the sender has written regularly, and has stopped with it.
                let may_continue = has_labels_of(sender, labels)
                    || (samples.len() > 1
                        && last_time(samples) <= sender.reached_ms + sender.interval_ms);
                gap.map(|gap| gap.start)
                    .or_else(|| self.missing_end(samples, sender).filter(|_| may_continue))?
            }
            WriterKind::Rule(group, backlog) => {
                let slot = |timestamp: i64| timestamp + group.offset;
                let own = samples.iter().filter(|(timestamp, _)| group.has_timestamp(*timestamp));
                let following = own.clone().skip(1).map(|(t, _)| *t).chain([i64::MAX]);
                own.zip(following).filter(|((_, is_marker), _)| !is_marker).find_map(
                    |(at, next)| {
                        let due = (group.schedule.after(slot(at.0)) - group.offset)
                            .max(writer.missing_ms);
                        let is_needed = due < next && next > end - range_ms;
                        (is_needed && backlog.contains(slot(due))).then_some(due)
                    },
                )?
            }
        };
        (due <= end).then_some(due)
    }

    /// Returns the timestamp from which `sender` has yet to continue a series that has not ended.
    fn missing_end(&self, samples: &[(i64, bool)], sender: &SenderProgress) -> Option<i64> {
        let due = match samples {
            [.., (previous, false), (last, false)] => last + (last - previous),
            [.., (last, false)] if sender.interval_ms > 0 => last + sender.interval_ms,
            _ => return None,
        };
        // A series that stopped long before the others has ended without a marker.
        (due >= sender.missing_ms - self.shared.down_after).then_some(due.max(sender.missing_ms))
    }

    /// Returns the period in which the samples show whether a series of `writer` is late.
    fn evidence(&self, writer: &LateWriter) -> TimeRange {
        let before_ms = match &writer.kind {
            WriterKind::Sender(sender) => self.shared.down_after + 2 * sender.interval_ms,
            WriterKind::Rule(group, _) => self.lookback_ms().max(2 * group.interval),
        };
        // The start of a long backlog is not evaluated. All series count as late there, unless some
        // have returned without it.
        let is_far_behind =
            writer.missing_ms < self.oldest_timestamp() && !writer.is_partial_sender();
        let end = if is_far_behind { writer.missing_ms } else { i64::MAX };
        TimeRange::new(writer.missing_ms.saturating_sub(before_ms), end)
    }

    fn lookback_ms(&self) -> i64 {
        self.shared.storage.querier.engine_options().lookback_ms
    }

    /// Returns for each of `writers` that has late series the first evaluation timestamp that lacks a
    /// sample, by position in `writers`.
    pub(super) async fn late_series(
        &self,
        selectors: &[Selector],
        writers: &[&LateWriter],
        timestamp: i64,
    ) -> Result<BTreeMap<usize, i64>, Error> {
        let mut late = BTreeMap::new();
        for (selector, tenant) in self.reads(selectors) {
            let Some(offset_ms) = selector.offset_ms else { continue };
            let end = timestamp.saturating_sub(offset_ms);
            let mut candidates: Vec<_> = writers.iter().enumerate().collect();
            candidates.retain(|(_, w)| {
                w.tenant == *tenant && w.missing_ms <= end && Self::may_feed(w, selector)
            });
            let periods = candidates.iter().map(|(_, writer)| self.evidence(writer));
            let Some(range) = periods.reduce(TimeRange::hull) else { continue };
            let mut common = candidates[0].1.matchers();
            for (_, writer) in &candidates[1..] {
                let own = writer.matchers();
                common.retain(|matcher| own.contains(matcher));
            }
            common.extend(
                self.members(candidates.iter().map(|(_, writer)| **writer), MatchOp::Regex),
            );
            let visit = |series: &Series| {
                let samples = timestamps(series);
                for (position, writer) in &candidates {
                    if writer.may_write(&series.labels, last_time(&samples), &self.graph)
                        && let Some(due) = self.first_missing(
                            writer,
                            (&series.labels, &samples),
                            (end, selector.range_ms),
                        )
                    {
                        let first = late.entry(*position).or_insert(i64::MAX);
                        *first = (due + offset_ms).min(*first);
                    }
                }
                false
            };
            self.find_series(tenant, (selector, common), range, visit).await?;
        }
        Ok(late)
    }

    /// Returns whether the selectors match series that are on time at `timestamp`. Their offsets are
    /// ignored, because the old samples of a late series do not make the series on time.
    pub(super) async fn other_series(
        &self,
        selectors: &[Selector],
        timestamp: i64,
    ) -> Result<OtherSeries, Error> {
        let mut found = OtherSeries::NoSeries;
        for (selector, tenant) in self.reads(selectors) {
            let writers: Vec<_> = (self.writers.iter())
                .filter(|w| {
                    w.tenant == *tenant && w.missing_ms <= timestamp && Self::may_feed(w, selector)
                })
                .collect();
            let window_ms = selector.range_ms.min(self.shared.max_wait).max(self.lookback_ms());
            let since_ms = timestamp - window_ms;
            let is_on_time = |series: &Series| {
                let samples = timestamps(series);
                let is_late = |writer: &&LateWriter| match &writer.kind {
                    WriterKind::Sender(at) if !at.is_partial && !at.is_overdue => false,
                    // The series may also have ended long before the writer fell behind.
                    WriterKind::Sender(at)
                        if (at.is_overdue && at.interval_ms > 0)
                            && has_labels_of(at, &series.labels)
                            && (!at.is_partial
                                || samples.last() < Some(&(at.missing_ms, false))) =>
                    {
                        true
                    }
                    _ => self
                        .first_missing(
                            writer,
                            (&series.labels, &samples),
                            (timestamp, selector.range_ms),
                        )
                        .is_some(),
                };
                let is_live =
                    samples.last().is_some_and(|(t, is_marker)| *t >= since_ms && !is_marker);
                found = if is_live { OtherSeries::NoneOnTime } else { found };
                let mut own = writers
                    .iter()
                    .filter(|w| w.may_write(&series.labels, last_time(&samples), &self.graph));
                is_live && !own.any(is_late)
            };
            // A gap can begin before the window.
            let gaps = writers.iter().filter(|writer| {
                writer.is_partial_sender() && writer.missing_ms >= self.oldest_timestamp()
            });
            let start = gaps.map(|writer| self.evidence(writer).start).fold(since_ms, i64::min);
            let range = TimeRange::new(start, i64::MAX);
            // A count cannot tell whether a series is a native histogram.
            let members = self
                .members(writers.iter().copied(), MatchOp::Regex)
                .filter(|_| !selector.is_converted);
            if (members.is_some()
                && self
                    .has_unrelated_series(tenant, selector, &writers, (timestamp, window_ms))
                    .await?)
                || self
                    .find_series(tenant, (selector, Vec::from_iter(members)), range, is_on_time)
                    .await?
            {
                return Ok(OtherSeries::SomeOnTime);
            }
        }
        Ok(found)
    }

    /// Returns each selector with each tenant that it reads.
    fn reads<'s>(&'s self, selectors: &'s [Selector]) -> Vec<(&'s Selector, &'s TenantId)> {
        let sources = |selector| self.group.sources.iter().map(move |tenant| (selector, tenant));
        let all = selectors.iter().flat_map(sources);
        all.filter(|(selector, tenant)| selector.allows(TENANT_LABEL, tenant.as_str())).collect()
    }

    /// Returns a matcher for the federation label of the local cluster and of the clusters of `writers`.
    /// Returns `None` without that label, or if a writer is a rule, whose results can have any value.
    fn members<'w>(
        &self,
        writers: impl Iterator<Item = &'w LateWriter>,
        op: MatchOp,
    ) -> Option<Matcher> {
        let (name, local) = self.shared.federation_label.as_ref()?;
        let mut values = BTreeSet::from([local.as_str()]);
        for writer in writers {
            let WriterKind::Sender(sender) = &writer.kind else { return None };
            values.extend(sender.location.label.iter().map(|(_, value)| value.as_str()));
        }
        Matcher::new(op, name, &literal_pattern(values)).ok()
    }

    /// Reads the series that match the selector and further matchers, until `is_found` returns
    /// `true`. Returns whether a series was found.
    async fn find_series(
        &self,
        tenant: &TenantId,
        (selector, further): (&Selector, Vec<Matcher>),
        range: TimeRange,
        mut is_found: impl FnMut(&Series) -> bool,
    ) -> Result<bool, Error> {
        let matchers = of_one_tenant(selector).cloned().chain(further).collect();
        let caller = Caller { is_rule: true, is_builtin: true, ..Caller::default() };
        let SourceReader { querier, tenant } =
            self.shared.storage.reader(&self.group.key.tenant, slice::from_ref(tenant), caller)?;
        let mut batches = querier.read_federated(tenant, matchers, range).await?.batches;
        while let Some(batch) = batches.next().await {
            let is_selected =
                |s: &&Series| !selector.is_converted || !s.histograms.times.is_empty();
            if batch?.series.iter().filter(is_selected).any(&mut is_found) {
                return Ok(true);
            }
            tokio::task::yield_now().await;
        }
        Ok(false)
    }

    /// Returns whether federated clusters have series for the selector that cannot belong to `writers`,
    /// or respond slowly. The clusters only count these series, which are usually the majority.
    async fn has_unrelated_series(
        &self,
        tenant: &TenantId,
        selector: &Selector,
        writers: &[&LateWriter],
        (at, window_ms): (i64, i64),
    ) -> Result<bool, Error> {
        let other_members = self.members(writers.iter().copied(), MatchOp::NotRegex);
        let late_clusters = writers.iter().filter_map(|writer| match &writer.kind {
            WriterKind::Sender(sender) => Some(sender.cluster.as_str()),
            WriterKind::Rule(..) => None,
        });
        let other_clusters = Matcher::new(
            MatchOp::NotRegex,
            CLUSTER_LABEL,
            &literal_pattern(late_clusters.chain([""])),
        );
        let count = |further: Matcher| {
            let series = promql::selector(of_one_tenant(selector).chain([&further]));
            match window_ms > self.lookback_ms() {
                true => format!("count(last_over_time({series}[{window_ms}ms]))"),
                false => format!("count({series})"),
            }
        };
        let expr =
            Vec::from_iter(other_members.into_iter().chain(other_clusters).map(count)).join(" or ");
        let sources = slice::from_ref(tenant);
        let scope = Scope { sources, strategy: Strategy::Warn, ..self.group.scope() };
        let result = timeout(REMOTE_TIMEOUT, self.shared.storage.query(scope, &expr, at)).await;
        result.map_or(Ok(true), |result| Ok(!result?.samples.is_empty()))
    }
}

/// Returns the matchers for a read of one tenant, whose series have no tenant label.
fn of_one_tenant(selector: &Selector) -> impl Iterator<Item = &Matcher> {
    selector.matchers.iter().filter(|matcher| matcher.name() != TENANT_LABEL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_is_relative_to_the_interval_of_its_series() {
        // A negative timestamp represents a stale marker.
        let cases: [(&[i64], _); 7] = [
            (&[40, 70, 100, 400, 430], Some(110..400)),
            (&[70, 100, 130, 190], Some(131..190)),
            (&[40, 70, -100, 400], None),
            (&[0, 120, 240, 360], None),
            (&[0, 45, 60, 105, 120, 165], None),
            (&[100, 400], None),
            (&[0, 10, 20, 100, 110], None),
        ];
        for (times, expected) in cases {
            let samples: Vec<_> = times.iter().map(|time| (time.abs(), *time < 0)).collect();
            assert_eq!(first_gap(&samples, 110), expected, "{times:?}");
        }
    }
}
