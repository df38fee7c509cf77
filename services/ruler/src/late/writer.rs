//! The senders and rules that are behind, and from which one group can read.

use std::collections::BTreeMap;
use std::iter::repeat;
use std::ops::Range;
use std::sync::Arc;

use varve_model::{Error, Labels, MatchOp, Matcher, TenantId, literal_pattern};
use varve_service::{Location, Progress, SenderProgress, TENANT_LABEL};
use xxhash_rust::xxh64::xxh64;

use super::Completeness;
use crate::checkpoint::{Backlog, IncompleteResults, Position};
use crate::for_each::CLUSTER_LABEL;
use crate::group::Shared;
use crate::rules::{Dependency, Group, RuleGraph, Selector, Strategy};

/// The label that distinguishes the senders of one cluster.
pub(super) const PROMETHEUS_LABEL: &str = "prometheus";
/// Time for which the groups of a forgotten cluster are not evaluated. They are removed in this time.
const REMOVAL_MS: i64 = 120_000;

/// The clusters whose firing alerts must not resolve, each with the time at which that ends.
pub(crate) type LateClusters = BTreeMap<String, i64>;

/// Returns a number that identifies a rule on all rulers.
pub(super) fn rule_id(group: &Group, index: usize) -> u64 {
    xxh64(group.key.id().as_bytes(), index as u64)
}

/// Returns the cluster of a `for_each: cluster` group.
fn cluster_of(group: &Group) -> Option<&str> {
    let each = group.key.each.as_ref().filter(|each| each.label == CLUSTER_LABEL);
    each.map(|each| each.value.as_str())
}

/// Returns whether `series` has the two labels that identify `sender`.
pub(super) fn has_labels_of(sender: &SenderProgress, series: &Labels) -> bool {
    series.get(CLUSTER_LABEL) == sender.cluster && series.get(PROMETHEUS_LABEL) == sender.prometheus
}

/// Returns whether `selector` can match a series that `tenant` reads from `location`.
fn may_read(selector: &Selector, tenant: &TenantId, location: &Location) -> bool {
    selector.allows(TENANT_LABEL, if location.is_shared { "" } else { tenant.as_str() })
        && location.label.iter().all(|(name, value)| selector.allows(name, value))
}

/// A sender or a rule that is behind.
pub(super) struct LateWriter {
    pub(super) id: u64,
    pub(super) tenant: TenantId,
    /// The first timestamp that is missing.
    pub(super) missing_ms: i64,
    /// The time until which all rules wait for the writer, after an outage of Varve or of a ruler.
    pub(super) recovery_until_ms: i64,
    pub(super) kind: WriterKind,
}

pub(super) enum WriterKind {
    Sender(SenderProgress),
    Rule(Arc<Group>, Backlog),
}

impl LateWriter {
    /// Returns whether the writer can have written a series whose last sample is at `last_ms`. A sender
    /// and a rule can write the same metric, but only the rule writes at the times of its schedule.
    ///
    /// A remote sender also represents the rules of its cluster, which wait for the sender and may remove its labels.
    pub(super) fn may_write(&self, series: &Labels, last_ms: i64, graph: &RuleGraph) -> bool {
        let is_recorded = |(group, index): &(Arc<Group>, usize)| {
            group.has_timestamp(last_ms) && group.may_write(*index, series)
        };
        match &self.kind {
            WriterKind::Sender(sender) => {
                let is_recorded_remotely = self.is_remote()
                    && series.get(PROMETHEUS_LABEL).is_empty()
                    && ["", &sender.cluster].contains(&series.get(CLUSTER_LABEL));
                (has_labels_of(sender, series) || is_recorded_remotely)
                    && sender.location.label.iter().all(|(name, value)| series.get(name) == value)
                    && !graph.writers(&self.tenant, series.metric_name()).iter().any(is_recorded)
            }
            WriterKind::Rule(group, backlog) => group.may_write(backlog.index, series),
        }
    }

