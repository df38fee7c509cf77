//! Decides when a replica starts an election or transfers its leadership.
//!
//! At every *tick*, each replica sends a small *beacon* to the other replicas of its group. A
//! leader's beacon *claims* the leadership. A follower that receives no claim for five ticks starts
//! an election. Beacons never reach openraft, so they wake none of the group's tasks.
//!
//! A replica is *settled* while it has a leader and all of its peers are up. Once all replicas report
//! that, the group is *idle* and runs only every tenth tick, regardless of its writes. It wakes up
//! when a replica is no longer settled, which includes the case that its node suspects a failure
//! (`peer_watch.rs`).
//!
//! Nothing here affects safety. A wrong decision costs at most an unnecessary election. Time is
//! counted in ticks, so a process that was paused does not conclude that its peers are down.

use std::cmp::Reverse;

use varve_wire::v1::RaftBeacon;

use crate::GroupConfig;

/// Number of ticks in an election timeout. A replica that has been silent for this long is down.
pub(crate) const ELECTION_TICKS: u32 = 5;
/// Number of the node's ticks between two ticks of an idle group.
pub(crate) const IDLE_TICKS: u32 = 10;
/// Number of ticks without a message from a peer after which a replica is no longer settled.
const UNSETTLE_TICKS: u32 = 3;
/// Number of ticks between the turns of two followers to start an election.
const TURN_TICKS: u32 = 2;
/// Maximum number of times that the delay between failed elections doubles.
const MAX_DOUBLINGS: u32 = 2;
/// Number of consecutive disk syncs that an election needs, on the candidate and its voters.
const SYNCS_PER_ELECTION: u32 = 4;
/// Number of ticks for which a follower must be healthier than its leader before it takes over. The
/// delay prevents transfers when a fault affects all nodes, but each notices at a different time.
const IMPAIRED_TICKS: u32 = 10;
/// Number of ticks after which a leader returns the leadership to the preferred replica.
const PREFERENCE_TICKS: u32 = 100;
/// Number of ticks after which an unfinished transfer is repeated.
const TRANSFER_RETRY_TICKS: u32 = 10;
/// Number of ticks within which a follower must acknowledge entries if it is to become the leader.
const CATCH_UP_TICKS: u32 = 20;

/// The reason why a node is unsuitable as a leader, in order of increasing severity. Leadership
/// moves to the least impaired replica of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    /// The node is healthy.
    #[default]
    None = 0,
    /// The node cannot ship blocks, because it alone cannot reach the bucket.
    NoBucket = 10,
    /// Many recent writes to the node's disk were slow.
    SlowDisk = 20,
    /// A recent write to the node's disk took longer than a second.
    StalledDisk = 30,
    /// The node refuses appends because its disk is full.
    FullDisk = 40,
    /// The node is shutting down.
    Stopping = 50,
}

/// A replica's view of its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The replica's current term, or 0 if the group has never held an election.
    pub term: u64,
    /// ID of the leader, or 0 if no leader is known.
    pub leader: u64,
}

/// The state of the local node at a tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeState {
    /// The number of the node's tick.
    pub(crate) clock: u32,
    /// Whether the node keeps its groups awake, because a node has recently failed or recovered.
    pub(crate) is_alert: bool,
    pub(crate) impairment: Impairment,
    /// The duration of a recent slow disk sync in ticks, or 0 if syncs are fast.
    pub(crate) sync_ticks: u32,
}

/// A request to the replica's openraft instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Start an election, beginning with a pre-vote.
    Campaign,
    /// Transfer the leadership to this replica.
    Transfer(u64),
    /// Send a heartbeat. It renews the leader's lease, or reveals that there is a later term.
    Heartbeat,
}

/// Another replica of the group.
#[derive(Default)]
struct Peer {
    id: u64,
    /// Ticks since the last message from the peer.
    silent_ticks: u32,
    impairment: u32,
    is_settled: bool,
    /// The term in which the local replica, as the leader, learned `matched` and `is_lost`.
    term: u64,
    /// Index of the last entry that the peer has acknowledged.
    matched: u64,
    /// Whether the peer can never catch up.
    is_lost: bool,
}

impl Peer {
    fn is_up(&self) -> bool {
        self.silent_ticks < ELECTION_TICKS
    }

    /// Starts tracking the peer's progress in `term`. Returns `false` if that term is over.
    fn enter(&mut self, term: u64) -> bool {
        if term > self.term {
            (self.term, self.matched, self.is_lost) = (term, 0, false);
        }
        term == self.term
    }
}

