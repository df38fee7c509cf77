//! Hands the state of a tenant's series from one head to another, after a split or a move.
//!
//! The receiving head records each series like a released series ([`crate::activity::counts`]). The
//! series then counts toward the limits and has a known HA writer before its first sample arrives.
//! Like all activity, these records are not in the log and never affect how an entry is applied.

use std::sync::Arc;

use varve_model::{HashRange, Labels, TenantId};

use crate::Partition;
use crate::activity::page::{INACTIVE, age_at};
use crate::partition::Inner;
use crate::series::Series;
use crate::state::sweep::step;
use crate::state::tenant::Tenant;

/// Number of series that are read or added per lock acquisition. It equals the size of a page.
const SERIES_PER_LOCK: usize = 64;
/// Size of the label sets at which an item of a [`MovedSeriesReader`] ends, in bytes.
const MAX_ITEM_BYTES: usize = 256 << 10;

/// The state of one series in the head from which it moves.
#[derive(Clone, Debug)]
pub struct MovedSeries {
    /// The label set.
    pub labels: Labels,
    /// Number of five-minute periods that have begun since the last write, or `None` if the series
    /// is inactive.
    pub age: Option<u32>,
    /// The timestamp of the newest sample, in milliseconds since the Unix epoch.
    pub newest: i64,
    /// The HA server that wrote the newest sample, encoded as in a seal's manifest.
    pub writer: u32,
    /// The scrape interval in milliseconds. It is 0 unless an HA server writes the series and the
    /// newest samples have no gaps.
    pub interval: u32,
}

/// An iterator over the series that a head hands over. Each item holds the lock once and has up to
/// 64 series, or fewer if their labels are large. An item can be empty.
pub struct MovedSeriesReader {
    inner: Arc<Inner>,
    tenant: TenantId,
    range: HashRange,
    /// The log index up to which the receiver has the series already.
    after: Option<u64>,
    index: u64,
    pages: std::vec::IntoIter<u64>,
    /// The references of the remaining series of the current page.
    references: Vec<u64>,
    /// The hashes of the remaining released series. They are listed after the last page, because a
    /// concurrent sweep can add to them.
    released: Option<Vec<u64>>,
}

impl MovedSeriesReader {
    /// Returns the index of the last log entry that all items reflect.
    pub fn index(&self) -> u64 {
        self.index
    }
}

impl Iterator for MovedSeriesReader {
    type Item = Vec<MovedSeries>;

    fn next(&mut self) -> Option<Self::Item> {
        let (state, range) = (self.inner.shared.state.read(), self.range);
        let tenant = state.tenants.get(&self.tenant)?;
        let page = if self.references.is_empty() { self.pages.next() } else { None };
        let inside =
            tenant.series.in_pages(page.as_slice()).filter(|s| range.contains(s.first_hash()));
        self.references.extend(inside.map(|series| series.reference));
        if page.is_some() || !self.references.is_empty() {
            let mut moved = take_item(&mut self.references, |reference| {
                let series = tenant.series.get(reference)?;
                Some((series.hash, tenant.to_moved(series)?))
            });
            let term = state.term;
            // Deduplication takes its own lock before the lock of the state.
            drop(state);
            self.inner.admission.ha_dedup.set_intervals(&self.tenant, term, &mut moved);
            return Some(moved.into_iter().map(|(_, series)| series).collect());
        }
        if self.after.is_some_and(|after| tenant.series.unlisted_refresh <= after) {
            return None;
        }
        let released = self.released.get_or_insert_with(|| {
            let hashes = tenant.active.released_labels().map(|(hash, _)| hash);
            hashes.filter(|hash| range.contains(*hash)).collect()
        });
        if released.is_empty() {
            return None;
        }
        let moved = take_item(released, |hash| Some((hash, tenant.active.to_moved(hash)?)));
        Some(moved.into_iter().map(|(_, series)| series).collect())
    }
}

