//! Detects label options that would merge different streams, or keep the replicas of one apart.

use std::collections::BTreeSet;

use varve_model::WINDOW_MS;

use super::relabel::Relabeling;
use super::streams::Stream;
use super::{ImportOptions, Plan};

/// Words in the names of labels that distinguish different data, such as `k8s_cluster`.
const ORIGIN_WORDS: [&str; 5] = ["cluster", "env", "environment", "region", "tenant"];

/// Adds the refusals and warnings for the `streams` of one tenant to `plan`. `imported` has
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
        Vec::from_iter(values.iter().map(|value| format!("{name}={value:?}"))).join(", ")
    };
    let list = |name: &str| join(name, values(name));
    for (name, value) in options.external_labels.iter().filter(|(n, _)| !relabeling.drops(n)) {
        let is_replaced = values(name).iter().any(|old| !old.is_empty() && old != value);
        if values(name).len() > 1 && (is_replaced || overlap(streams, name, relabeling)) {
            plan.refuse(format!(
                "--external-label {name}={value} would merge the blocks with {}; each of them \
                 needs its own value. To label only the blocks without {name}, add --select \
                 '{{{name}=\"\"}}'",
                list(name)
            ));
        } else if is_replaced {
            plan.warnings.push(format!(
                "--external-label {name}={value} replaces {}. If another server already has that \
                 value, the series of both are merged, and overlapping samples are dropped",
                list(name)
            ));
        }
    }
    // In the data of Thanos Receive, Cortex and servers, these are series labels.
    let flags = options.replica_labels.iter().filter(|name| **name != options.tenant_label);
    for name in flags.filter(|name| names_origin(name)) {
        plan.refuse(format!(
            "--replica-label {name} would merge different clusters or tenants; if the label does \
             distinguish replicas, add it to the limit ha_replica_labels instead"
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
                 pass --tenant-label {name}",
                list(name),
                streams[0].tenant
            );
            match names_tenants && has_destination {
                true => plan.refuse(tenants),
                false => plan.warnings.push(tenants),
            }
        }
        let replicas: BTreeSet<&str> = imported.iter().map(|stream| stream.label(name)).collect();
        if is_varied && is_dropped && name == "cluster" {
            plan.refuse(format!("the replica label cluster would merge {}", list(name)));
        } else if varies(&replicas) && is_dropped && !is_named_replica {
            let replicas = join(name, replicas);
            plan.warnings.push(format!("{replicas} are merged as replicas of one server"));
        } else if varies(&replicas) && !is_dropped && is_named_replica {
            plan.warnings.push(format!(
                "{} are imported as separate series. If they are replicas, sum() will count each \
                 of them. To merge them, use --replica-label {name}",
                join(name, replicas)
            ));
        }
    }
}

fn varies(values: &BTreeSet<&str>) -> bool {
    values.iter().filter(|value| !value.is_empty()).count() > 1
}

/// Returns whether the name of a label suggests that its values are tenants.
pub(super) fn names_tenants(label: &str) -> bool {
    !label.contains("replica") && label.split('_').any(|word| word == "tenant")
}

fn names_origin(label: &str) -> bool {
    !label.contains("replica") && label.split('_').any(|word| ORIGIN_WORDS.contains(&word))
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