/// The state of the local replica while openraft considers it the leader.
#[derive(Default)]
struct Leadership {
    ticks: u32,
    /// Whether an entry of the leader's own term is committed.
    is_established: bool,
    /// Consecutive ticks in which a follower was healthier than the leader.
    impaired_ticks: u32,
    /// Number of transfer attempts. openraft cannot cancel a transfer, so the leader accepts no
    /// more entries after the first attempt.
    transfers: usize,
    /// The end of the log at the last two multiples of [`CATCH_UP_TICKS`], oldest first.
    earlier_ends: [u64; 2],
}

impl Leadership {
    /// Counts one tick of the node, at which the log ends at `end`. Returns the number of ticks.
    fn advance(&mut self, end: u64) -> u32 {
        self.ticks = self.ticks.wrapping_add(1);
        if self.ticks.is_multiple_of(CATCH_UP_TICKS) {
            self.earlier_ends = [self.earlier_ends[1], end];
        }
        self.ticks
    }
}

/// The timers of one replica, and its knowledge of the other replicas.
#[derive(Default)]
pub(crate) struct Liveness {
    own: u64,
    members: Vec<u64>,
    peers: Vec<Peer>,
    node: NodeState,
    term: u64,
    leadership: Option<Leadership>,
    /// The last claim from another replica.
    claim: Status,
    /// Ticks since the last claim.
    unclaimed_ticks: u32,
    /// Ticks until the replica may start the next election or transfer.
    pause_ticks: u32,
    /// Number of elections since the last claim.
    elections: u32,
    /// Whether the replica was settled at its last tick.
    was_settled: bool,
    /// Whether the group has been idle at any time since its last tick.
    was_idle: bool,
}

impl Liveness {
    pub(crate) fn new(config: &GroupConfig, term: u64) -> Self {
        let (own, members) = (config.own, config.members.clone());
        let peer = |id: &u64| Peer { id: *id, silent_ticks: ELECTION_TICKS, ..Peer::default() };
        let peers = members.iter().filter(|id| **id != own).map(peer).collect();
        Self { own, members, peers, term, ..Self::default() }
    }

    /// Records openraft's current term, and whether openraft considers this replica the leader.
    pub(crate) fn set_role(&mut self, term: u64, is_leader: bool) {
        if (term, is_leader) == (self.term, self.leadership.is_some()) {
            return;
        }
        (self.term, self.leadership) = (term, is_leader.then(Leadership::default));
        if is_leader {
            (self.pause_ticks, self.elections) = (0, 0);
            self.peers.iter_mut().for_each(|peer| _ = peer.enter(term));
        } else if !self.has_claim(ELECTION_TICKS) {
            self.defer_election();
        }
    }

    /// Makes the replica `id` the preferred leader, if it is in the group.
    pub(crate) fn prefer(&mut self, id: u64) {
        if let Some(at) = self.members.iter().position(|member| *member == id) {
            self.members.swap(0, at);
        }
    }

    /// Records that the leader has committed an entry of its own term.
    pub(crate) fn establish(&mut self) {
        self.leadership.iter_mut().for_each(|leadership| leadership.is_established = true);
    }

    /// Records a message from `from`. Returns `false` if the sender is not in the group.
    pub(crate) fn record_contact(&mut self, from: u64) -> bool {
        self.peer(from).map(|peer| peer.silent_ticks = 0).is_some()
    }

    /// Records a beacon.
    pub(crate) fn record_beacon(&mut self, beacon: &RaftBeacon) -> Option<Action> {
        let peer = self.peer(beacon.from)?;
        (peer.silent_ticks, peer.impairment) = (0, beacon.impairment);
        peer.is_settled = beacon.is_settled;
        let is_superseded = self.has_claim(ELECTION_TICKS) && beacon.term < self.claim.term;
        if beacon.claims_leadership && beacon.term >= self.term && !is_superseded {
            self.claim = Status { term: beacon.term, leader: beacon.from };
            (self.unclaimed_ticks, self.pause_ticks, self.elections) = (0, 0, 0);
        }
        self.was_idle |= self.is_idle();
        (self.leadership.is_some() && beacon.term > self.term).then_some(Action::Heartbeat)
    }

    /// Records that the follower `id` has acknowledged the entries up to `index` in `term`.
    pub(crate) fn record_match(&mut self, id: u64, term: u64, index: u64) {
        if let Some(peer) = self.peer(id)
            && peer.enter(term)
        {
            peer.matched = peer.matched.max(index);
        }
    }

