//! Selects the newest slot for which a rule can be evaluated, and limits its wait for later slots.

use std::cell::LazyCell;
use std::iter::repeat;

use varve_model::TenantId;
use varve_service::SenderProgress;

use super::series::OtherSeries;
use super::writer::{LateInput, LateWriter, WriterKind, rule_id};
use crate::rules::Selector;

/// The kind of input that a rule waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The samples of a sender.
    Cluster,
    /// The backlog of a sender after an outage of Varve.
    Outage,
    /// The output of another rule.
    Group,
}

/// The reason why an evaluation that is due has to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) cause: Cause,
    /// The missing input, described for an operator.
    pub(crate) input: String,
    /// The time at which the wait ends without the input.
    deadline_ms: i64,
    /// The timestamp that the writer must pass before the rule can advance.
    timestamp: i64,
    /// The ID of the late writer, and whether the writer lacked its newest samples.
    writer: (u64, bool),
    /// The time until which all readers of the waiting rule wait too, or 0.
    pub(crate) recovery_until_ms: i64,
    /// The IDs of the rules through which the rule waits, which reveal a cycle.
    pub(crate) chain: Vec<u64>,
}

/// The outcome of checking the input of one rule.
#[derive(Debug)]
pub(crate) struct Decision {
    /// The newest slot that can be evaluated, if any.
    pub(crate) slot: Option<i64>,
    /// The reason why later slots cannot be evaluated.
    pub(crate) wait: Option<Wait>,
    pub(crate) input: Completeness,
}

/// The state of a rule's input at the slot that is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Completeness {
    /// The rule follows late input, and no series is late at the slot.
    Complete,
    /// The samples of any overdue sender may be missing.
    Unknown,
    /// In addition, some series have a gap that a replica may still fill.
    HasGaps,
}

/// A writer with the first evaluation timestamp for which a rule lacks its samples.
type Late<'w> = (&'w LateWriter, i64);

