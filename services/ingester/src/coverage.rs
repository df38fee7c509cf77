//! Decides whether the attempts of a ship or release request have reached the leader of every group.
//!
//! The sender of the request evaluates the reports that `leadership.rs` adds to the responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use varve_cluster::{Address, Group, Topology};
use varve_wire::v1;

/// The replicas of each ingester that has completed a call.
type Responses = BTreeMap<Address, v1::ReplicasResponse>;

/// The replica groups that the attempts of one ship or release request have covered.
pub struct RequestCoverage<'a> {
    tenant: Option<&'a str>,
    /// The numbers of the covered groups.
    covered: BTreeSet<u64>,
}

/// The reason why a request is incomplete.
pub struct UncoveredGroup {
    /// An error message that names the failed ingester or the partition.
    pub message: String,
    /// Whether a later attempt may reach a new leader of the group.
    pub may_elect_leader: bool,
}

/// The extent to which a call has reached a replica group, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Coverage {
    /// Too few of the group's ingesters have responded.
    NoMajority,
    /// A majority has responded, but not the leader.
    NoLeader,
    /// The leader has responded, or the group has no data.
    Complete,
}

impl<'a> RequestCoverage<'a> {
    /// Starts a request for the groups that may hold samples of `tenant`. `None` selects all groups.
    pub fn new(tenant: Option<&'a str>) -> Self {
        Self { tenant, covered: BTreeSet::new() }
    }

    /// Records an attempt, and returns `None` if each group is covered by this or an earlier attempt.
    ///
    /// `failures` has the error of each failed ingester. `responses` has the leadership reports of
    /// this attempt.
    pub fn record(
        &mut self,
        topology: &Topology,
        failures: &BTreeMap<Address, String>,
        responses: &BTreeMap<Address, v1::ReplicasResponse>,
    ) -> Option<UncoveredGroup> {
        let mut groups = groups_of(topology, self.tenant);
        let covered =
            groups.iter().filter(|group| coverage(group, responses) == Coverage::Complete);
        self.covered.extend(covered.map(|group| group.number()));
        groups.retain(|group| !self.covered.contains(&group.number()));

        let failed = failures.keys().cloned().collect();
        if let Some((coverage, address)) = gap(topology, &groups, &failed, responses) {
            let message = format!("ingester {address}: {}", failures[&address]);
            return Some(UncoveredGroup {
                message,
                may_elect_leader: coverage == Coverage::NoLeader,
            });
        }
        let message = match skipped_partition(&groups, responses) {
            Some(partition) => format!("partition {partition} has no leader"),
            None => format!(
                "the new replica group {} has no leader",
                skipped_new_group(topology, responses)?
            ),
        };
        let message = format!("{message}; see `varve cluster status`");
        Some(UncoveredGroup { message, may_elect_leader: true })
    }
}

/// Returns a failed ingester that may lead one of the uncovered `groups`, and the coverage of that
/// group.
fn gap(
    topology: &Topology,
    groups: &[&Arc<Group>],
    failed: &BTreeSet<Address>,
    responses: &Responses,
) -> Option<(Coverage, Address)> {
    let first = failed.first()?;
    if responses.is_empty() {
        return Some((Coverage::NoMajority, first.clone()));
    }
    // The newer table may have groups that `topology` lacks.
    if responses.values().any(|response| response.version > topology.version()) {
        return Some((Coverage::NoLeader, first.clone()));
    }
    let affected = groups.iter().filter_map(|group| {
        let member = group.members.iter().find(|member| failed.contains(&member.address))?;
        Some((coverage(group, responses), member.address.clone()))
    });
    affected.min()
}

/// Returns the partition of one of the `groups` that may have unshipped samples, and that all of its
/// ingesters have skipped without an error.
fn skipped_partition(groups: &[&Arc<Group>], responses: &Responses) -> Option<u32> {
    let is_skipped = |group: &&Arc<Group>| {
        !group.has_shipped && coverage(group, responses) == Coverage::NoLeader
    };
    groups.iter().copied().find(is_skipped).map(|group| group.partition)
}

/// Returns the number of a group that only a newer table has, and whose leader has not responded.
fn skipped_new_group(topology: &Topology, responses: &Responses) -> Option<u64> {
    let replicas = || responses.values().flat_map(|response| &response.replicas);
    let newer = responses.values().filter(|response| response.version > topology.version());
    newer.flat_map(|response| &response.replicas).map(|status| status.group).find(|number| {
        topology.groups().all(|group| group.number() != *number)
            && !replicas().any(|status| status.group == *number && status.up_to_date)
    })
}

