//! Detects label options that would merge different streams, or keep the replicas of one apart.

use std::collections::{BTreeMap, BTreeSet};

use varve_model::shell::quote;
use varve_model::{Matcher, WINDOW_MS};

use super::relabel::Relabeling;
use super::streams::Stream;
use super::{Consequence, ImportOptions, Plan};
use crate::endpoint::{label_text, selector};

/// Words in the names of labels that distinguish different data, such as `k8s_cluster`.
const ORIGIN_WORDS: [&str; 5] = ["cluster", "env", "environment", "region", "tenant"];
/// Words in the names of labels that distinguish different servers more often than replicas.
const SERVER_WORDS: [&str; 8] =
    ["account", "datacenter", "dc", "namespace", "project", "shard", "site", "team"];
/// The components of Thanos that add a replica label, as they appear in label names and in blocks.
const THANOS_COMPONENTS: [&str; 4] = ["receive", "receiver", "rule", "ruler"];

/// Adds the refusals and notes for the `streams` of one tenant to `plan`. `imported` has
/// the streams with a block that is not skipped.
pub(super) fn check(
    streams: &[Stream],
    imported: &[&Stream],
    relabeling: &Relabeling,
    options: &ImportOptions,
    plan: &mut Plan,
) {
    let values = |name: &str| -> BTreeSet<&str> { streams.iter().map(|s| s.label(name)).collect() };
    let join = |name: &str, values: BTreeSet<&str>| {
        Vec::from_iter(values.iter().map(|value| Matcher::equal(name, value).to_string()))
            .join(", ")
    };
    let list = |name: &str| join(name, values(name));
    for (name, value) in options.external_labels.iter().filter(|(n, _)| !relabeling.drops(n)) {
        let is_replaced = values(name).iter().any(|old| !old.is_empty() && old != value);
        let flag = format!("--external-label {}={}", quote(name), quote(value));
        if values(name).len() > 1 && (is_replaced || overlap(streams, name, relabeling)) {
            plan.refuse(format!(
                "{flag} would merge the blocks with {}; each of them needs its own value. To label \
                 only the blocks without {name}, add --select {}",
                list(name),
                quote(&selector([Matcher::equal(name, "")]))
            ));
        } else if let Some(other) = imported
            .iter()
            .filter(|_| values(name).len() == 1)
            .find_map(|s| unselected_twin(s, name, relabeling, plan))
        {
            let reason = format!(
                "{flag} would merge the selected blocks with the source's blocks of {other}, and \
                 overlapping samples would be dropped. Pass another value"
            );
            plan.object(Consequence::MergedSources, reason);
        } else if is_replaced {
            plan.notes.push(format!("{flag} replaces {}", list(name)));
        }
    }
    // In the data of Thanos Receive, Cortex and servers, these are series labels.
    let flags = options.replica_labels.iter().filter(|name| **name != options.tenant_label);
    for name in flags.filter(|name| names_origin(name)) {
        plan.refuse(format!(
            "--replica-label {} would merge different clusters or tenants; if the label does \
             distinguish replicas, add it to the limit ha_replica_labels instead",
            quote(name)
        ));
    }
    let names: BTreeSet<&String> = streams.iter().flat_map(|stream| stream.labels.keys()).collect();
    for name in names {
        let is_varied = varies(&values(name));
        let (is_dropped, is_named_replica) = (relabeling.drops(name), name.contains("replica"));
        let names_tenants = names_tenants(name);
        let has_destination = values(name).contains(streams[0].tenant.as_str());
        if is_varied && (names_tenants || has_destination) {
            let tenants = format!(
                "the blocks with {} would all be visible to tenant {}; if the label names tenants, \
                 pass --tenant-label {}",
                list(name),
                streams[0].tenant,
                quote(name)
            );
            match names_tenants && has_destination {
                true => plan.refuse(tenants),
                false => plan.object(Consequence::MergedTenants, tenants),
            }
        }
        let replicas: BTreeSet<&str> = imported.iter().map(|stream| stream.label(name)).collect();
        if is_varied && is_dropped && name == "cluster" {
            plan.refuse(format!("the replica label cluster would merge {}", list(name)));
        } else if varies(&replicas) && is_dropped && !is_named_replica {
            let merged = format!("{} are merged as replicas of one server", join(name, replicas));
            match options.replica_labels.contains(name) && names_servers(name) {
                true => plan.object(
                    Consequence::MergedSources,
                    format!(
                        "{merged}. If they are different servers, remove --replica-label {}",
                        quote(name)
                    ),
                ),
                false => plan.notes.push(merged),
            }
        } else if !is_dropped && is_named_replica && keeps_replicas_apart(imported, name) {
            plan.object(Consequence::SeparateReplicas, kept_replica_label(name));
        }
    }
}