    /// Returns matchers that all series of the writer satisfy.
    pub(super) fn matchers(&self) -> Vec<Matcher> {
        match &self.kind {
            WriterKind::Sender(sender) => {
                let labels =
                    [(CLUSTER_LABEL, &sender.cluster), (PROMETHEUS_LABEL, &sender.prometheus)];
                let matcher = |(name, value): (&str, &String)| match self.is_remote() {
                    true => Matcher::new(MatchOp::Regex, name, &literal_pattern([value, ""])).ok(),
                    false => Some(Matcher::equal(name, value)),
                };
                labels.into_iter().filter_map(matcher).collect()
            }
            WriterKind::Rule(group, backlog) => {
                let rule = &group.rules[backlog.index];
                if rule.is_recording() { rule.selector(&rule.name) } else { Vec::new() }
            }
        }
    }

    pub(super) fn is_remote(&self) -> bool {
        matches!(&self.kind, WriterKind::Sender(sender) if sender.location.remote.is_some())
    }

    pub(super) fn is_partial_sender(&self) -> bool {
        matches!(&self.kind, WriterKind::Sender(sender) if sender.is_partial)
    }

    /// Returns whether the writer is a replica with a backlog that its partner may have discarded.
    pub(super) fn may_fill_gaps(&self) -> bool {
        matches!(&self.kind, WriterKind::Sender(sender) if self.missing_ms < sender.missing_ms)
    }

    /// Returns whether the newest samples up to `timestamp` are missing, and not only earlier ones.
    pub(super) fn lacks_newest(&self, timestamp: i64) -> bool {
        match &self.kind {
            WriterKind::Sender(sender) => sender.missing_ms <= timestamp,
            WriterKind::Rule(group, backlog) => {
                backlog.next_ms.is_some_and(|slot| slot - group.offset <= timestamp)
            }
        }
    }

    /// Describes the writer. Permission to read a tenant's series does not extend to its rules.
    pub(super) fn describe(&self, reader: &Group) -> String {
        let (tenant, is_own) = (&self.tenant, self.tenant == reader.key.tenant);
        match &self.kind {
            WriterKind::Sender(SenderProgress { name, .. }) => {
                let kind =
                    if self.recovery_until_ms > 0 { "the backlog of" } else { "samples from" };
                let suffix = if is_own { String::new() } else { format!(" in tenant {tenant}") };
                format!("{kind} {name}{suffix}")
            }
            WriterKind::Rule(group, Backlog { name, .. }) if is_own => {
                format!("rule {name:?} in group {:?} of {}", group.key.name, group.key.api_file())
            }
            WriterKind::Rule(..) => format!("a rule in tenant {tenant}"),
        }
    }
}

/// The late writers from which one group can read, at one moment.
pub(crate) struct LateInput<'a> {
    pub(super) shared: &'a Shared,
    pub(super) group: &'a Group,
    pub(super) graph: Arc<RuleGraph>,
    pub(super) progress: Arc<Progress>,
    pub(super) now: i64,
    pub(super) writers: Vec<LateWriter>,
    /// The input groups that were evaluated without the samples of a cluster.
    incomplete: Vec<(String, IncompleteResults)>,
    /// The input rules whose last result was partly refused, each as its group and index.
    refused: Vec<(Arc<Group>, usize)>,
}

impl<'a> LateInput<'a> {
    /// Collects the writers that are behind now. A group that may not read its source tenants has
    /// none, because a wait would reveal their senders and delay the error.
    pub(crate) fn new(shared: &'a Shared, group: &'a Group) -> Self {
        let mut input = Self {
            shared,
            group,
            graph: shared.graph(),
            progress: shared.progress(),
            now: shared.clock.now_ms(),
            writers: Vec::new(),
            incomplete: Vec::new(),
            refused: Vec::new(),
        };
        if shared.storage.access.allows(group) {
            input.writers = input.late_senders();
            for (writer, id) in input.graph.input_groups(&group.key).iter() {
                shared.checkpoints.live(id, input.now, |position, has_owner| {
                    input.add_group(writer, position, has_owner);
                });
            }
        }
        input
    }

