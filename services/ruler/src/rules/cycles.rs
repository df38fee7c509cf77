//! Finds the recording rules that read each other's results in a cycle.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use varve_model::TenantId;

use super::{Group, Kind, Rule};

/// Returns the names of the recording rules of `tenant` that depend on their own results through other
/// rules. `all` has the groups of all tenants, in the order of their keys.
///
/// Rules are identified by tenant and name, and all `for_each` values of a group count as one group.
/// The time is linear in the number of rules and their source tenants, except that a regex for metric
/// names is tested on every name.
pub(crate) fn cyclic_rules<'a>(tenant: &'a TenantId, all: &[&'a Group]) -> BTreeSet<String> {
    let mut groups = reachable_groups(tenant, all);
    let definition = |group: &'a Group| {
        let key = &group.key;
        (&key.tenant, &key.file, &key.name, key.each.as_ref().map(|each| &each.label))
    };
    groups.dedup_by(|&mut a, &mut b| definition(a) == definition(b));
    let mut by_name: BTreeMap<(&TenantId, &str), Vec<(&Group, &Rule)>> = BTreeMap::new();
    let (mut self_reading, mut cyclic) = (BTreeMap::new(), BTreeSet::new());
    for (i, group) in groups.into_iter().enumerate() {
        let may_read_itself = group.key.tenant == *tenant && group.reads_own_tenant();
        for rule in group.rules.iter().filter(|rule| matches!(rule.kind, Kind::Record(_))) {
            by_name.entry((&group.key.tenant, &rule.name)).or_default().push((group, rule));
            // Rules that read their own name form a cycle only if they are in different groups.
            if may_read_itself
                && rule.inputs.contains(&rule.name)
                && self_reading.insert(&rule.name, i).is_some_and(|other| other != i)
            {
                cyclic.insert(rule.name.clone());
            }
        }
    }
    let ((owners, names), rules): ((Vec<_>, Vec<_>), Vec<_>) = by_name.into_iter().unzip();
    let (owners, names, rules) = (owners.as_slice(), names.as_slice(), rules.as_slice());
    let inputs = move |node: usize| {
        rules[node].iter().flat_map(move |(group, rule)| {
            group.sources.iter().flat_map(move |source| {
                let range = equal_range(owners, |owner| (*owner).cmp(source));
                rule.inputs.positions(&names[range.clone()]).map(move |at| range.start + at)
            })
        })
    };
    let nodes = cyclic_nodes(names.len(), inputs).into_iter();
    cyclic.extend(nodes.filter(|node| owners[*node] == tenant).map(|node| names[node].to_owned()));
    cyclic
}

/// Returns the groups of `tenant`, and of the tenants that it reads directly or indirectly.
fn reachable_groups<'a>(tenant: &'a TenantId, all: &[&'a Group]) -> Vec<&'a Group> {
    let (mut groups, mut seen, mut pending) = (Vec::new(), BTreeSet::from([tenant]), vec![tenant]);
    while let Some(tenant) = pending.pop() {
        for &group in &all[equal_range(all, |group| group.key.tenant.cmp(tenant))] {
            pending.extend(group.sources.iter().filter(|source| seen.insert(*source)));
            groups.push(group);
        }
    }
    groups
}

/// Returns the positions in `sorted` at which `compare` returns `Equal`.
fn equal_range<T>(sorted: &[T], compare: impl Fn(&T) -> Ordering) -> Range<usize> {
    let start = sorted.partition_point(|item| compare(item).is_lt());
    start..sorted.partition_point(|item| compare(item).is_le())
}

/// The state of a node in the depth-first search.
#[derive(Clone, Copy)]
enum Visit {
    New,
    /// The node's component is incomplete. The value is the node's position among the open nodes.
    Open(usize),
    Closed,
}

/// Returns the nodes of all strongly connected components that have more than one node.
///
/// This is Gabow's path-based algorithm. It does not recurse and stores no edges.
fn cyclic_nodes<I: Iterator<Item = usize>>(count: usize, edges: impl Fn(usize) -> I) -> Vec<usize> {
    let (mut visits, mut cyclic) = (vec![Visit::New; count], Vec::new());
    // The open nodes, and the positions among them at which a component starts.
    let (mut open, mut starts) = (Vec::<usize>::new(), Vec::<usize>::new());
    // The position and the remaining edges of each node on the current path.
    let mut path: Vec<(usize, I)> = Vec::new();
    let mut roots = 0..count;
    loop {
        let next = match path.last_mut() {
            Some((_, remaining)) => remaining.next(),
            None => roots.next(),
        };
        if let Some(node) = next {
            match visits[node] {
                Visit::New => {
                    visits[node] = Visit::Open(open.len());
                    starts.push(open.len());
                    path.push((open.len(), edges(node)));
                    open.push(node);
                }
                Visit::Open(at) => starts.truncate(starts.partition_point(|start| *start <= at)),
                Visit::Closed => {}
            }
            continue;
        }
        let Some((at, _)) = path.pop() else { return cyclic };
        if starts.last() == Some(&at) {
            starts.pop();
            let component = open.split_off(at);
            for node in &component {
                visits[*node] = Visit::Closed;
            }
            if component.len() > 1 {
                cyclic.extend(component);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_cyclic_if_it_reaches_itself_through_another_node() {
        const NODES: usize = 4;
        for graph in 0..1_u32 << (NODES * NODES) {
            let has_edge = move |from: usize, to: usize| (graph >> (from * NODES + to)) & 1 == 1;
            let edges = |from: usize| (0..NODES).filter(move |to| has_edge(from, *to));
            // A shortest path has at most two nodes between its ends.
            let reaches = |from: usize, to: usize| {
                has_edge(from, to)
                    || edges(from).any(|a| has_edge(a, to) || edges(a).any(|b| has_edge(b, to)))
            };
            let is_cyclic =
                |a: &usize| (0..NODES).any(|b| *a != b && reaches(*a, b) && reaches(b, *a));
            let mut actual = cyclic_nodes(NODES, edges);
            actual.sort_unstable();
            assert_eq!(actual, (0..NODES).filter(is_cyclic).collect::<Vec<_>>(), "{graph:016b}");
        }
    }
}