    /// Records that the follower `id` can never catch up with the leader of `term`.
    pub(crate) fn record_lost(&mut self, id: u64, term: u64) {
        if let Some(peer) = self.peer(id)
            && peer.enter(term)
        {
            peer.is_lost = true;
        }
    }

    /// Returns the last index that the follower `id` has acknowledged in `term`.
    pub(crate) fn matched(&self, id: u64, term: u64) -> u64 {
        let peer = self.peers.iter().find(|peer| (peer.id, peer.term) == (id, term));
        peer.map_or(0, |peer| peer.matched)
    }

    /// Returns the running followers that can never catch up. A follower that is down is omitted,
    /// because a new group on the same nodes would lose it again.
    pub(crate) fn lost(&self) -> Vec<u64> {
        self.followers().filter(|peer| peer.is_lost).map(|peer| peer.id).collect()
    }

    /// Returns how many entries the slowest running follower lacks, if the log ends at `end`.
    pub(crate) fn lag(&self, end: u64) -> u64 {
        let followers = self.followers().filter(|peer| peer.matched > 0);
        followers.map(|peer| end.saturating_sub(peer.matched)).max().unwrap_or(0)
    }

    /// Returns the IDs of the peers that are up.
    pub(crate) fn peers_up(&self) -> impl Iterator<Item = u64> {
        self.peers.iter().filter(|peer| peer.is_up()).map(|peer| peer.id)
    }

    pub(crate) fn status(&self) -> Status {
        let is_established = self.leadership.as_ref().is_some_and(|l| l.is_established);
        let leader = if self.has_claim(ELECTION_TICKS) {
            self.claim.leader
        } else if is_established && self.claims_leadership() {
            self.own
        } else {
            0
        };
        Status { term: self.term, leader }
    }

    /// Returns whether to ignore candidates, because the current leader is alive. A voter waits one
    /// tick less than a candidate, because their ticks are not aligned.
    pub(crate) fn rejects_candidates(&self) -> bool {
        self.has_claim(ELECTION_TICKS - 1)
    }

    /// Returns whether the group needs only one in [`IDLE_TICKS`] ticks.
    pub(crate) fn is_idle(&self) -> bool {
        self.was_settled && self.is_settled() && self.peers.iter().all(|peer| peer.is_settled)
    }

    /// Returns one beacon for each peer.
    pub(crate) fn beacons(&self) -> impl Iterator<Item = RaftBeacon> {
        let beacon = RaftBeacon {
            to: 0,
            from: self.own,
            term: self.term,
            claims_leadership: self.claims_leadership(),
            impairment: self.node.impairment as u32,
            is_settled: self.was_settled,
        };
        self.peers.iter().map(move |peer| RaftBeacon { to: peer.id, ..beacon })
    }

    /// Advances all timers by one tick. `end` is the index of the last log entry. The leader sends
    /// a heartbeat every `heartbeat_ticks`.
    pub(crate) fn tick(
        &mut self,
        node: NodeState,
        end: u64,
        heartbeat_ticks: u32,
    ) -> Option<Action> {
        let elapsed = node.clock.wrapping_sub(self.node.clock).min(IDLE_TICKS);
        self.node = node;
        // The first tick after waking adds no silence, so that the peers have time to wake up too.
        let is_waking = self.was_idle && !self.is_idle();
        let count = |ticks: u32| if is_waking { ticks.max(1) } else { ticks.saturating_add(1) };
        self.peers.iter_mut().for_each(|peer| peer.silent_ticks = count(peer.silent_ticks));
        self.unclaimed_ticks = count(self.unclaimed_ticks);
        self.pause_ticks = self.pause_ticks.saturating_sub(elapsed);
        let action = match self.leadership {
            Some(_) => self.tick_leader(elapsed, end, heartbeat_ticks),
            None => self.tick_follower(),
        };
        self.was_settled = self.is_settled();
        self.was_idle = self.is_idle();
        action
    }

    /// Wakes the group with the next beacons.
    pub(crate) fn unsettle(&mut self) {
        self.was_settled = false;
    }

    /// Starts or repeats a leadership transfer. Returns `None` if no follower can take over.
    pub(crate) fn transfer(&mut self) -> Option<Action> {
        let successors = self.successors();
        let leadership = self.leadership.as_mut().filter(|_| !successors.is_empty())?;
        let successor = successors[leadership.transfers % successors.len()];
        leadership.transfers += 1;
        self.pause_ticks = TRANSFER_RETRY_TICKS + SYNCS_PER_ELECTION * self.node.sync_ticks;
        Some(Action::Transfer(successor))
    }

