//! The seeded schedule of faults.
//!
//! A schedule is a sequence of episodes. An episode is one fault or several overlapping faults.
//! Only an outage takes more than one zone away.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::scale::Scale;
use super::sites::{HA_PAIR, SHARDED, SINGLE_SERVERS, Site};

/// Number of Varve nodes, except in the zone scenario.
pub(super) const NODES: usize = 3;
/// Minutes before the first episode.
const LEAD_IN: f64 = 0.5;
/// Minimum minutes between two episodes.
const PAUSE: f64 = 2.0;
/// Minutes after the last episode.
const LEAD_OUT: f64 = 4.0;
/// Minutes that each fault of the zone scenario lasts, and minutes between two of them.
const ZONE_FAULT_MINUTES: f64 = 3.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// All nodes are killed.
    Outage,
    /// No Prometheus server of the site reaches Varve.
    SiteCutOff(&'static Site),
    /// One server of the HA pair does not reach Varve.
    ReplicaCutOff(usize),
    /// One shard of the sharded site does not reach Varve.
    ShardCutOff,
    /// A job writes series with the site's `cluster` label, and ends without stale markers.
    ShortLivedJob(&'static Site),
    /// The bucket accepts connections but does not respond.
    HangingBucket,
    /// The node reaches the bucket and Alertmanager, but no other node.
    Isolation(usize),
    /// The node is killed.
    Crash(usize),
    /// The node receives SIGTERM. If the node still runs when the fault ends, it is killed.
    Shutdown(usize),
    /// Like [`Self::Shutdown`], but the node returns with another release.
    Rollout(usize, Release),
    /// The nodes of the zone reach each other and the bucket, but no node of another zone.
    ZoneCutOff(usize),
    /// The packets from the first node to the second node are lost.
    BrokenLink(usize, usize),
    /// A noisy tenant overloads all nodes.
    Overload,
}

impl Fault {
    /// Returns whether the fault keeps some or all series of `site` from a running Varve.
    pub(super) fn cuts_off(self, site: &'static Site) -> bool {
        self == Self::SiteCutOff(site) || (self == Self::ShardCutOff && site == SHARDED)
    }

    /// Returns whether other nodes must take over the work of a node.
    pub(super) fn causes_failover(self) -> bool {
        use Fault::{BrokenLink, Crash, Isolation, Rollout, Shutdown, ZoneCutOff};
        matches!(
            self,
            Isolation(_) | Crash(_) | Shutdown(_) | Rollout(..) | ZoneCutOff(_) | BrokenLink(..)
        )
    }
}

/// The binary and the format setting of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    Previous,
    /// The current release with the `cluster.max_format` of the upgrade guide.
    Reversible,
    Current,
}

pub(super) struct Schedule {
    pub(super) scale: Scale,
    pub(super) length_ms: i64,
    /// The faults and their scenario times, sorted by start.
    pub(super) faults: Vec<(Fault, Range<i64>)>,
}

/// Faults, with their times in minutes since the start of the episode.
struct Episode {
    minutes: f64,
    faults: Vec<(Fault, Range<f64>)>,
}

/// Returns one episode of each kind, by priority and with random victims. The first two contain
/// every kind of fault of this scenario. A site or a shard stays cut off into the following pause,
/// so that `SenderDown` fires.
fn episodes(random: &mut StdRng) -> Vec<Episode> {
    use Fault::{Crash, HangingBucket, Isolation, Outage, ReplicaCutOff, Shutdown, SiteCutOff};
    let [a, b, c] = [(); 3].map(|()| random.random_range(0..NODES));
    let mut single_servers = SINGLE_SERVERS;
    single_servers.shuffle(random);
    let [single, connected] = single_servers;
    let any = if random.random_bool(0.5) { HA_PAIR } else { single };
    let replica = random.random_range(0..HA_PAIR.replicas);
    let episode = |minutes, faults: &[_]| Episode { minutes, faults: faults.to_vec() };
    let mut all = vec![
        episode(9.0, &[(Outage, 0.0..9.0)]),
        episode(
            7.0,
            &[
                (SiteCutOff(single), 0.0..8.5),
                (Fault::ShardCutOff, 0.0..8.5),
                (Fault::ShortLivedJob(connected), 0.0..2.5),
                (HangingBucket, 0.0..5.5),
                (Crash(a), 1.0..1.5),
                (ReplicaCutOff(replica), 2.0..4.0),
                (Shutdown(a), 3.0..3.5),
                (Isolation(a), 4.5..7.0),
            ],
        ),
        episode(
            5.0,
            &[
                (ReplicaCutOff(replica), 0.0..5.0),
                (Isolation(b), 0.0..4.0),
                (Shutdown(b), 4.5..5.0),
            ],
        ),
        episode(16.0, &[(Outage, 0.0..9.0), (SiteCutOff(any), 6.0..17.5)]),
        episode(7.0, &[(SiteCutOff(HA_PAIR), 0.0..8.5), (Shutdown(c), 3.0..3.5)]),
        episode(5.0, &[(Shutdown(0), 0.0..0.5), (Crash(1), 2.2..2.7), (Shutdown(2), 4.5..5.0)]),
        episode(6.0, &[(HangingBucket, 0.0..6.0), (Shutdown(c), 2.0..2.5)]),
    ];
    all[4..].shuffle(random);
    all
}

