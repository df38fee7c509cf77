//! Draws the stores of a global endpoint, their time bounds and one fault from a seed.

use rand::RngExt;
use rand::rngs::StdRng;
use varve_model::{DAY_MS, TimeRange};
use varve_runtime::{Clock, SystemClock};

use super::choose;

pub(super) const HOUR_MS: i64 = 3_600_000;
/// The values of `federation.label`. The first one belongs to the endpoint.
pub(super) const REGIONS: [&str; 4] = ["r0", "r1", "r2", "r3"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Local,
    Varve,
    /// The build that `make upgrade` provides, or else the current build.
    EarlierVarve,
    Prometheus,
    ThanosStore,
    ThanosQuerier,
}

/// The form in which a store holds its samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Data {
    Head,
    Blocks,
    /// The raw samples have expired.
    Rollups,
    /// Downsampled Thanos blocks were imported.
    ImportedRollups,
}

#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) kind: Kind,
    pub(super) data: Data,
    pub(super) region: &'static str,
    /// Whether the store has [`Topology::switch_ms`] as its `max_time`.
    pub(super) is_bounded: bool,
    /// Whether the store lacks the first three hours.
    pub(super) is_recent: bool,
    /// Whether the finest rollups have five-minute windows instead of one-hour windows.
    pub(super) has_short_windows: bool,
}

/// The state of the store with the given index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Unreachable(usize),
    /// The blocks of the first tenant are damaged.
    Incomplete(usize),
}

#[derive(Debug)]
pub(super) struct Topology {
    /// The endpoint and the remote clusters.
    pub(super) stores: Vec<Store>,
    /// The eight hours around a midnight that have samples.
    pub(super) range: TimeRange,
    pub(super) switch_ms: i64,
    /// The timestamp of the concurrently written samples.
    pub(super) live_ms: i64,
    pub(super) has_writes: bool,
    pub(super) has_rule_results: bool,
    /// Whether the experimental PromQL features are enabled, which prevents some pushdowns.
    pub(super) has_features: bool,
    pub(super) is_best_effort: bool,
    pub(super) shards: u32,
    pub(super) fault: Fault,
}

impl Kind {
    pub(super) fn is_varve(self) -> bool {
        matches!(self, Self::Local | Self::Varve | Self::EarlierVarve)
    }
}

impl Data {
    pub(super) const ALL: [Self; 4] =
        [Self::Head, Self::Blocks, Self::Rollups, Self::ImportedRollups];

    pub(super) fn is_raw(self) -> bool {
        matches!(self, Self::Head | Self::Blocks)
    }
}

impl Topology {
    pub(super) fn draw(random: &mut StdRng) -> Self {
        use Kind::{EarlierVarve, Local, Prometheus, ThanosQuerier, ThanosStore, Varve};

        let mut stores: Vec<Store> = Vec::new();
        for own_region in &REGIONS[..random.random_range(3..=4)] {
            let kinds = [Varve, EarlierVarve, Prometheus, ThanosStore, ThanosQuerier];
            let kind = if stores.is_empty() { Local } else { choose(random, &kinds) };
            let is_shared = kind != Local && random.random_bool(0.5);
            stores.push(Store {
                kind,
                data: match kind {
                    Prometheus => Data::Head,
                    ThanosStore | ThanosQuerier => Data::Blocks,
                    _ => choose(random, &Data::ALL),
                },
                region: if is_shared { choose(random, &stores).region } else { own_region },
                is_bounded: kind != Local && random.random_bool(0.35),
                is_recent: is_shared && random.random_bool(0.4),
                has_short_windows: random.random_bool(0.5),
            });
        }
        let now = SystemClock.now_ms();
        let midnight = (now / DAY_MS - 20) * DAY_MS;
        let varves: Vec<usize> =
            (0..stores.len()).filter(|at| stores[*at].kind.is_varve()).collect();
        let faults = [
            Fault::Unreachable(random.random_range(1..stores.len())),
            Fault::Incomplete(choose(random, &varves)),
        ];
        Self {
            stores,
            range: TimeRange::new(midnight - 4 * HOUR_MS, midnight + 4 * HOUR_MS),
            switch_ms: midnight + choose(random, &[0, HOUR_MS, HOUR_MS + 17 * 60_000]),
            live_ms: now / 1000 * 1000,
            has_writes: random.random_bool(0.5),
            has_rule_results: random.random_bool(0.5),
            has_features: random.random_bool(0.3),
            is_best_effort: random.random_bool(0.3),
            shards: choose(random, &[1, 1, 4]),
            fault: choose(random, &faults),
        }
    }

    /// Returns the other stores with the label value of the store `at`.
    pub(super) fn peers(&self, at: usize) -> impl Iterator<Item = &Store> {
        let others = self.stores.iter().enumerate().filter(move |(other, _)| *other != at);
        others.map(|(_, store)| store).filter(move |store| store.region == self.stores[at].region)
    }

    /// Returns the times at which the endpoint reads the store `at`.
    pub(super) fn served(&self, at: usize) -> TimeRange {
        match (self.stores[at].is_bounded, self.peers(at).any(|peer| peer.is_bounded)) {
            (true, _) => TimeRange::new(i64::MIN, self.switch_ms),
            (false, true) => TimeRange::new(self.switch_ms, i64::MAX),
            (false, false) => TimeRange::ALL,
        }
    }

    /// Returns the names of the values of the dimensions Source and Data that the store `at` has.
    pub(super) fn values_of(&self, at: usize) -> [Vec<String>; 2] {
        let Store { kind, data, .. } = self.stores[at];
        let bound =
            if self.served(at) == TimeRange::ALL { "without a bound" } else { "with a bound" };
        let mut source = vec![format!("{kind:?}"), format!("{kind:?} {bound}")];
        source.extend(self.peers(at).next().map(|_| format!("{kind:?} with a shared value")));
        let mut data = vec![format!("{data:?}")];
        data.extend(self.has_rule_results.then(|| "rule results".to_owned()));
        data.extend(self.has_writes.then(|| "concurrent writes".to_owned()));
        [source, data]
    }
}
