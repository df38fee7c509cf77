//! The activity of a tenant's series as a manifest stores it, so that a restart neither counts
//! ended series nor drops the places of released series.

use crate::activity::released_groups::ReleasedGroups;

/// The part of the activity that cannot be derived from timestamps. All lists are sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SealedActivity {
    /// The references of the inactive series.
    pub(crate) inactive: Vec<u64>,
    /// The label hashes of the released series that are active.
    pub(crate) released_active: Vec<u64>,
    /// The label hashes of the recently released series that are inactive.
    pub(crate) released_inactive: Vec<u64>,
    /// The groups of the series in `released_active`.
    pub(crate) released_groups: ReleasedGroups,
}

impl SealedActivity {
    /// Encodes each list as its length, followed by the difference between each item and the previous
    /// item. The groups are a list of their hashes, and then one list per group. The result is empty
    /// if all lists are empty.
    pub(crate) fn encode(&self) -> Vec<u64> {
        let mut numbers = Vec::new();
        if *self == Self::default() {
            return numbers;
        }
        let groups: Vec<u64> = self.released_groups.keys().copied().collect();
        let lists = [&self.inactive, &self.released_active, &self.released_inactive];
        let of_groups = (!groups.is_empty()).then_some(&groups).into_iter();
        for list in lists.into_iter().chain(of_groups).chain(self.released_groups.values()) {
            numbers.push(list.len() as u64);
            let previous = [0].iter().chain(list);
            numbers.extend(list.iter().zip(previous).map(|(item, previous)| item - previous));
        }
        numbers
    }

    /// Decodes the result of [`Self::encode`]. Missing lists are empty.
    pub(crate) fn decode(mut numbers: impl Iterator<Item = u64>) -> Self {
        let mut list = || -> Vec<u64> {
            let len = usize::try_from(numbers.next().unwrap_or(0)).unwrap_or(usize::MAX);
            let add = |item: &mut u64, difference| {
                *item = item.saturating_add(difference);
                Some(*item)
            };
            numbers.by_ref().take(len).scan(0, add).collect()
        };
        let [inactive, released_active, released_inactive, groups] = [(); 4].map(|()| list());
        let released_groups = groups.into_iter().map(|group| (group, list())).collect();
        Self { inactive, released_active, released_inactive, released_groups }
    }
}