/// Returns an episode that restarts one node at a time with `release`.
fn rollout(release: Release) -> Episode {
    let restart =
        |node| (Fault::Rollout(node, release), 1.5 * node as f64..1.5 * node as f64 + 0.5);
    Episode { minutes: 1.5 * NODES as f64 - 1.0, faults: (0..NODES).map(restart).collect() }
}

impl Schedule {
    /// Fills `minutes` with episodes in a random order. The first two episodes are always
    /// included, even if the schedule then becomes longer.
    ///
    /// With `upgrades`, the schedule starts with an upgrade from the previous release. A rollback and
    /// the final upgrade follow after half of the episodes.
    pub(super) fn generate(
        scale: Scale,
        minutes: f64,
        upgrades: bool,
        random: &mut StdRng,
    ) -> Self {
        let releases = [Release::Reversible, Release::Previous, Release::Current];
        let rollouts = upgrades.then(|| releases.map(rollout));
        let reserved: f64 = rollouts.iter().flatten().map(|one| one.minutes + PAUSE).sum();
        let mut spare = minutes - LEAD_IN - LEAD_OUT + PAUSE - reserved;
        let mut selected = Vec::new();
        loop {
            let count = selected.len();
            for episode in episodes(random) {
                if selected.len() < 2 || episode.minutes + PAUSE <= spare {
                    spare -= episode.minutes + PAUSE;
                    selected.push(episode);
                }
            }
            if selected.len() == count {
                break;
            }
        }
        selected.shuffle(random);
        if let Some([upgrade, rollback, last]) = rollouts {
            let middle = selected.len() / 2;
            selected.splice(middle..middle, [rollback, last]);
            selected.insert(0, upgrade);
        }
        let extension = spare.max(0.0) / selected.len() as f64;
        let (mut start, mut faults) = (LEAD_IN, Vec::new());
        for episode in selected {
            let time = |minute: f64| scale.minutes(start + minute);
            let timed = episode.faults.into_iter();
            faults.extend(timed.map(|(fault, span)| (fault, time(span.start)..time(span.end))));
            start += episode.minutes + PAUSE + extension;
        }
        Self { scale, length_ms: scale.minutes(start - PAUSE + LEAD_OUT), faults }
    }

    /// Returns a schedule with an overload of the given minutes, during which a random node crashes.
    /// The time before the overload provides the baseline for latencies.
    pub(super) fn with_overload(scale: Scale, minutes: f64, random: &mut StdRng) -> Self {
        let (start, crash, end) = (0.2 * minutes, 0.8 * minutes, 1.2 * minutes);
        let span = |start, end| scale.minutes(start)..scale.minutes(end);
        let faults = vec![
            (Fault::Overload, span(start, end)),
            (Fault::Crash(random.random_range(0..NODES)), span(crash, crash + 0.5)),
        ];
        Self { scale, length_ms: scale.minutes(end + LEAD_OUT), faults }
    }