impl LateInput<'_> {
    /// Decides which of the slots from `first` to `newest` rule `index` evaluates next.
    pub(crate) async fn decide(&self, index: usize, (first, newest): (i64, i64)) -> Decision {
        let mut decision =
            Decision { slot: Some(newest), wait: None, input: Completeness::Unknown };
        if self.writers.is_empty() {
            return decision;
        }
        let (selectors, offset) = (self.group.rules[index].inputs().selectors, self.group.offset);
        let (own_id, mut others) = (rule_id(self.group, index), None);
        while let Some(slot) = decision.slot {
            let timestamp = slot - offset;
            let mut writers: Vec<&LateWriter> = self.writers.iter().collect();
            writers.retain(|writer| {
                writer.missing_ms <= timestamp
                    && self.may_hold(writer, own_id)
                    && selectors.iter().any(|selector| Self::may_feed(writer, selector))
            });
            let mut late = self.find_late(&selectors, &writers, timestamp).await;
            let is_assumed = late.is_empty() && decision.wait.is_none();
            if is_assumed {
                late = self.possible_writers(&selectors, &writers, timestamp);
            }
            if late.iter().any(|(writer, _)| is_assumed || writer.recovery_until_ms <= self.now) {
                let found = match others {
                    Some(found) => found,
                    None => *others.insert(self.classify(&selectors, newest - offset).await),
                };
                late.retain(|_| !is_assumed || found == OtherSeries::NoSeries);
            }
            decision.input = match late.iter().any(|(writer, _)| writer.may_fill_gaps()) {
                true => Completeness::HasGaps,
                false if late.is_empty() && decision.wait.is_some() => Completeness::Complete,
                false => Completeness::Unknown,
            };
            let is_mixed = others == Some(OtherSeries::SomeOnTime);
            late.retain(|(writer, due)| self.deadline(writer, *due, is_mixed) > self.now);
            let Some((writer, due)) = late.into_iter().min_by_key(|(_, due)| *due) else { break };
            // Evaluating a slot in the middle of a backlog would only send outdated notifications.
            let is_backlog = due < self.oldest_timestamp()
                || matches!(&writer.kind, WriterKind::Rule(_, at) if !at.is_following);
            let before = self.group.schedule.last(due + offset - 1);
            decision.slot = Some(before).filter(|slot| *slot >= first && !is_backlog);
            let next = decision.slot.map_or(first, |slot| self.group.schedule.after(slot));
            decision.wait = Some(self.wait(
                writer,
                self.deadline(writer, due, is_mixed),
                due.max(next - offset),
            ));
        }
        decision
    }

    /// Returns whether a waiting rule has a reason to check its input again.
    pub(crate) fn has_changed(&self, index: usize, wait: &Wait) -> bool {
        let (timestamp, own_id) = (wait.timestamp, rule_id(self.group, index));
        let is_unchanged = |writer: &LateWriter| {
            (writer.id, writer.lacks_newest(timestamp)) == wait.writer
                && writer.missing_ms <= timestamp
                && self.may_hold(writer, own_id)
        };
        self.now >= wait.deadline_ms || !self.writers.iter().any(is_unchanged)
    }

    /// Returns the oldest timestamp for which a waiting rule is evaluated live.
    pub(super) fn oldest_timestamp(&self) -> i64 {
        self.now - self.group.offset - self.shared.catch_up_window.max(self.shared.max_wait)
    }

    /// Returns whether any series of the writer can still hold the rule `reader`.
    fn may_hold(&self, writer: &LateWriter, reader: u64) -> bool {
        let latest_due = match &writer.kind {
            WriterKind::Sender(sender) => sender.reached_ms,
            WriterKind::Rule(_, backlog)
                if writer.id == reader || backlog.chain.contains(&reader) =>
            {
                return false;
            }
            WriterKind::Rule(group, at) => at.next_ms.unwrap_or(at.first_slot()) - group.offset,
        };
        self.deadline(writer, latest_due, false) > self.now
    }

    /// Returns the writers whose series are late at `timestamp`.
    async fn find_late<'w>(
        &self,
        selectors: &[Selector],
        writers: &[&'w LateWriter],
        timestamp: i64,
    ) -> Vec<Late<'w>> {
        // Do not read the last samples of a dead cluster from the bucket in every slot.
        let is_long_stall = |writer: &&LateWriter| {
            writer.missing_ms < self.oldest_timestamp()
                && self.deadline(writer, writer.missing_ms, false) == i64::MAX
        };
        if !writers.iter().all(is_long_stall) {
            match self.late_series(selectors, writers, timestamp).await {
                Ok(late) => return late.into_iter().map(|(at, due)| (writers[at], due)).collect(),
                Err(error) => tracing::debug!(%error, "failed to read late series, assuming all"),
            }
        }
        writers.iter().map(|writer| (*writer, writer.missing_ms)).collect()
    }

    /// Returns the writers that hold a rule without any series, because their backlog may have new
    /// series: all of its senders, all of its input rules, or a rule that recovers from an outage.
    fn possible_writers<'w>(
        &self,
        selectors: &[Selector],
        writers: &[&'w LateWriter],
        timestamp: i64,
    ) -> Vec<Late<'w>> {
        let all_senders = LazyCell::new(|| self.are_all_senders_behind(selectors));
        let all_rules = LazyCell::new(|| self.are_all_rules_behind(selectors, writers));
        let may_add_series = |writer: &&&LateWriter| match &writer.kind {
            WriterKind::Sender(at) => {
                // A lost shard must not hold a rule that follows the lag of the other shards.
                let is_lost = || !at.is_stalled && self.stall(&at.cluster).0;
                at.interval_ms > 0 && !at.is_auxiliary && *all_senders && !is_lost()
            }
            WriterKind::Rule(..) => {
                writer.lacks_newest(timestamp)
                    && (writer.recovery_until_ms > self.now || *all_rules)
            }
        };
        writers.iter().filter(may_add_series).map(|writer| (*writer, writer.missing_ms)).collect()
    }

    /// Returns whether the rule has series that are on time. If they cannot be read, the rule is
    /// assumed to have some unless all of its senders are behind.
    async fn classify(&self, selectors: &[Selector], timestamp: i64) -> OtherSeries {
        self.other_series(selectors, timestamp).await.unwrap_or_else(|_| {
            match self.are_all_senders_behind(selectors) {
                true => OtherSeries::NoSeries,
                false => OtherSeries::SomeOnTime,
            }
        })
    }

    fn are_all_senders_behind(&self, selectors: &[Selector]) -> bool {
        let recent = || selectors.iter().filter(|selector| selector.offset_ms == Some(0));
        let may_match = |(tenant, sender): &(&TenantId, &SenderProgress)| {
            !sender.is_auxiliary && recent().any(|at| Self::may_send((tenant, sender), at))
        };
        let mut matched = self.senders().filter(may_match).map(|(_, sender)| sender).peekable();
        matched.peek().is_some() && matched.all(|sender| sender.is_overdue && !sender.is_partial)
    }

    /// Returns whether rules feed each selector, and all of these rules are among `writers`.
    fn are_all_rules_behind(&self, selectors: &[Selector], writers: &[&LateWriter]) -> bool {
        let groups = self.graph.input_groups(&self.group.key);
        selectors.iter().all(|selector| {
            let rules =
                groups.iter().flat_map(|(group, _)| repeat(group).zip(0..group.rules.len()));
            let mut inputs = rules.filter(|(group, at)| group.may_feed(*at, selector)).peekable();
            inputs.peek().is_some()
                && inputs.all(|(group, at)| writers.iter().any(|w| w.id == rule_id(group, at)))
        })
    }

    /// Returns whether no sender of `cluster` is on time, and the last time at which that was the case.
    pub(super) fn stall(&self, cluster: &str) -> (bool, i64) {
        let senders = self.senders().filter(|(_, sender)| sender.cluster == cluster);
        senders.map(|(_, sender)| (sender.is_stalled, sender.stalled_ms)).max().unwrap_or_default()
    }

    /// Returns the time until which a rule waits for the samples of `writer` from the timestamp `due`.
    /// `is_mixed` is whether the rule also selects series that are on time.
    pub(super) fn deadline(&self, writer: &LateWriter, due: i64, is_mixed: bool) -> i64 {
        let (held_ms, max_wait) = (due.saturating_add(self.group.offset), self.shared.max_wait);
        let limit = if is_mixed { max_wait.min(self.shared.down_after) } else { max_wait };
        let stall = self.cluster().map(|cluster| match &writer.kind {
            WriterKind::Sender(sender) => (sender.is_stalled, sender.stalled_ms),
            WriterKind::Rule(_, backlog) if backlog.is_failing => (false, 0),
            WriterKind::Rule(..) => self.stall(cluster),
        });
        let deadline = match stall {
            None if is_mixed => 0,
            Some((true, _)) if !is_mixed => i64::MAX,
            None | Some((true, _)) => held_ms.saturating_add(limit),
            Some((false, stalled_ms)) => held_ms.max(stalled_ms).saturating_add(limit),
        };
        deadline.max(writer.recovery_until_ms)
    }

    fn wait(&self, writer: &LateWriter, deadline_ms: i64, timestamp: i64) -> Wait {
        let is_recovering = writer.recovery_until_ms > self.now;
        let (cause, chain) = match &writer.kind {
            WriterKind::Sender(_) if is_recovering => (Cause::Outage, Vec::new()),
            WriterKind::Sender(_) => (Cause::Cluster, Vec::new()),
            WriterKind::Rule(_, backlog) => {
                (Cause::Group, [&backlog.chain[..], &[writer.id]].concat())
            }
        };
        Wait {
            cause,
            input: writer.describe(self.group),
            deadline_ms,
            timestamp,
            writer: (writer.id, writer.lacks_newest(timestamp)),
            // The readers wait longer, because this rule is evaluated only when its own wait ends.
            recovery_until_ms: match is_recovering {
                true => writer.recovery_until_ms + self.shared.down_after / 10,
                false => 0,
            },
            chain,
        }
    }
}