    /// Postpones this replica's next election, to let an election in progress finish.
    pub(crate) fn defer_election(&mut self) {
        let delay =
            (ELECTION_TICKS + TURN_TICKS * self.turn()) << self.elections.min(MAX_DOUBLINGS);
        self.pause_ticks = delay + SYNCS_PER_ELECTION * self.node.sync_ticks;
    }

    fn tick_leader(&mut self, elapsed: u32, end: u64, heartbeat_ticks: u32) -> Option<Action> {
        let leadership = self.leadership.as_mut()?;
        let mut heartbeat = None;
        for _ in 0..elapsed {
            // The replica ID staggers the heartbeats of the groups on one node.
            let phase = self.own.wrapping_add(leadership.advance(end).into());
            if phase.is_multiple_of(heartbeat_ticks.into()) {
                heartbeat = Some(Action::Heartbeat);
            }
        }
        if self.should_transfer() { self.transfer() } else { heartbeat }
    }

    fn tick_follower(&mut self) -> Option<Action> {
        let timeout = ELECTION_TICKS + TURN_TICKS * self.turn();
        if self.pause_ticks > 0 || self.unclaimed_ticks < timeout {
            return None;
        }
        self.defer_election();
        // An election cannot succeed while most replicas are down, so it does not count as failed.
        self.elections += u32::from(self.has_majority());
        Some(Action::Campaign)
    }

    /// Returns how many running replicas may start an election before this one. Healthier replicas
    /// go first, and otherwise the order is that of the group's members.
    fn turn(&self) -> u32 {
        let rank = |id, impairment| (impairment, self.members.iter().position(|m| *m == id));
        let own = rank(self.own, self.node.impairment as u32);
        let earlier = self.peers.iter().filter(|p| p.is_up() && rank(p.id, p.impairment) < own);
        earlier.map(|_| 1).sum()
    }

    fn should_transfer(&mut self) -> bool {
        let own = self.node.impairment as u32;
        let ready = || self.followers().filter(|peer| self.has_caught_up(peer));
        let is_outranked = ready().any(|peer| peer.impairment < own);
        let preferred_is_ready =
            own == 0 && ready().any(|peer| peer.id == self.members[0] && peer.impairment == 0);
        let Some(leadership) = &mut self.leadership else { return false };
        leadership.impaired_ticks = if is_outranked { leadership.impaired_ticks + 1 } else { 0 };
        self.pause_ticks == 0
            && (leadership.transfers > 0
                || leadership.impaired_ticks >= IMPAIRED_TICKS
                || (preferred_is_ready && leadership.ticks >= PREFERENCE_TICKS))
    }

    /// Returns the followers that could take over, best first.
    fn successors(&self) -> Vec<u64> {
        let mut followers: Vec<&Peer> = self.followers().filter(|peer| !peer.is_lost).collect();
        followers.sort_by_key(|peer| {
            let is_preferred = peer.id == self.members[0];
            (!self.has_caught_up(peer), peer.impairment, !is_preferred, Reverse(peer.matched))
        });
        followers.into_iter().map(|peer| peer.id).collect()
    }

    /// Returns whether a follower has all entries except the most recent ones.
    fn has_caught_up(&self, follower: &Peer) -> bool {
        let required = self.leadership.as_ref().map_or(0, |l| l.earlier_ends[0]);
        !follower.is_lost && follower.matched >= required.max(1)
    }

    /// Returns the running peers if this replica is the leader.
    fn followers(&self) -> impl Iterator<Item = &Peer> {
        let is_leader = self.leadership.is_some();
        self.peers.iter().filter(move |peer| is_leader && peer.is_up())
    }

    fn is_settled(&self) -> bool {
        let has_stable_leader = match &self.leadership {
            Some(l) => l.is_established && l.transfers == 0 && l.impaired_ticks == 0,
            None => self.has_claim(UNSETTLE_TICKS),
        };
        has_stable_leader
            && !self.node.is_alert
            && self.peers.iter().all(|peer| peer.silent_ticks < UNSETTLE_TICKS)
    }

    fn claims_leadership(&self) -> bool {
        self.leadership.as_ref().is_some_and(|l| l.transfers == 0) && self.has_majority()
    }

    /// Returns whether another replica has claimed the current term or a later one within `ticks`.
    fn has_claim(&self, ticks: u32) -> bool {
        self.claim.leader != 0 && self.claim.term >= self.term && self.unclaimed_ticks < ticks
    }

    fn has_majority(&self) -> bool {
        (self.peers_up().count() + 1) * 2 > self.members.len()
    }

    fn peer(&mut self, id: u64) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }
}