    /// Returns a schedule in which the zones are lost one after another, and two links break. The
    /// nodes of one zone are killed, and the other zones are cut off. `zones` has the zone of each
    /// node.
    pub(super) fn with_zone_faults(scale: Scale, zones: &[usize], random: &mut StdRng) -> Self {
        let mut nodes: Vec<usize> = (0..zones.len()).collect();
        nodes.shuffle(random);
        let killed_zone = zones[nodes[0]];
        let killed = nodes.iter().filter(|node| zones[**node] == killed_zone);
        let mut episodes: Vec<Vec<Fault>> = vec![
            killed.map(|node| Fault::Crash(*node)).collect(),
            vec![Fault::BrokenLink(nodes[0], nodes[1])],
            vec![Fault::BrokenLink(nodes[2], nodes[3])],
        ];
        let cut_off: BTreeSet<usize> =
            zones.iter().copied().filter(|z| *z != killed_zone).collect();
        episodes.extend(cut_off.into_iter().map(|zone| vec![Fault::ZoneCutOff(zone)]));
        episodes.shuffle(random);
        let (mut start, mut faults) = (LEAD_IN, Vec::new());
        for episode in episodes {
            let span = scale.minutes(start)..scale.minutes(start + ZONE_FAULT_MINUTES);
            faults.extend(episode.into_iter().map(|fault| (fault, span.clone())));
            start += 2.0 * ZONE_FAULT_MINUTES;
        }
        Self { scale, length_ms: scale.minutes(start - ZONE_FAULT_MINUTES + LEAD_OUT), faults }
    }

    pub(super) fn active_at(&self, time_ms: i64) -> Vec<Fault> {
        let active = self.faults.iter().filter(|(_, span)| span.contains(&time_ms));
        active.map(|(fault, _)| *fault).collect()
    }

    /// Returns the times during which `fault` is active.
    pub(super) fn spans(&self, fault: Fault) -> impl Iterator<Item = &Range<i64>> {
        self.faults.iter().filter(move |(other, _)| *other == fault).map(|(_, span)| span)
    }

    /// Returns the times during which some or all servers of `site` are cut off.
    pub(super) fn cuts(&self, site: &'static Site) -> impl Iterator<Item = &Range<i64>> {
        self.faults.iter().filter(move |(fault, _)| fault.cuts_off(site)).map(|(_, span)| span)
    }

    /// Returns the time by which Varve must react to an event at `time_ms`. Only an outage extends
    /// that time and, if the event is in the data of `site`, the loss of a connection of that site.
    pub(super) fn deadline(&self, time_ms: i64, site: Option<&'static Site>) -> i64 {
        let delay_ms = self.scale.max_delay_ms();
        let mut deadline = time_ms + delay_ms;
        for (fault, span) in &self.faults {
            let blocks = *fault == Fault::Outage || site.is_some_and(|site| fault.cuts_off(site));
            if blocks && span.start <= deadline {
                deadline = deadline.max(span.end + delay_ms);
            }
        }
        deadline
    }

    /// Returns the outage that overlaps or directly precedes `span`.
    pub(super) fn outage_before(&self, span: &Range<i64>) -> Option<&Range<i64>> {
        let recovered = |outage: &Range<i64>| outage.end + self.scale.max_delay_ms();
        self.spans(Fault::Outage)
            .filter(|outage| outage.start <= span.start && span.start < recovered(outage))
            .last()
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (fault, span) in &self.faults {
            let [start, end] = [span.start, span.end].map(|time| self.scale.format(time));
            match fault {
                Fault::SiteCutOff(site) => {
                    writeln!(f, "{start:>6} to {end}: SiteCutOff({})", site.name)
                }
                Fault::ShortLivedJob(site) => {
                    writeln!(f, "{start:>6} to {end}: ShortLivedJob({})", site.name)
                }
                _ => writeln!(f, "{start:>6} to {end}: {fault:?}"),
            }?;
        }
        write!(f, "{:>6}: end", self.scale.format(self.length_ms))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::mem::discriminant;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn schedules_fit_their_length_and_contain_every_kind_of_fault() {
        for (seed, minutes) in
            (0..50).flat_map(|seed| [(seed, 22.5), (seed, 30.0), (seed, 55.5), (seed, 240.0)])
        {
            let scale = Scale::REAL_TIME;
            let schedule =
                Schedule::generate(scale, minutes, false, &mut StdRng::seed_from_u64(seed));
            let kinds: HashSet<_> = schedule.faults.iter().map(|f| discriminant(&f.0)).collect();
            assert_eq!(kinds.len(), 9, "{schedule}");
            assert_eq!(schedule.length_ms, scale.minutes(minutes), "{schedule}");
            assert!(schedule.faults.is_sorted_by_key(|(_, span)| span.start), "{schedule}");
            assert!(schedule.faults.iter().all(|(_, span)| span.end < schedule.length_ms));
        }
    }
}
