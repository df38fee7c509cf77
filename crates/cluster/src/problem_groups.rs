//! Merges similar problems into one entry, so that 30 lagging senders do not hide a full disk.
//!
//! Each node merges its own problems before it reports them, which bounds the size of a report.
//! The controller merges the entries of all nodes again.

use std::collections::HashSet;

use varve_wire::v1::ClusterProblem;

/// Minimum number of similar problems that are merged.
const MIN_GROUP_SIZE: usize = 3;
/// Maximum number of problems that a merged entry lists.
const MAX_MEMBERS: usize = 50;

/// Problems that have the same `group`.
#[derive(Default)]
struct Group {
    members: Vec<ClusterProblem>,
    /// Number of problems that an earlier merge counted but did not list.
    unlisted: usize,
}

/// Removes duplicates and merges similar problems. `problems` may contain merged entries. Each
/// entry keeps the position of its first problem.
pub(crate) fn group_problems(problems: Vec<ClusterProblem>) -> Vec<ClusterProblem> {
    let (mut groups, mut summaries) = (Vec::<Group>::new(), HashSet::new());
    for problem in problems {
        let unlisted = (problem.count as usize).saturating_sub(problem.members.len());
        let mut members = if problem.members.is_empty() { vec![problem] } else { problem.members };
        let listed = members.len();
        // Several processes can report the same problem, such as an unavailable bucket.
        members.retain(|member| summaries.insert(member.summary.clone()));
        let Some(first) = members.first() else { continue };
        // If an entry is partly known, its unlisted problems have been counted already.
        let unlisted = if members.len() == listed { unlisted } else { 0 };
        let is_similar =
            |group: &Group| !first.group.is_empty() && group.members[0].group == first.group;
        match groups.iter().position(is_similar) {
            Some(index) => {
                groups[index].members.extend(members);
                groups[index].unlisted += unlisted;
            }
            None => groups.push(Group { members, unlisted }),
        }
    }
    groups.into_iter().flat_map(Group::into_entries).collect()
}

impl Group {
    fn into_entries(self) -> Vec<ClusterProblem> {
        let Self { mut members, unlisted } = self;
        let count = members.len() + unlisted;
        if count < MIN_GROUP_SIZE {
            return members;
        }
        // The example must be a problem with an impact, if there is one.
        members.sort_by_key(|member| member.impact.is_empty());
        members.truncate(MAX_MEMBERS);
        let example = members[0].clone();
        vec![ClusterProblem {
            summary: format!("{count} {}; for example, {}", example.group, example.summary),
            count: u32::try_from(count).unwrap_or(u32::MAX),
            members,
            ..example
        }]
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::problems::problem;

    fn lagging(senders: Range<u32>) -> Vec<ClusterProblem> {
        let one = |sender| ClusterProblem {
            group: "senders are behind".to_owned(),
            ..problem(format!("sender {sender} is behind"), "no recent data", "check it")
        };
        senders.map(one).collect()
    }

    #[test]
    fn similar_problems_become_one_entry() {
        let others = ["a", "b", "c", "a"].map(|summary| problem(summary, "", ""));
        let all = group_problems([lagging(0..10), others.to_vec(), lagging(5..30)].concat());
        let summaries: Vec<_> = all.iter().map(|problem| problem.summary.as_str()).collect();
        let merged = "30 senders are behind; for example, sender 0 is behind";
        assert_eq!(summaries, [merged, "a", "b", "c"]);
        assert_eq!((all[0].count, &all[0].members), (30, &lagging(0..30)));
        assert_eq!(group_problems(lagging(0..2)), lagging(0..2));
    }

    #[test]
    fn merging_reports_counts_each_problem_once() {
        let (first, second) = (group_problems(lagging(0..200)), group_problems(lagging(200..300)));
        let all = group_problems([first.clone(), second, lagging(300..301), first].concat());
        assert_eq!((all.len(), all[0].count, all[0].members.len()), (1, 301, MAX_MEMBERS));
    }
}