    pub(super) fn cluster(&self) -> Option<&'a str> {
        cluster_of(self.group)
    }

    /// Returns the senders from which the group can read, each with its tenant.
    pub(super) fn senders(&self) -> impl Iterator<Item = (&TenantId, &SenderProgress)> {
        let tenants =
            self.group.sources.iter().filter_map(|t| self.progress.tenants.get_key_value(t));
        tenants.flat_map(|(tenant, progress)| {
            progress.senders_of(self.cluster()).iter().map(move |sender| (tenant, sender))
        })
    }

    /// Returns whether `selector` can match a series of the sender.
    pub(super) fn may_send(
        (tenant, sender): (&TenantId, &SenderProgress),
        selector: &Selector,
    ) -> bool {
        may_read(selector, tenant, &sender.location)
            && selector.allows(CLUSTER_LABEL, &sender.cluster)
            && selector.allows(PROMETHEUS_LABEL, &sender.prometheus)
    }

    /// Returns whether `selector` can match a series of the writer.
    pub(super) fn may_feed(writer: &LateWriter, selector: &Selector) -> bool {
        match &writer.kind {
            WriterKind::Sender(sender) => Self::may_send((&writer.tenant, sender), selector),
            WriterKind::Rule(group, backlog) => group.may_feed(backlog.index, selector),
        }
    }

    /// Returns the senders that are behind. The normal delay of remote write exceeds a short query
    /// offset, and delays only the groups of the sender's own cluster.
    fn late_senders(&self) -> Vec<LateWriter> {
        let late = self.senders().filter(|(_, sender)| {
            let is_delayed = sender.is_overdue || sender.is_partial || sender.recovery_until_ms > 0;
            sender.backlog_ms <= self.now - self.group.offset
                && (is_delayed || self.cluster().is_some())
        });
        let writer = |(tenant, sender): (&TenantId, &SenderProgress)| {
            let mut sender = sender.clone();
            // The search for gaps would read the whole backlog, so assume that a long one has gaps.
            if (sender.backlog_ms..sender.missing_ms).contains(&self.oldest_timestamp()) {
                (sender.missing_ms, sender.is_partial) = (sender.backlog_ms, false);
            }
            LateWriter {
                id: xxh64(sender.name.as_bytes(), xxh64(tenant.as_str().as_bytes(), 0)),
                tenant: tenant.clone(),
                missing_ms: sender.backlog_ms,
                recovery_until_ms: sender.recovery_until_ms,
                kind: WriterKind::Sender(sender),
            }
        };
        late.map(writer).collect()
    }

    /// Adds the rules of an input group that are behind. If the group has no running owner and has
    /// missed a slot, all of its rules are.
    fn add_group(&mut self, group: &Arc<Group>, position: &Position, has_owner: bool) {
        let mut backlogs = position.backlogs.clone();
        backlogs.retain(|at| group.rules.get(at.index).is_some_and(|rule| rule.name == at.name));
        if !has_owner && group.schedule.after(position.next_ms) <= self.now {
            let stopped = group.rules.iter().enumerate().filter(|(index, _)| {
                position.backlogs.iter().all(|at| at.index != *index || at.next_ms.is_none())
            });
            backlogs.extend(stopped.map(|(index, rule)| Backlog {
                index,
                name: rule.name.clone(),
                next_ms: Some(position.next_ms),
                recovery_until_ms: self.now + self.shared.max_wait,
                ..Backlog::default()
            }));
        }
        self.writers.extend(backlogs.into_iter().map(|backlog| LateWriter {
            id: rule_id(group, backlog.index),
            tenant: group.key.tenant.clone(),
            missing_ms: backlog.first_slot() - group.offset,
            recovery_until_ms: backlog.recovery_until_ms,
            kind: WriterKind::Rule(Arc::clone(group), backlog),
        }));
        if group.key != self.group.key {
            self.incomplete.extend(position.incomplete.clone());
        }
        if !position.refused.is_empty() {
            let rules = group.rules.iter().enumerate();
            let refused = rules.filter(|(_, rule)| position.refused.contains(&rule.name));
            self.refused.extend(refused.map(|(index, _)| (Arc::clone(group), index)));
        }
    }

    /// Returns whether the group's cluster was just forgotten. An evaluation without its samples
    /// would fire alerts before the group is removed.
    pub(crate) fn is_cluster_removed(&self) -> bool {
        let mut tenants = self.group.sources.iter().filter_map(|t| self.progress.tenants.get(t));
        self.senders().next().is_none()
            && tenants.any(|progress| {
                let forgotten_ms = self.cluster().and_then(|name| progress.forgotten.get(name));
                forgotten_ms.is_some_and(|ms| self.now - ms < REMOVAL_MS)
            })
    }

    /// Returns the clusters whose samples may be missing in the evaluation of `slot`: in the selected
    /// series, or in the results of an input group.
    pub(crate) fn late_clusters(&self, slot: i64, input: Completeness) -> LateClusters {
        let timestamp = slot - self.group.offset;
        let direct = self.writers.iter().filter(|_| input != Completeness::Complete);
        let direct = direct.filter_map(|writer| {
            let (cluster, due) = match &writer.kind {
                WriterKind::Sender(sender) => {
                    let is_late = match input {
                        Completeness::HasGaps if writer.may_fill_gaps() => {
                            writer.missing_ms <= timestamp
                        }
                        _ => {
                            sender.is_overdue
                                && !sender.is_auxiliary
                                && writer.lacks_newest(timestamp)
                        }
                    };
                    is_late.then_some((sender.cluster.as_str(), sender.reached_ms))?
                }
                // The rule may not have noticed yet that its stalled cluster has caught up.
                WriterKind::Rule(group, _) => {
                    let has_stalled = |cluster: &&str| self.stall(cluster).1 >= writer.missing_ms;
                    let cluster = cluster_of(group).filter(|_| writer.lacks_newest(timestamp));
                    (cluster.filter(has_stalled)?, writer.missing_ms)
                }
            };
            // Groups that read each other pass the deadline back and forth, so it must be finite.
            Some((cluster, self.deadline(writer, due, false).min(self.now + self.shared.max_wait)))
        });
        let inherited = self.incomplete.iter().filter(|(_, at)| timestamp < at.until_timestamp);
        let mut clusters = LateClusters::new();
        for (cluster, deadline) in
            direct.chain(inherited.map(|(name, at)| (name.as_str(), at.deadline_ms)))
        {
            if deadline > self.now && !cluster.is_empty() {
                let latest = clusters.entry(cluster.to_owned()).or_insert(deadline);
                *latest = deadline.max(*latest);
            }
        }
        clusters
    }

    /// Returns the error of an unreachable cluster that rule `index` needs. The rule must not run until
    /// the progress is known, because the cluster may just have returned without its backlog.
    pub(crate) fn unreachable_source(&self, index: usize) -> Option<&Error> {
        let is_strict = self.group.scope().strategy != Strategy::Warn;
        let tenants =
            self.group.sources.iter().filter_map(|t| self.progress.tenants.get_key_value(t));
        let mut all =
            tenants.flat_map(|(tenant, progress)| repeat(tenant).zip(&progress.unreachable));
        let is_read = |(tenant, (location, _)): &(&TenantId, &(Location, Error))| {
            self.group.rules[index].inputs().selectors.iter().any(|selector| {
                selector.offset_ms.is_some() && may_read(selector, tenant, location)
            })
        };
        let found = all
            .find(is_read)
            .filter(|_| is_strict && self.shared.storage.access.allows(self.group));
        found.map(|(_, (_, error))| error)
    }

    /// Returns the name of a recording rule that rule `index` reads, and whose samples were refused.
    pub(crate) fn refused_input(&self, index: usize) -> Option<&str> {
        let inputs = (!self.refused.is_empty()).then(|| self.group.rules[index].inputs())?;
        let mut refused = self.refused.iter().filter(|(group, other)| {
            (group.key != self.group.key || *other != index)
                && inputs.selectors.iter().any(|selector| group.may_feed(*other, selector))
        });
        let is_named = |(group, other): &&(Arc<Group>, usize)| {
            inputs.dependency(&group.rules[*other]) == Some(Dependency::Certain)
        };
        refused.find(is_named).map(|(group, other)| group.rules[*other].name.as_str())
    }

    /// Returns whether rule `index` reads a rule that has yet to repeat an evaluation before `slot`.
    /// Rules in a cycle cannot block each other, because the earliest evaluation never waits.
    pub(crate) fn awaits_repeat(&self, index: usize, slot: i64) -> bool {
        let timestamp = slot - self.group.offset;
        let mut earlier = self.writers.iter().filter(|writer| {
            let WriterKind::Rule(group, backlog) = &writer.kind else { return false };
            let Some(Range { start, .. }) = backlog.repeats else { return false };
            let is_before = group.key == self.group.key && backlog.index < index;
            start - group.offset < timestamp + i64::from(is_before)
        });
        let Some(first) = earlier.next() else { return false };
        let selectors = self.group.rules[index].inputs().selectors;
        [first]
            .into_iter()
            .chain(earlier)
            .any(|writer| selectors.iter().any(|s| Self::may_feed(writer, s)))
    }
}
