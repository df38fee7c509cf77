//! Leading: sending entries, finding out what is committed, and whether it still leads.
//!
//! A leader sends what is on its own disk, to each follower one run of entries at a
//! time. So a slow follower gets fewer and longer ones, and holds up nobody.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;
use varve_wal::{EntryKind, LogError};
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::{EntriesRequest, EntriesResponse, RaftEntry, Takeover};

use crate::raft::{Base, Raft, Role, written};

/// Bytes of entries in one message, unless a single one is longer.
const RUN_BYTES: usize = 1 << 20;
/// Entries in one message.
const RUN_ENTRIES: u64 = 1024;
/// How long a successor may take.
pub(crate) const SUCCESSION: Duration = Duration::from_secs(1);
/// How often the first member is asked to lead while another does.
const PREFERENCE: Duration = Duration::from_secs(10);
/// After how many refusals in a row of what it had acknowledged a follower is lost.
const FORGOTTEN: u32 = 10;

/// What a leader knows.
pub(crate) struct Leader {
    followers: Vec<Follower>,
    /// The index of its first entry; 0 = not written yet.
    pub(crate) begun: u64,
    pub(crate) next_heartbeat: Instant,
    /// Counts how often it has asked whether it still leads.
    round: u64,
    readers: Vec<Reader>,
    successor: Option<Successor>,
    /// When a successor was last looked for.
    looked: Instant,
}

struct Follower {
    id: u64,
    /// The next entry to send.
    next: u64,
    /// Entries up to here are on its disk.
    matched: u64,
    /// When entries were sent that it has not answered for.
    sent: Option<Instant>,
    heard: Instant,
    /// The last round that it has answered.
    round: u64,
    /// Refusals since it last took something.
    refusals: u32,
    /// Whether it lacks what this log no longer has.
    lost: bool,
}

/// Somebody who waits until it is sure that this member led when they asked.
struct Reader {
    /// The round that tells; 0 = the next.
    round: u64,
    answer: oneshot::Sender<u64>,
}

struct Successor {
    id: u64,
    since: Instant,
    told: bool,
}

impl Leader {
    /// The members that can never follow again.
    pub(crate) fn lost(&self) -> Vec<u64> {
        self.followers.iter().filter(|f| f.lost).map(|f| f.id).collect()
    }

    /// What a majority has reached, the leader included, of something that each
    /// follower has a value of.
    fn majority<T: Ord>(&self, of: impl Fn(&Follower) -> T) -> Option<T> {
        let mut all: Vec<T> = self.followers.iter().map(of).collect();
        all.sort_by(|a, b| b.cmp(a));
        let others = all.len().div_ceil(2);
        all.into_iter().nth(others.checked_sub(1)?)
    }
}

impl Follower {
    /// Sends entries, or none, with what else it should know.
    fn tell(&mut self, base: &Base, term: u64, entries: Vec<RaftEntry>, known: (u64, u64)) {
        let before = if entries.is_empty() { self.matched } else { self.next - 1 };
        let before = if before == 0 { self.next - 1 } else { before };
        let Some(previous) = base.log.position(before) else {
            self.lost = true;
            return;
        };
        let (committed, round) = known;
        let request = EntriesRequest {
            previous_term: previous.term,
            previous_index: previous.index,
            entries,
            committed,
            round,
        };
        base.send(self.id, term, Content::EntriesRequest(request));
    }
}

impl Raft {
    /// After an election that it has won.
    pub(crate) async fn begin_to_lead(&mut self) -> Result<(), LogError> {
        let (now, next) = (Instant::now(), self.base.log.end().index + 1);
        let follower = |id| Follower {
            id,
            next,
            matched: 0,
            sent: None,
            heard: now,
            round: 0,
            refusals: 0,
            lost: false,
        };
        self.role = Role::Leader(Leader {
            followers: self.base.others().map(follower).collect(),
            begun: 0,
            next_heartbeat: now,
            round: 0,
            readers: Vec::new(),
            successor: None,
            looked: now,
        });
        // Before the disk has its turn.
        self.beat();
        self.base.log.set_leader_term(self.term);
        let first = self.base.log.append_in(self.term, EntryKind::Blank, Bytes::new()).await;
        if let (Ok(first), Role::Leader(leader)) = (&first, &mut self.role) {
            leader.begun = first.index;
            return Ok(());
        }
        self.step_down(0);
        written(first).map(drop)
    }

    /// Says to all that it leads; stops when too few have answered for long.
    pub(crate) fn beat(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        let timing = &self.base.config.timing;
        leader.next_heartbeat = timing.next_heartbeat();
        if leader.majority(|f| f.heard).is_some_and(|at| at.elapsed() > 2 * timing.election) {
            return self.step_down(0);
        }
        let known = (self.committed, leader.round);
        for follower in &mut leader.followers {
            follower.tell(&self.base, self.term, Vec::new(), known);
        }
        self.prefer_first();
    }