/// Removes the keys of one item from `keys`, and returns the results of `read` for them.
fn take_item(
    keys: &mut Vec<u64>,
    read: impl Fn(u64) -> Option<(u64, MovedSeries)>,
) -> Vec<(u64, MovedSeries)> {
    let (mut item, mut bytes) = (Vec::new(), 0);
    for (hash, series) in std::iter::from_fn(|| keys.pop()).take(SERIES_PER_LOCK).filter_map(read) {
        bytes += series.labels.as_bytes().len();
        item.push((hash, series));
        if bytes >= MAX_ITEM_BYTES {
            break;
        }
    }
    item
}

impl Tenant {
    fn add_moved(&mut self, moved: &MovedSeries, keeps_labels: bool) {
        let Some(reference) = self.find(&moved.labels) else {
            self.active.add_moved(moved, keeps_labels);
            return;
        };
        // The series has left this head, and now returns.
        if let Some(age) = moved.age
            && self.series.get(reference).is_some_and(|series| series.newest < moved.newest)
        {
            self.set_age(reference, self.series.age(reference).min(age as usize));
        }
    }

    /// Returns the state of a series, unless the series is inactive and has no recent sample.
    fn to_moved(&self, series: &Series) -> Option<MovedSeries> {
        let age = self.series.age(series.reference);
        let may_return = age < INACTIVE || age_at(self.max_time, series.newest) < INACTIVE;
        may_return.then(|| MovedSeries {
            labels: self.index.dictionary().labels(&series.record.pairs()),
            age: (age < INACTIVE).then_some(age as u32),
            newest: series.newest,
            writer: series.writer.to_u32(),
            interval: 0,
        })
    }
}

impl Partition {
    /// Returns a tenant's series in `range` that are active or have ended recently, in no particular
    /// order. A series may appear twice.
    ///
    /// `after` is the [`MovedSeriesReader::index`] of an earlier call on any replica. The result then
    /// omits most series whose age no later entry has lowered.
    pub fn moved_series(
        &self,
        tenant: &TenantId,
        range: HashRange,
        after: Option<u64>,
    ) -> MovedSeriesReader {
        let state = self.inner.shared.state.read();
        let has_series = |one: &&Tenant| one.hash_range().is_some_and(|held| held.overlaps(range));
        let pages = state.tenants.get(tenant).filter(has_series).map(|one| {
            match after.filter(|after| one.series.unlisted_refresh <= *after) {
                Some(after) => one.series.pages_refreshed_after(after),
                None => one.series.pages(),
            }
        });
        MovedSeriesReader {
            inner: Arc::clone(&self.inner),
            tenant: tenant.clone(),
            range,
            after,
            index: state.applied,
            pages: pages.unwrap_or_default().into_iter(),
            references: Vec::new(),
            released: None,
        }
    }

    /// Records series that another head has handed over. A series that this head has becomes active
    /// again if the other head has newer samples.
    ///
    /// An active series counts toward the series limits of this replica, which do not refuse it. The
    /// records expire after at most 20 minutes, and the next seal stores only hashes of them.
    ///
    /// The records are charged to [`Partition::series_memory`]. Without `keeps_labels`, each takes
    /// less than 100 bytes, but the series does not count toward the limits per metric and group.
    pub fn add_moved_series(&self, tenant: &TenantId, series: &[MovedSeries], keeps_labels: bool) {
        let shared = &self.inner.shared;
        for chunk in series.chunks(SERIES_PER_LOCK) {
            step(&shared.state, |state| {
                // An entry has the same effect on an absent tenant and on a new one.
                let receiver = state.tenants.entry(tenant.clone()).or_default();
                let before = receiver.head_memory(state.format);
                for moved in chunk {
                    receiver.add_moved(moved, keeps_labels);
                }
                state.memory.replace(before, receiver.head_memory(state.format));
                shared.leases.follow(state);
            });
        }
    }
}