/// Returns the groups that may hold samples of `tenant`, or all groups if it is `None`.
fn groups_of<'a>(topology: &'a Topology, tenant: Option<&str>) -> Vec<&'a Arc<Group>> {
    let partitions = tenant.and_then(|tenant| topology.partitions_to_read(tenant));
    topology
        .groups()
        .filter(|group| partitions.as_ref().is_none_or(|all| all.contains(&group.partition)))
        .collect()
}

fn coverage(group: &Group, responses: &Responses) -> Coverage {
    let (mut responded, mut has_replica) = (0, false);
    for member in &group.members {
        let Some(response) = responses.get(&member.address) else { continue };
        let status = response.replicas.iter().find(|status| status.replica == member.replica);
        if status.is_some_and(|status| status.up_to_date) {
            return Coverage::Complete;
        }
        responded += 1;
        has_replica |= status.is_some();
    }
    if responded * 2 <= group.members.len() {
        Coverage::NoMajority
    } else if has_replica {
        Coverage::NoLeader
    } else {
        // A majority has no replica, so the group has no acknowledged write.
        Coverage::Complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(node: usize) -> Address {
        Address::Remote(format!("ingester-{node}:1"))
    }

    /// Returns two partitions, each with a replica on the same three ingesters.
    fn topology() -> Topology {
        Topology::fixed((0..3).map(|node| (address(node), vec![0, 1])), [])
    }

    /// Returns the responses of all ingesters. `leaders` has the ingester that led each partition
    /// during the whole attempt. Other partitions have no replicas yet.
    fn attempt(topology: &Topology, leaders: &[Option<usize>]) -> Responses {
        let mut responses = Responses::new();
        for node in 0..3 {
            let response = responses.entry(address(node)).or_default();
            for (group, leader) in topology.groups().zip(leaders) {
                response.replicas.push(v1::ReplicaStatus {
                    replica: group.member_at(&address(node)).unwrap(),
                    group: group.number(),
                    up_to_date: *leader == Some(node),
                });
            }
        }
        responses
    }

    /// Records an attempt without failures, and returns the message about an uncovered group.
    fn record(
        coverage: &mut RequestCoverage<'_>,
        topology: &Topology,
        leaders: &[Option<usize>],
    ) -> Option<String> {
        let uncovered = coverage.record(topology, &BTreeMap::new(), &attempt(topology, leaders))?;
        assert!(uncovered.may_elect_leader);
        Some(uncovered.message)
    }

    #[test]
    fn each_partition_needs_one_attempt_with_a_stable_leader() {
        let (topology, mut coverage) = (topology(), RequestCoverage::new(None));
        let message = record(&mut coverage, &topology, &[Some(0), None]).unwrap();
        assert!(message.starts_with("partition 1 has no leader"), "{message}");
        assert_eq!(record(&mut coverage, &topology, &[None, Some(2)]), None);
    }

    #[test]
    fn group_of_a_newer_table_needs_a_leader() {
        let (topology, mut coverage) = (topology(), RequestCoverage::new(None));
        for up_to_date in [false, true] {
            let mut responses = attempt(&topology, &[Some(0), Some(0)]);
            let response = responses.get_mut(&address(1)).unwrap();
            response.version = topology.version() + 1;
            response.replicas.push(v1::ReplicaStatus { replica: 99, group: 99, up_to_date });
            let uncovered = coverage.record(&topology, &BTreeMap::new(), &responses);
            assert_eq!(uncovered.is_none(), up_to_date);
        }
    }

    #[test]
    fn unused_partition_needs_no_leader() {
        assert_eq!(record(&mut RequestCoverage::new(None), &topology(), &[Some(0)]), None);
    }

    #[test]
    fn former_group_needs_a_leader_until_it_has_shipped() {
        let topology = topology();
        let responses = attempt(&topology, &[None]);
        let mut group = Group::clone(topology.group(0).unwrap());
        // The address of a removed replica.
        group.members[2].address = Address::Remote("node-0.invalid:1".to_owned());
        assert_eq!(skipped_partition(&[&Arc::new(group.clone())], &responses), Some(0));
        group.has_shipped = true;
        assert_eq!(skipped_partition(&[&Arc::new(group)], &responses), None);
    }
}