    /// Takes a follower's answer.
    pub(crate) fn hear(&mut self, from: u64, response: &EntriesResponse) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(follower) = leader.followers.iter_mut().find(|f| f.id == from) else { return };
        follower.heard = Instant::now();
        follower.round = follower.round.max(response.round);
        if response.refused {
            // One may have been on its way for long. Many say that its disk has
            // forgotten what it had promised to keep.
            follower.refusals += 1;
            follower.lost |= response.index < follower.matched && follower.refusals > FORGOTTEN;
            follower.next = response.index.max(follower.matched) + 1;
            follower.sent = None;
            return;
        }
        follower.refusals = 0;
        if response.index > follower.matched {
            follower.matched = response.index;
            follower.next = response.index + 1;
            follower.sent = None;
        }
    }

    /// Somebody wants to read what is acknowledged by now.
    pub(crate) fn ask_to_read(&mut self, answer: oneshot::Sender<u64>) {
        // Where it does not lead, they hear that as the sender is dropped.
        if let Role::Leader(leader) = &mut self.role {
            leader.readers.push(Reader { round: 0, answer });
        }
    }

    /// As a leader: does what follows from what has come.
    pub(crate) async fn lead(&mut self) -> Result<(), LogError> {
        self.commit();
        self.answer_readers();
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let end = self.base.log.end().index;
        let patience = self.base.config.timing.election / 2;
        let known = (self.committed, leader.round);
        for follower in &mut leader.followers {
            let waits = follower.sent.is_some_and(|at| at.elapsed() < patience);
            if waits || follower.lost || follower.next > end {
                continue;
            }
            let run = follower.next..end.min(follower.next + RUN_ENTRIES) + 1;
            let entries = match self.base.log.read(run, RUN_BYTES).await {
                Ok(entries) => entries,
                Err(LogError::Purged { .. }) => {
                    follower.lost = true;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let entries = entries.into_iter().map(|entry| RaftEntry {
                term: entry.term,
                kind: u32::from(entry.kind as u8),
                payload: entry.payload,
            });
            follower.sent = Some(Instant::now());
            follower.tell(&self.base, self.term, entries.collect(), known);
        }
        self.hand_over();
        Ok(())
    }

    /// Finds what is on a majority of disks. Only entries of its own term tell: an
    /// earlier one may still be taken back, wherever it is (Raft, section 5.4.2).
    fn commit(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let Some(matched) = leader.majority(|f| f.matched) else { return };
        let index = matched.min(self.base.log.end().index);
        let is_own = || self.base.log.position(index).is_some_and(|at| at.term == self.term);
        if index > self.committed && is_own() {
            self.committed = index;
        }
    }

    /// Tells readers how far to read when a majority has said, after they asked, that
    /// nobody else leads.
    fn answer_readers(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        let confirmed = leader.majority(|f| f.round).unwrap_or(0);
        let knows_all = leader.begun > 0 && self.committed >= leader.begun;
        for reader in leader
            .readers
            .extract_if(.., |reader| knows_all && (1..=confirmed).contains(&reader.round))
        {
            let _ = reader.answer.send(self.committed);
        }
        if leader.readers.iter().any(|reader| reader.round == 0) {
            leader.round += 1;
            for reader in leader.readers.iter_mut().filter(|reader| reader.round == 0) {
                reader.round = leader.round;
            }
            self.beat();
        }
    }

    /// Has the first member lead again when it can: so leaders stay spread over nodes.
    fn prefer_first(&mut self) {
        let first = self.base.config.members[0];
        let Role::Leader(leader) = &mut self.role else { return };
        if first == self.base.config.own
            || leader.looked.elapsed() < PREFERENCE
            || leader.successor.is_some()
        {
            return;
        }
        leader.looked = Instant::now();
        let election = self.base.config.timing.election;
        let end = self.base.log.end().index;
        let is_ready = |f: &&Follower| {
            f.id == first && f.heard.elapsed() < election && f.matched + RUN_ENTRIES > end
        };
        if leader.followers.iter().any(|f| is_ready(&f)) {
            self.appoint(first);
        }
    }

    /// Looks for a member that can lead in its place.
    pub(crate) fn look_for_successor(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let election = self.base.config.timing.election;
        let there = leader.followers.iter().filter(|f| f.heard.elapsed() < election);
        if let Some(best) = there.max_by_key(|f| f.matched) {
            self.appoint(best.id);
        }
    }

    /// Takes no more entries, so that the successor comes to have all.
    fn appoint(&mut self, id: u64) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.successor = Some(Successor { id, since: Instant::now(), told: false });
        self.base.log.set_leader_term(0);
    }

    fn hand_over(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(successor) = &mut leader.successor else { return };
        let end = self.base.log.end().index;
        let has_all = leader.followers.iter().any(|f| f.id == successor.id && f.matched == end);
        if successor.since.elapsed() >= SUCCESSION {
            leader.successor = None;
            self.base.log.set_leader_term(self.term);
        } else if has_all && !successor.told {
            successor.told = true;
            self.base.send(successor.id, self.term, Content::Takeover(Takeover {}));
        }
    }
}