/// Returns the reason to refuse a plan that keeps the replica label `name`.
pub(super) fn kept_replica_label(name: &str) -> String {
    format!(
        "the series would keep the replica label {name}, so sum() would count each replica. To merge \
         the replicas, use --replica-label {}",
        quote(name)
    )
}

/// Returns whether a name such as `receive_replica` is a replica label of Thanos Ruler or Receive.
pub(super) fn is_thanos_replica_label(name: &str) -> bool {
    name.split('_').any(|word| word == "replica") && has_word(name, &THANOS_COMPONENTS)
}

/// Returns whether the label `name` comes from Thanos Ruler or Receive, or distinguishes two
/// `streams` of one server that have the same period.
fn keeps_replicas_apart(streams: &[&Stream], name: &str) -> bool {
    let labeled = || streams.iter().filter(|stream| !stream.label(name).is_empty());
    let is_from_thanos = |stream: &&Stream| {
        let mut writers = stream.blocks.iter().filter_map(|block| block.meta.thanos.as_ref());
        is_thanos_replica_label(name)
            || writers.any(|thanos| THANOS_COMPONENTS.contains(&thanos.source.as_str()))
    };
    let is_pair = |a: &Stream, b: &Stream| {
        let mut names = a.labels.keys().chain(b.labels.keys());
        a.label(name) != b.label(name)
            && names.all(|other| other.contains("replica") || a.label(other) == b.label(other))
            && !a.times().intersection(&b.times()).is_empty()
    };
    labeled().any(is_from_thanos) || labeled().any(|a| labeled().any(|b| is_pair(a, b)))
}

/// Returns the labels of another stream of the source that `stream` gets through the external
/// label `name`, if both streams have been written at the same time.
fn unselected_twin(
    stream: &Stream,
    name: &str,
    relabeling: &Relabeling,
    plan: &Plan,
) -> Option<String> {
    let (labels, times) = (relabeling.external_labels(&stream.blocks[0].meta), stream.times());
    let twin = plan.source_streams.iter().find(|(other, ranges)| {
        let mut kept: BTreeMap<String, String> = (*other).clone();
        kept.retain(|name, _| !relabeling.drops(name));
        let common = times.intersection(&ranges.iter().copied().collect());
        let common: i64 = common.as_slice().iter().map(|time| time.end - time.start).sum();
        // The servers of an HA pair can get the label in different blocks.
        let allowed = if kept.len() < other.len() { WINDOW_MS } else { 0 };
        kept == labels && labels[name] != stream.label(name) && common > allowed
    });
    twin.map(|(labels, _)| label_text(labels))
}

fn has_word(label: &str, words: &[&str]) -> bool {
    label.split('_').any(|word| words.contains(&word))
}

fn names_servers(label: &str) -> bool {
    label == "prometheus" || has_word(label, &SERVER_WORDS)
}

fn varies(values: &BTreeSet<&str>) -> bool {
    values.iter().filter(|value| !value.is_empty()).count() > 1
}

/// Returns whether the name of a label suggests that its values are tenants.
pub(super) fn names_tenants(label: &str) -> bool {
    !label.contains("replica") && label.split('_').any(|word| word == "tenant")
}

fn names_origin(label: &str) -> bool {
    !label.contains("replica") && has_word(label, &ORIGIN_WORDS)
}

/// Returns whether a stream without the label `name` and a stream with that label were written at
/// the same time. Such streams cannot be one server before and after the label was added.
fn overlap(streams: &[Stream], name: &str, relabeling: &Relabeling) -> bool {
    let others = |stream: &Stream, with_replica: bool| {
        let mut labels = stream.labels.clone();
        labels.retain(|other, _| other != name && (with_replica || !relabeling.drops(other)));
        labels
    };
    let (before, after): (Vec<_>, Vec<_>) = streams.iter().partition(|s| s.label(name).is_empty());
    let mut pairs = before.iter().flat_map(|old| after.iter().map(move |new| (old, new)));
    pairs.any(|(old, new)| {
        let common = old.times().intersection(&new.times());
        let common: i64 = common.as_slice().iter().map(|time| time.end - time.start).sum();
        // The servers of an HA pair can get the label in different blocks.
        let allowed = if others(old, true) == others(new, true) { 0 } else { WINDOW_MS };
        others(old, false) == others(new, false) && common > allowed
    })
}
